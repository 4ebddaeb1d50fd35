"""The library's entry point: `async with connect() as client`."""

import asyncio
import contextlib
import ssl
import time
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import get_args

from yarl import URL

from unibus._errors import InviteUnknownError, WrongBusError
from unibus.client._admin.backup import fetch_backup, verify_node
from unibus.client._config.identity_file import load_identity
from unibus.client._config.profiles import Profile, resolve_profile
from unibus.client._context import ClientContext
from unibus.client._http.api import DEFAULT_TIMEOUT, ControlApi
from unibus.client._http.bus_id import claimed_bus_id, uninitialized_node_error
from unibus.client._http.health import NodeHealth, check_node
from unibus.client._http.tls import resolve_tls_context, warn_if_unused
from unibus.client._logs.invitations import Invitation, fetch_invitations
from unibus.client._logs.listing import InvalidRoomHandler, MissingRoomHandler
from unibus.client._logs.naming import find_user
from unibus.client._logs.replica import LogReplica
from unibus.client._membership.consent import accept_invitation, decline_invitation, open_direct_room
from unibus.client._membership.devices import Devices
from unibus.client._membership.events import Event, EventStream
from unibus.client._membership.invites import new_token, wait_until_used
from unibus.client._membership.revocation import Revocation, review, update_rooms
from unibus.client._room_session import RoomSession
from unibus.client._sending.outbox import SEND_TIMEOUT
from unibus.client._state.trust_store import TrustStore
from unibus.client.room import Room
from unibus.crypto.identity import Identity, check_card_version, read_card
from unibus.crypto.invites import InviteToken
from unibus.errors import InvalidInputError
from unibus.model.api.damage import DamageReport, ProgressHandler
from unibus.model.api.schemas import AuditEntry
from unibus.model.bodies import (
    History,
    InviteCreate,
    InviteWithdraw,
    Role,
    UserAdmit,
    UserRevoke,
    UserRole,
)
from unibus.model.directory.state import DirectoryState, User
from unibus.model.names import check_handle, check_room_id, check_room_name

DEFAULT_INVITE_TTL = 3600


