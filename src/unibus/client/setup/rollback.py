"""Compares the node's logs with those that this identity has verified, and accepts a rollback.

A client cannot tell a restore from a node that hides a removal, so only a person can decide to continue.
"""

import time
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace

from unibus._errors import NodeOutdatedError
from unibus._util.tasks import for_each
from unibus.client._config.identity_file import load_identity
from unibus.client._config.profiles import Profile, resolve_profile, tls_context_for
from unibus.client._http.api import DEFAULT_TIMEOUT, ControlApi
from unibus.client._logs.listing import MAX_CONCURRENT_FETCHES, report_invalid
from unibus.client._logs.replica import LogReplica
from unibus.client._state.log_cache import discard_cache
from unibus.client._state.rollback_facts import NO_FACTS, RollbackFacts
from unibus.client._state.trust_store import DEVICE_PREFIX, TrustStore
from unibus.client.client import Client, connect
from unibus.client.messages import Position
from unibus.crypto.nkeys import DeviceId
from unibus.errors import NotFoundError, UnibusError, VerificationError
from unibus.model.directory import Directory
from unibus.model.levels import is_supported
from unibus.model.records import DIRECTORY, ROOM_PREFIX, room_log
from unibus.model.room import VerifiedRoom

_RANKS = {None: 0, "reader": 1, "backup": 1, "member": 2, "owner": 3, "admin": 3}


@dataclass(frozen=True, slots=True)
class UndoneChange:
    """A user who has regained access through a rollback. Repeat the change that took the access away.

    Attributes:
        user_id: The user's id.
        handle: The user's handle.
        role: The role that the user has now.
        previous_role: The role before the rollback, or None if the user had been revoked or had left the room.
        device_name: The name of the user's device, if only that device had been revoked.
    """

    user_id: str
    handle: str
    role: str
    previous_role: str | None
    device_name: str | None = None


@dataclass(frozen=True, slots=True)
class UndoneDeletion:
    """A deletion that a rollback has lost. If the backup has the message, the message can be read, and its job runs.

    Attributes:
        position: The position of the message, or of the first message in its frame.
        whole_frame: All messages of the frame had been deleted.
    """

    position: Position
    whole_frame: bool


@dataclass(frozen=True, slots=True)
class RolledBackLog:
    """A log that no longer contains all records that this identity has verified.

    Attributes:
        room_id: The room's id, or None for the directory of users.
        name: The room's name, if it is known.
        verified_records: The number of records that were verified.
        server_records: The number of records that the node has now, including any that were added since the rollback.
            It is 0 if the room, or this identity's membership, is gone.
        undone: The revocations, removals and demotions that were lost and have not been repeated.
        could_return: Revoked or removed users and devices that are not in the node's log, by handle or short key.
            They have no access now, but a malicious node can bring back the records that added them, and withhold the
            later records.
        forgotten: The names of this user's devices that are not in the node's log, and so no longer work. The user's
            recovery code is listed as "recovery code".
        rotated: The room got a new key when the rollback was accepted.
        not_rotated: Why the room did not get a new key. None for the directory, for a room that is gone, and before the
            acceptance.
        undeleted: The lost deletions among the room's latest 100, including those of cancelled jobs.
        unlisted_deletions: At least this many earlier deletions were lost too.
        old_node_key: The node is back at a key that an admin had replaced. Rotate the node's key again.
    """

    room_id: str | None
    name: str | None
    verified_records: int
    server_records: int
    undone: tuple[UndoneChange, ...]
    could_return: tuple[str, ...]
    forgotten: tuple[str, ...] = ()
    rotated: bool = False
    not_rotated: str | None = None
    undeleted: tuple[UndoneDeletion, ...] = ()
    unlisted_deletions: int = 0
    old_node_key: bool = False


async def accept_rollback(
    confirm: Callable[[Sequence[RolledBackLog]], Awaitable[bool]],
    profile: Profile | str | None = None,
    *,
    timeout: float = DEFAULT_TIMEOUT,
) -> list[RolledBackLog]:
    """Trust the node's current logs after a restore. All programs that share the state file then continue.

    The bus id, durable cursors and replay protection are kept. A restored room is back at an earlier key, which later
    members may have, so the key is rotated if this identity has permission. The key is not rotated if the new key would
    go to a user or device whose removal was undone. In that case, repeat the removal, which rotates the key.

    Args:
        confirm: Called with the affected logs, if there are any. Nothing changes unless the callback returns True. The
            callback should ask a person: a malicious node can fake a restore in order to undo a removal.
        profile: A profile or its name. Defaults to the environment and the current profile.
        timeout: Seconds per request, including retries.

    Returns:
        The logs whose rollback was accepted. A failed rotation is reported here, and not raised.

    Raises:
        UnavailableError: No node responded in time.
        UnknownUserError: The identity is not a user of the restored bus.
        VerificationError: The node's logs are invalid in themselves.
        KeyStoreError: The identity or state file is unusable.
    """
    profile = resolve_profile(profile)
    identity = load_identity(profile.identity)
    trusted = TrustStore(profile.state_path)
    current = TrustStore()
    if trusted.bus is None:
        return []
    api = ControlApi(profile.url, identity.signing, time.time, timeout, tls_context_for(profile))
    api.bus = trusted.bus
    api.nodes.restore_peers(trusted.peers)
    replica = LogReplica(api, current, trusted.bus, identity.device)

    unreadable: set[str] = set()

    def skip(room: str, error: UnibusError) -> None:
        if isinstance(error, VerificationError):
            raise error
        log = room_log(room)
        if isinstance(error, NodeOutdatedError) or (
            not is_supported(trusted.levels.get(log, 1)) and trusted.heads[log].sequence > current.heads[log].sequence
        ):
            unreadable.add(room)  # only a newer version can tell whether the room has lost records

    async def fetch(log: str) -> None:
        with suppress(NotFoundError), report_invalid(log.removeprefix(ROOM_PREFIX), skip):
            await replica.sync(log)

    await api.open()
    try:
        await replica.sync_directory()
        await for_each(fetch, trusted.heads.keys() - {DIRECTORY}, MAX_CONCURRENT_FETCHES)
    finally:
        await api.close()
    logs = {log: item for log, item in _find_rolled_back(trusted, replica) if item.room_id not in unreadable}
    if not logs or not await confirm(list(logs.values())):
        return []
    trusted.reload()
    trusted.accept_rollback(logs, current)
    await trusted.save()
    discard_cache(profile.state_path)
    removed = [change for change in logs[DIRECTORY].undone if not change.previous_role] if DIRECTORY in logs else []
    rooms = {log: item for log, item in logs.items() if item.room_id in current.joined_rooms()}
    try:
        if rooms:
            async with connect(profile=profile, timeout=timeout) as client:
                for log, item in rooms.items():
                    logs[log] = await _rotate(client, item, removed)
    except UnibusError as error:
        logs |= {log: replace(item, not_rotated=error.message) for log, item in rooms.items() if logs[log] is item}
    return list(logs.values())