class Client:
    """A connection to a bus as one identity. Create it with `connect`.

    Any method that contacts the server can raise `UnreachableError`, `UnknownUserError` after a revocation, and
    `VerificationError` if the server's data is invalid. Those that take `recovery_code` raise
    `RecoveryCodeRequiredError` if it is needed and missing.

    Attributes:
        id: The bus id. Pass it to `connect` as `bus` to pin it.
        identity: The identity of the device that this client acts as.
        user: The id of that device's user.
        devices: That user's devices and recovery code.
    """

    def __init__(
        self,
        context: ClientContext,
        sessions: dict[str, RoomSession],
        ca: Path | str | None = None,
        send_timeout: float = SEND_TIMEOUT,
        *,
        bot: bool = False,
    ) -> None:
        self.id = context.bus_id
        self.identity = context.identity
        self.user = context.user
        self.devices = Devices(context, ca)
        self._bot = bot
        self._ca = ca
        self._send_timeout = send_timeout
        self._context = context
        self._append = context.writer.append_directory
        self._sessions = sessions
        self._rooms: dict[str, Room] = {}

    @property
    def directory(self) -> DirectoryState:
        """The verified directory, as of the last sync or announcement."""
        return self._context.replica.directory

    @property
    def connection_error(self) -> str | None:
        """While attempts to connect to NATS fail, their addresses and causes. Otherwise None."""
        return self._context.connections.last_error

    def find_user(self, handle: str) -> User:
        """Look up an active user in the local copy of the directory.

        Args:
            handle: The user's handle or public nkey.

        Returns:
            The user.

        Raises:
            NotFoundError: There is no such active user.
        """
        return find_user(self.directory, handle)

    async def users(self) -> list[User]:
        """Fetch the directory.

        Returns:
            All active users, sorted by handle.
        """
        directory = await self._context.replica.sync_directory()
        return sorted((user for user in directory.users.values() if user.revoked is None), key=lambda user: user.handle)

    async def add_user(
        self, handle: str, card: str, role: Role = "member", *, recovery_code: str | None = None
    ) -> None:
        """Add a user to the bus. Requires the admin role.

        Args:
            handle: The new user's handle.
            card: The user's public keys, from `Identity.card`.
            role: "member", "admin", or "backup" for a user who can only back up and verify the bus.
            recovery_code: This user's recovery code, if they have one and the role is not "member".

        Raises:
            ForbiddenError: This identity is not an admin.
            ConstraintError: The handle is taken, or the identity is already in the directory.
            InvalidInputError: The handle, card or role is invalid.
            UpgradeRequiredError: A newer unibus wrote the card.
        """
        card = card.strip()  # a card file ends in a newline
        check_card_version(card)
        read_card(card)  # gives a clearer error than the record's validation
        await self._append(lambda: UserAdmit(handle=check_handle(handle), role=role, card=card), recovery_code)

    async def revoke_user(self, handle: str, *, recovery_code: str | None = None) -> Revocation:
        """Revoke a user permanently, then rotate the key of each of their rooms that this identity can write to.

        Their other rooms rotate before the next message. If the user is already revoked, only the rooms are updated,
        which needs no admin role.

        Args:
            handle: The user to revoke.
            recovery_code: This user's recovery code, if they have one and revoke an admin, themselves, or more than
                three users in a day.

        Returns:
            What was done in each room, and what remains. A failure in a room is reported here, and not raised.

        Raises:
            NotFoundError: There is no such user.
            ForbiddenError: This identity may not revoke that user.
            ConstraintError: The user is the last admin.
        """
        directory = await self._context.replica.sync_directory()
        user = directory.owner_of(handle) or directory.users.get(handle) or self.find_user(handle)
        await self._append(
            lambda: UserRevoke(user=user.user) if self.directory.is_active(user.user) else None, recovery_code
        )
        if user.user == self.user:
            return Revocation(user.handle)
        devices = self.directory.devices_of(user.user)
        result = await update_rooms(self._context, user, devices)
        await review(self._context, result, devices)
        return result

    async def set_role(self, handle: str, role: Role, *, recovery_code: str | None = None) -> None:
        """Change a user's role on the bus. Requires the admin role.

        Args:
            handle: The user.
            role: "member" or "admin". A role cannot be changed to or from "backup".
            recovery_code: This user's recovery code, if they have one.

        Raises:
            NotFoundError: There is no such active user.
            ForbiddenError: This identity is not an admin.
            ConstraintError: The change is not allowed, such as demoting the last admin.
        """
        await self._append(lambda: UserRole(user=self.find_user(handle).user, role=role), recovery_code)

    async def invite(
        self,
        role: Role = "member",
        *,
        ttl: int = DEFAULT_INVITE_TTL,
        handle: str | None = None,
        url: str | None = None,
        include_ca: bool = True,
        recovery_code: str | None = None,
    ) -> InviteToken:
        """Create a single-use invite. Requires the admin role.

        Args:
            role: The new user's role.
            ttl: Seconds until the invite expires.
            handle: The new user's handle. By default they choose their own.
            url: Node URLs that the new user can reach. Defaults to those passed to `connect`, with their
                cluster's other nodes as a fallback.
            include_ca: For https URLs, put the certificates from this connection's `ca` file in the token.
            recovery_code: This user's recovery code, if they have one and the role is not "member".

        Returns:
            The token. It is a secret: anyone who has it can join.

        Raises:
            ForbiddenError: This identity is not an admin.
            ConstraintError: The directory's rules do not allow this invite.
            InvalidInputError: An argument is invalid.
        """
        if role not in get_args(Role):
            raise InvalidInputError(f"role: expected one of {', '.join(get_args(Role))}, not {role!r}")
        token = new_token(self._context, url, self._ca if include_ca else None)
        key, expires = token.key.public, int(time.time()) + ttl
        fixed_handle = None if handle is None else check_handle(handle)
        await self._append(
            lambda: InviteCreate(invite=key, role=role, expires=expires, handle=fixed_handle), recovery_code
        )
        return token

    async def wait_for_join(self, invite: InviteToken) -> User:
        """Wait until an invite has been used.

        Args:
            invite: The token.

        Returns:
            The user who used it, according to the verified directory.

        Raises:
            InviteExpiredError: It expired first.
            InviteRevokedError: It was withdrawn.
            InviteUnknownError: There is no such invite.
        """
        entry = await wait_until_used(self._context, invite)
        return self.directory.users[str(entry.used_by)]

    async def withdraw_invite(self, invite: InviteToken | str) -> None:
        """Withdraw an unused invite. Requires the admin role, except for one's own device invite.

        Args:
            invite: The token or its public key.

        Raises:
            InviteUnknownError: There is no such invite.
            InviteUsedError: It has been used.
            InviteRevokedError: It has already been withdrawn.
        """
        key = invite.key.public if isinstance(invite, InviteToken) else invite

        def withdraw() -> InviteWithdraw:
            if key not in self.directory.invites:  # keep `key` out of the error: it may be a secret token
                raise InviteUnknownError("there is no such invite: see unibus user invites")
            return InviteWithdraw(invite=key)

        await self._append(withdraw)

    async def create_room(self, name: str, history: History = "shared") -> Room:
        """Create a room that this identity owns.

        Args:
            name: The room's name. It is permanent. Rooms that this identity is not in may have the same name.
            history: "shared" lets new members read earlier messages; "since-join" does not.

        Returns:
            The new room.

        Raises:
            InvalidInputError: The name is invalid, or one of this identity's rooms has it.
        """
        await self._context.resolver.check_unused(check_room_name(name))
        return self._open_room(await self._context.writer.create_room(name, history))

    async def rooms(
        self, *, on_missing: MissingRoomHandler | None = None, on_invalid: InvalidRoomHandler | None = None
    ) -> list[Room]:
        """Fetch the rooms that this identity has created, has accepted, or was added to by an admin.

        Args:
            on_missing: Called for each known room that the server no longer has, although this identity never left it.
                The default logs a warning.
            on_invalid: Called with the id and the error of each room that is left out because its log is invalid or
                needs a newer unibus. By default the first is raised, and the second is logged as a warning.

        Returns:
            The rooms, including archived ones, sorted by name.
        """
        rooms = await self._context.resolver.fetch_all(on_missing, on_invalid)
        return [self._open_room(room.id) for room in rooms]

    async def room(self, name: str) -> Room:
        """Open a room by name or id.

        Only accepted rooms can be opened. `@bob` is the direct room with bob, if it exists; see `direct`.

        Args:
            name: The room's name or id.

        Returns:
            The room.

        Raises:
            NotFoundError: This identity is in no such room, is only invited, or has several rooms with that name.
        """
        return self._open_room((await self._context.resolver.resolve(name)).id)

    async def direct(self, handle: str) -> Room:
        """Open the direct room with a user, which nobody else can ever be in.

        If necessary, this accepts the user's invitation, or creates the room and invites them. Until they accept, they
        are in `Room.invited` and read nothing. After either user has left or declined, this opens a new room.

        Args:
            handle: The other user.

        Returns:
            The room.

        Raises:
            NotFoundError: There is no such active user.
            InvalidInputError: The handle is this identity's own.
            LimitReachedError: The user has too many unanswered invitations from this identity.
        """
        return self._open_room(await open_direct_room(self._context, handle))

    async def invitations(self) -> list[Invitation]:
        """Fetch the unanswered invitations to rooms, without those whose inviter was revoked.

        Returns:
            At most 256 invitations, sorted by name.
        """
        return await fetch_invitations(self._context.api, self._context.replica)

    async def accept(self, invitation: Invitation | str) -> Room:
        """Verify a room's log and accept the invitation to it.

        Anyone can invite you to a room with any name, so check `Invitation.inviter` first.

        Args:
            invitation: The invitation, or its room's name or id.

        Returns:
            The room.

        Raises:
            NotFoundError: There is no such invitation.
            InvalidInputError: The name is, or looks like, that of one of this identity's rooms. Or a name was given
                that several invitations have or resemble.
        """
        return self._open_room(await accept_invitation(self._context, invitation))

    async def decline(self, invitation: Invitation | str) -> None:
        """Decline an invitation.

        Args:
            invitation: The invitation, or its room's name or id.

        Raises:
            NotFoundError: There is no such invitation.
            InvalidInputError: A name was given that several invitations have or resemble.
            ConstraintError: This identity is already a member.
        """
        await decline_invitation(self._context, invitation)

    def events(
        self, *, invitations: bool = False, devices: bool = False, on_invalid: InvalidRoomHandler | None = None
    ) -> AsyncGenerator[Event, None]:
        """Follow changes to this identity's rooms and their members, including new rooms and deleted messages.

        The server pushes the changes, and those made during an outage are reported after it. To miss no room, call
        `rooms` first: every room that this client has not seen by then is reported as "added".

        Args:
            invitations: Also report this identity's invitations, starting with those that it already has.
            devices: Also report the devices that this user gains or loses from now on.
            on_invalid: As for `rooms`.

        Returns:
            An endless async iterator of verified events, in order for each room.
        """
        return EventStream(self._context, invitations=invitations, devices=devices, on_invalid=on_invalid).events()

    async def audit_log(self, after: int = 0, *, wait: int = 0) -> list[AuditEntry]:
        """Fetch one page of a node's audit log. Requires the admin role.

        Args:
            after: Return the entries after this entry number.
            wait: Seconds to wait for a new entry if there is none.

        Returns:
            The entries, oldest first. `directory` is updated so that it includes the users they mention.

        Raises:
            ForbiddenError: This identity is not an admin.
        """
        page = await self._context.api.get_audit_log(after, wait)
        if page.entries:
            await self._context.replica.sync_directory()
        return page.entries

    async def backup(
        self,
        path: str | Path,
        *,
        progress: ProgressHandler = lambda *_: None,
        allow_message_loss: bool = False,
        check: Callable[[Path], Awaitable[None]] | None = None,
    ) -> int:
        """Download and sign a backup of the whole bus, which the node verifies first. For admins and backup users.

        Args:
            path: The file to create, with mode 0600.
            progress: Called with the current stage, the units done, and the total if it is known. The last stage is
                `downloading`, in bytes.
            allow_message_loss: Accept a backup from a node that has lost messages.
            check: Called with the complete download before it is renamed to `path`. If it raises, no file is left.

        Returns:
            The file's size in bytes.

        Raises:
            ForbiddenError: This identity is neither an admin nor a backup user.
            DataDamagedError: The node's data failed verification.
            InvalidInputError: `path` exists, cannot be written, or is being written by another process.
            LimitReachedError: Another backup or verification is running.
        """
        return await fetch_backup(
            self._context, Path(path), progress, allow_message_loss=allow_message_loss, check=check
        )

    async def verify_storage(self, *, progress: ProgressHandler = lambda *_: None) -> DamageReport:
        """Ask the current node to check everything that it stores. For admins and backup users.

        Args:
            progress: Called with the current stage, the units done, and the total if it is known.

        Returns:
            The items that are damaged, and those that could not be checked, for example because a node is down.

        Raises:
            ForbiddenError: This identity is not an admin.
            StorageUnavailableError: The node could not complete the check.
            LimitReachedError: Another backup or verification is running.
        """
        return await verify_node(self._context, progress)

    async def purge_room(self, room_id: str, *, recovery_code: str | None = None) -> None:
        """Delete the messages and blobs of a room that has no active members. Requires the admin role.

        Args:
            room_id: The room's id, as shown in the audit log.
            recovery_code: This user's recovery code, if they have one.

        Raises:
            ForbiddenError: This identity is not an admin.
            NotFoundError: There is no abandoned room with this id.
        """
        api, target = self._context.api, URL(f"/v1/rooms/{check_room_id(room_id)}/content")
        async with contextlib.AsyncExitStack() as stack:
            if recovery_code is not None:
                await self._context.replica.sync_directory()
                key = self._context.writer.recovery_identity(recovery_code).signing
                api = await stack.enter_async_context(api.signing_with(key))
            await api.delete(target)

    async def health(self, *, timeout: float = 3.0) -> list[NodeHealth]:
        """Fetch the health, posture and storage use of every configured or advertised node, concurrently.

        Args:
            timeout: Seconds to wait for each node.

        Returns:
            One result per URL, sorted. A node that fails has an `error`; nothing is raised.
        """
        api, identity = self._context.api, self._context.identity
        return await asyncio.gather(
            *(check_node(str(node).rstrip("/"), timeout, api.tls, lambda: identity) for node in sorted(api.nodes))
        )

    async def set_replicas(self, replicas: int) -> None:
        """Raise the replica count of records, messages and blobs. Requires the admin role.

        Args:
            replicas: 1, 3 or 5. The count is never lowered.

        Raises:
            ForbiddenError: This identity is not an admin.
            ConstraintError: The cluster cannot change to this count.
        """
        await self._context.api.set_replicas(replicas)

    async def remove_node(self, node: str) -> None:
        """Remove a permanently lost node from the cluster. Requires the admin role.

        Args:
            node: The node's name.

        Raises:
            ForbiddenError: This identity is not an admin.
            NotFoundError: The cluster has no such node.
            ConstraintError: The node is still running.
        """
        await self._context.api.remove_peer(node)

    def _open_room(self, room_id: str) -> Room:
        if room_id not in self._rooms:
            session = self._sessions[room_id] = RoomSession(self._context, room_id, self._send_timeout)
            self._rooms[room_id] = Room(self._context, session, bot=self._bot)
            self._context.connections.add_room(room_id)
        return self._rooms[room_id]