async def _rotate(client: Client, log: RolledBackLog, revoked: Sequence[UndoneChange]) -> RolledBackLog:
    removed = [*revoked, *(change for change in log.undone if change.previous_role is None)]
    try:
        room = await client.room(str(log.room_id))
        recipients = {client.find_user(handle).id for handle in room.members | room.invited}
        names = {
            f"{change.handle}/{change.device_name}" if change.device_name else change.handle
            for change in removed
            if change.user_id in recipients
        }
        if names:
            return replace(log, not_rotated=f"{', '.join(sorted(names))} would get the new key: repeat the removal")
        await room.rotate()
    except UnibusError as error:
        return replace(log, not_rotated=error.message)
    return replace(log, rotated=True)


def _find_rolled_back(trusted: TrustStore, replica: LogReplica) -> Iterator[tuple[str, RolledBackLog]]:
    for log, head in sorted(trusted.heads.items()):
        state = replica.get_state(log) or replica.upgraded.get(log)
        room = None if log == DIRECTORY else log.removeprefix(ROOM_PREFIX)
        name = state.name if isinstance(state, VerifiedRoom) else room and trusted.get_room_name(room)
        previous_roles = trusted.changed_roles.get(log, {})
        missing = {user: role for user, role in previous_roles.items() if not _has_joined(user, state)}
        could_return = tuple(_describe(user, replica.directory) for user, role in missing.items() if role is None)
        forgotten = tuple(sorted(name for key, name in missing.items() if name and key.startswith(DEVICE_PREFIX)))
        if state is None:
            yield log, RolledBackLog(room, name, head.sequence, 0, (), could_return)
        elif state.head_at(head.sequence) != head:
            undone = tuple(_find_undone(previous_roles, state, replica.directory))
            item = RolledBackLog(room, name, head.sequence, state.head.sequence, undone, could_return, forgotten)
            yield log, _add_undone_facts(item, trusted.rollback_facts.get(log, NO_FACTS), state)


def _add_undone_facts(log: RolledBackLog, facts: RollbackFacts, state: Directory | VerifiedRoom) -> RolledBackLog:
    if isinstance(state, Directory):
        return replace(log, old_node_key=state.node_ca in facts.replaced_cas)
    remaining = set(state.deletions.positions)
    undeleted = tuple(
        UndoneDeletion(Position(number, offset or 0), whole_frame=offset is None)
        for number, offset in facts.deletions
        if (number, offset) not in remaining and (number, None) not in remaining
    )
    unlisted = facts.deletion_count - len(facts.deletions) - state.deletions.count
    return replace(log, undeleted=undeleted, unlisted_deletions=max(0, unlisted))


def _describe(user: str, directory: Directory) -> str:
    name = directory.handle_of(user.removeprefix(DEVICE_PREFIX))
    return f"device:{name}" if user.startswith(DEVICE_PREFIX) else name


def _has_joined(user: str, state: Directory | VerifiedRoom | None) -> bool:
    if isinstance(state, VerifiedRoom):
        return user in state.roles or state.is_former_member(user)
    return state is not None and DeviceId(user.removeprefix(DEVICE_PREFIX)) in state.devices


def _find_undone(
    previous_roles: Mapping[str, str | None], state: Directory | VerifiedRoom, directory: Directory
) -> Iterator[UndoneChange]:
    for user, previous_role in previous_roles.items():
        if user.startswith(DEVICE_PREFIX):
            device = directory.devices.get(DeviceId(user.removeprefix(DEVICE_PREFIX)))
            if previous_role is None and device is not None and device.revoked is None:
                owner = directory.users[device.user]
                yield UndoneChange(owner.user, owner.handle, owner.role, None, device.name)
        elif directory.is_active(user):
            role: str | None = directory.users[user].role
            if isinstance(state, VerifiedRoom):
                role = state.invitations[user].role if user in state.invitations else state.roles.get(user)
            if role is not None and _RANKS[role] > _RANKS.get(previous_role, 0):
                yield UndoneChange(user, directory.handle_of(user), role, previous_role)