@contextlib.asynccontextmanager
async def connect(
    url: str | None = None,
    identity: Identity | Path | str | None = None,
    *,
    profile: Profile | str | None = None,
    bus: str | None = None,
    state: Path | str | None = None,
    timeout: float = DEFAULT_TIMEOUT,
    send_timeout: float = SEND_TIMEOUT,
    on_first_contact: Callable[[str], None] | None = None,
    tls: ssl.SSLContext | None = None,
    ca: Path | str | None = None,
    client_cert: Path | str | None = None,
    allow_plaintext_nats: bool = False,
    bot: bool = False,
) -> AsyncIterator[Client]:
    """Connect to a bus. The NATS connection is opened when the first message is sent or read.

    Missing arguments come from the environment and the current profile; see `resolve_profile`. Neither is read if you
    pass a `Profile`, or both `url` and an `Identity` object.

    Args:
        url: A node's URL, or several separated by commas for failover.
        identity: The identity to act as, or its file.
        profile: A profile or its name.
        bus: The expected bus id. By default the first id seen is trusted and pinned in `state`.
        state: A file for the pinned bus id, verified log heads and replay state. Defaults to a file next to the
            identity file. An `Identity` object has no default: rollbacks and replays are then detected only within
            this connection.
        timeout: Seconds per control plane call, including retries.
        send_timeout: Seconds before a message fails while the bus stores nothing. A published frame is retried for at
            most five minutes.
        on_first_contact: Called with the bus id when it is trusted on first use.
        tls: A custom TLS context. Cannot be combined with `ca` or `client_cert`.
        ca: PEM file with the only CAs to trust. Defaults to the system's CAs.
        client_cert: PEM file with a client certificate and its key, for mutual TLS.
        allow_plaintext_nats: Allow NATS without TLS on an https node. Otherwise sending or reading through such a node
            raises `TlsDowngradedError`.
        bot: Mark every message as a bot's, so that other bots skip it. Set it in programs that answer messages.

    Yields:
        The client. Leaving the block closes it and fails any messages that are still queued.

    Raises:
        UnreachableError: No node responded in time.
        WrongBusError: The node serves another bus than expected.
        NotFoundError: The bus is not initialized.
        UnknownUserError: The identity is not an active user.
        VerificationError: The node's certificate or directory is invalid.
        KeyStoreError: The state file or CA file cannot be used.
    """
    if not isinstance(identity, Identity | Path | str | None):
        raise InvalidInputError(f"identity must be an Identity or a path, not {type(identity).__name__}")
    if url is None or profile is not None or not isinstance(identity, Identity):
        path = None if isinstance(identity, Identity) else identity
        settings = resolve_profile(profile, url=url, identity=path, state=state)
        url, bus = settings.url, bus or settings.bus
        if tls is None:
            ca, client_cert = ca or settings.ca, client_cert or settings.client_cert
        if not isinstance(identity, Identity):
            identity, state = load_identity(settings.identity), settings.state_path
    api = ControlApi(url, identity.signing, time.time, timeout, resolve_tls_context(tls, ca, client_cert))
    await api.open()
    try:
        trust_store = TrustStore(state)
        api.nodes.restore_peers(trust_store.peers)
        expected_id = bus or trust_store.bus
        if expected_id is not None and api.nodes.can_fail_over:
            api.bus = expected_id  # lets failover skip nodes of another bus
        view = await api.get_bus()
        if view.bus is None and trust_store.bus is not None:
            raise uninitialized_node_error(api.url)
        api.bus = bus_id = claimed_bus_id(view)
        warn_if_unused(ca or client_cert, api.url, nats_tls=view.nats_tls)
        first_contact = trust_store.pin_bus(bus_id)
        if bus is not None and bus != bus_id:
            raise WrongBusError(
                f"this daemon serves the bus {bus_id}, not {bus}: check the URL and the expected bus id"
            )
        if first_contact and bus is None and on_first_contact is not None:
            on_first_contact(bus_id)
        replica = LogReplica(api, trust_store, bus_id, identity.device)
        await replica.sync_directory()
        sessions: dict[str, RoomSession] = {}
        context = ClientContext(
            api, identity, trust_store, replica, sessions, allow_plaintext_nats=allow_plaintext_nats
        )
        try:
            trust_store.record_peers(api.nodes.peers, time.time())
            await trust_store.save()
            if replica.user in replica.directory.exposed:  # an admin has revoked other devices of this user
                await context.writer.replace_user_key()
            yield Client(context, sessions, ca, send_timeout, bot=bot)
        finally:
            close_task = asyncio.create_task(_close(context, sessions), name="close client")
            try:
                await asyncio.shield(close_task)
            finally:
                await close_task  # finish even if the caller is cancelled
    finally:
        await api.close()


async def _close(context: ClientContext, sessions: dict[str, RoomSession]) -> None:
    await context.disconnect()  # first, so that pending and late operations fail instead of waiting
    for session in sessions.values():
        await session.close()
    context.keyring.clear()
    await context.flusher.close()
