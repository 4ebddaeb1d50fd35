"""The public `Admin` class: users, invites, backups and nodes."""

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import get_args

from yarl import URL

from unibus._errors import InviteUnknownError
from unibus.client._admin.backup import Check, fetch_backup, fetch_room_sizes, verify_node
from unibus.client._admin.usage import ConnectionReport, RoomUsage, fetch_connections, fetch_room_usage
from unibus.client._context import ClientContext
from unibus.client._http.health import NodeHealth, check_node
from unibus.client._logs.naming import find_user
from unibus.client._membership.invites import new_token, wait_until_used
from unibus.client._membership.revocation import Revocation, review, rotate_room_keys
from unibus.client.values import Device, Invite, User, list_invites, to_device, to_user
from unibus.crypto.heads import Head
from unibus.crypto.identity import check_card_version, read_card
from unibus.crypto.invites import InviteToken
from unibus.errors import InvalidInputError
from unibus.errors._remedies import Advice, Remedy
from unibus.model.api.backup import RoomSizes
from unibus.model.api.damage import DamageReport, ProgressHandler
from unibus.model.api.schemas import AuditEntry, AuditPage
from unibus.model.bodies import (
    InviteCreate,
    InviteWithdraw,
    Role,
    UserAdmit,
    UserRevoke,
    UserRole,
)
from unibus.model.directory.hosting import ORIGIN, hosted_note, require_unhosted
from unibus.model.directory.state import DirectoryState
from unibus.model.names import check_handle, check_room_id

DEFAULT_INVITE_TTL = 3600


@dataclass(frozen=True, slots=True)
class DirectorySnapshot:
    """All users, devices and invites that the bus has had.

    Get it from `Admin.directory`. The mappings are keyed by id, and the sets contain ids.

    Attributes:
        sequence: The number of the last record that the snapshot includes.
        users: The users, including revoked ones.
        admins: The active admins.
        revoked_users: The users who were revoked.
        devices: All users' devices and recovery keys, including revoked ones, oldest first.
        revoked_devices: The devices that were revoked without their user.
        invites: The invites for new users. An "open" invite may have expired since.
        device_invites: For each token from `Devices.invite`, the handle of its user.
    """

    sequence: int
    users: Mapping[str, User]
    admins: frozenset[str]
    revoked_users: frozenset[str]
    devices: Mapping[str, Device]
    revoked_devices: frozenset[str]
    invites: Mapping[str, Invite]
    device_invites: Mapping[str, str]


def _take_snapshot(directory: DirectoryState) -> DirectorySnapshot:
    """Copy the directory's public fields."""
    device_invites = [entry for entry in directory.invites.values() if entry.role == "device"]
    return DirectorySnapshot(
        sequence=directory.head.sequence,
        users=frozendict({user: to_user(directory, entry) for user, entry in directory.users.items()}),
        admins=frozenset(filter(directory.is_admin, directory.users)),
        revoked_users=frozenset(directory.revoked),
        devices=frozendict({key.nkey: to_device(directory, entry) for key, entry in directory.devices.items()}),
        revoked_devices=frozenset(device.nkey for device in directory.revoked_devices),
        invites=frozendict({invite.id: invite for invite in list_invites(directory)}),
        device_invites=frozendict({item.invite: directory.handle_of(item.inviter) for item in device_invites}),
    )


class Admin:
    """Administers the bus. Get it from `Client.admin`.

    Methods that take `recovery_code` raise `ForbiddenError` if the code is needed and missing.
    """

    def __init__(self, context: ClientContext, ca: Path | str | None) -> None:
        self._context = context
        self._ca = ca
        self._append = context.writer.append_directory
        self._snapshot: tuple[Head, DirectorySnapshot] | None = None

    @property
    def directory(self) -> DirectorySnapshot:
        """The directory as of the last sync or announcement.

        No role is needed. A new snapshot is made only after the directory changes.
        """
        directory = self._context.directory
        # Compare whole heads, because a sequence number can recur after a rollback.
        if self._snapshot is None or self._snapshot[0] != directory.head:
            self._snapshot = directory.head, _take_snapshot(directory)
        return self._snapshot[1]

    async def add_user(
        self, handle: str, card: str, role: Role = "member", *, recovery_code: str | None = None
    ) -> None:
        """Add a user to the bus. Requires the admin role.

        Args:
            handle: The new user's handle.
            card: The user's public keys, from `Identity.card`.
            role: "member", "admin", or "backup" for a user who can only back up and verify the bus.
            recovery_code: Your own recovery code, if you have one. Needed unless the role is "member".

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

        The keys of the user's other rooms are rotated before the next message. If the user is already revoked, only the
        rooms are updated, which needs no admin role.

        Args:
            handle: The user to revoke.
            recovery_code: Your own recovery code, if you have one. Needed to revoke an admin, yourself, or more than
                three users in a day.

        Returns:
            What was done in each room, and what remains. A failure in a room is reported here, and not raised.

        Raises:
            NotFoundError: There is no such user.
            ForbiddenError: This identity may not revoke that user.
            ConstraintError: The user is the last admin.
        """
        directory = await self._context.recent_directory()
        user = directory.owner_of(handle) or directory.users.get(handle) or find_user(self._context.directory, handle)
        await self._append(
            lambda: UserRevoke(user=user.user) if self._context.directory.is_active(user.user) else None, recovery_code
        )
        may_have_node_key = user.role in {"admin", "backup"} and self._context.directory.node_ca is not None
        if user.user == self._context.user:
            return Revocation(user.handle, may_have_node_key=may_have_node_key)
        devices = self._context.directory.devices_of(user.user)
        result = await rotate_room_keys(self._context, user, devices)
        await review(self._context, result, devices)
        return replace(result, may_have_node_key=may_have_node_key)

    async def set_role(self, handle: str, role: Role, *, recovery_code: str | None = None) -> None:
        """Change a user's role on the bus. Requires the admin role.

        Args:
            handle: The user.
            role: "member" or "admin". A role cannot be changed to or from "backup".
            recovery_code: Your own recovery code, if you have one.

        Raises:
            NotFoundError: There is no such active user.
            ForbiddenError: This identity is not an admin.
            ConstraintError: The change is not allowed, such as demoting the last admin or making a hosted user an
                admin.
        """

        def change() -> UserRole:
            user = find_user(self._context.directory, handle).user
            if role == "admin":
                require_unhosted(self._context.directory, user)
            return UserRole(user=user, role=role)

        await self._append(change, recovery_code)

    async def invite_user(
        self,
        role: Role = "member",
        *,
        ttl: int = DEFAULT_INVITE_TTL,
        handle: str | None = None,
        url: str | None = None,
        include_ca: bool = True,
        host: str | None = None,
        recovery_code: str | None = None,
    ) -> InviteToken:
        """Create a single-use invite. Requires the admin role.

        Args:
            role: The new user's role.
            ttl: Seconds until the invite expires.
            handle: The new user's handle. By default they choose their own.
            url: Node URLs that the new user can reach. Defaults to the URLs passed to `connect`, with their cluster's
                other nodes as a fallback.
            include_ca: If the bus uses TLS, put the certificates from this connection's `ca` file in the token.
            host: The origin of the web host that will hold the new user's keys, such as "https://chat.example.org". All
                members see the origin. An invite with a host needs a `handle` and the role "member".
            recovery_code: Your own recovery code, if you have one. Needed unless the role is "member".

        Returns:
            The token. It is a secret: anyone who has it can join.

        Raises:
            ForbiddenError: This identity is not an admin.
            ConstraintError: The directory's rules do not allow this invite.
            InvalidInputError: An argument is invalid.
        """
        if role not in get_args(Role):
            raise InvalidInputError(f"role: expected one of {', '.join(get_args(Role))}, not {role!r}")
        if host is not None and not ORIGIN.fullmatch(host):
            raise InvalidInputError(f"invalid host {host!r}: expected https://NAME or https://NAME:PORT, in lower case")
        if host is not None and (handle is None or role != "member"):
            raise InvalidInputError(f"an invite for the host {host} needs a handle and the role member")
        token = await new_token(self._context, url, self._ca if include_ca else None)
        key = token.key.public
        expires = int(time.time()) + ttl
        fixed_handle = None if handle is None else check_handle(handle)
        await self._append(
            lambda: InviteCreate(invite=key, role=role, expires=expires, handle=fixed_handle), recovery_code
        )
        # The token is returned only once the note is stored, so nobody can join without being marked as hosted.
        if host is not None:
            await self._append(lambda: hosted_note(key, host))
        return token

    async def invites(self) -> list[Invite]:
        """Fetch all invites for new users, oldest first. No role is needed."""
        return list_invites(await self._context.recent_directory())

    async def wait_for_join(self, invite: InviteToken) -> User:
        """Wait until an invite has been used.

        Args:
            invite: The token.

        Returns:
            The user who used the invite, according to the verified directory.

        Raises:
            AccessError: The invite expired first, was withdrawn, or does not exist.
        """
        entry = await wait_until_used(self._context, invite)
        return to_user(self._context.directory, self._context.directory.users[str(entry.used_by)])

    async def withdraw_invite(self, invite: InviteToken | str) -> None:
        """Withdraw an unused invite. Requires the admin role, except for one's own device invite.

        Args:
            invite: The token, or the invite's id.

        Raises:
            AccessError: The invite does not exist, or has been used or withdrawn.
        """
        key = invite.id if isinstance(invite, InviteToken) else invite

        def withdraw() -> InviteWithdraw:
            if key not in self._context.directory.invites:  # keep `key` out of the error: it may be a secret token
                raise InviteUnknownError(Advice("there is no such invite", Remedy.LIST_INVITES))
            return InviteWithdraw(invite=key)

        await self._append(withdraw)

    async def audit_log(self, after: int = 0, *, wait: int = 0) -> list[AuditEntry]:
        """Fetch one page of a node's audit log. Requires the admin role.

        Args:
            after: Return the entries after this entry number.
            wait: Seconds to wait for a new entry if there is none.

        Returns:
            The entries, oldest first.

        Raises:
            ForbiddenError: This identity is not an admin.
        """
        page = await self._context.api.get_audit_log(after, wait)
        if page.entries:
            await self._context.replica.sync_directory()
        return page.entries

    async def connections(self) -> ConnectionReport:
        """Fetch the open NATS connections of all nodes. Requires the admin role. Provisional.

        A client that has made only HTTP requests, such as this call, has no such connection.

        Returns:
            The connections, and the nodes that did not answer.

        Raises:
            ForbiddenError: This identity is not an admin.
            UnavailableError: The node is too old for this call, or its nats-server is down.
        """
        return await fetch_connections(self._context)

    async def room_usage(self) -> list[RoomUsage]:
        """Fetch what every room stores, including rooms that you are not in. Requires the admin role. Provisional.

        Returns:
            The rooms, largest first, by the size of their messages and files together. Unknown sizes come first.

        Raises:
            ForbiddenError: This identity is not an admin.
            UnavailableError: The node is too old for this call, or its nats-server is down.
        """
        return await fetch_room_usage(self._context.api)

    async def backup(
        self,
        path: str | Path,
        *,
        progress: ProgressHandler = lambda *_: None,
        allow_message_loss: bool = False,
        check: Callable[[Path], Awaitable[None]] | None = None,
    ) -> int:
        """Download and sign a backup of the whole bus, which the node verifies first.

        Requires the admin role or the `backup` role. If a cluster's node is unavailable, the others are tried.

        Args:
            path: The file to create, with mode 0600.
            progress: Called with the current stage, the units done, and the total if it is known. The last stage is
                `downloading`, in bytes.
            allow_message_loss: Accept a backup from a node that has lost messages.
            check: Called with the complete download before it is renamed to `path`. If the callback raises, no file is
                left.

        Returns:
            The file's size in bytes.

        Raises:
            ForbiddenError: This identity has neither the admin role nor the `backup` role.
            UnibusError: The node's data failed verification.
            InvalidInputError: `path` exists, cannot be written, or is being written by another process.
            LimitReachedError: Another backup or verification is running.
        """
        return await fetch_backup(
            self._context, Path(path), progress, allow_message_loss=allow_message_loss, check=check
        )

    async def verify_storage(self, *, progress: ProgressHandler = lambda *_: None) -> DamageReport:
        """Ask the current node to check everything that it stores. Requires the admin role or the `backup` role.

        Args:
            progress: Called with the current stage, the units done, and the total if it is known.

        Returns:
            The items that are damaged, and those that could not be checked, for example because a node is down.

        Raises:
            ForbiddenError: This identity has neither the admin role nor the `backup` role.
            UnavailableError: The node could not complete the check.
            LimitReachedError: Another backup or verification is running.
        """
        return await verify_node(self._context, progress)

    async def purge_room(self, room_id: str, *, recovery_code: str | None = None) -> None:
        """Delete the messages and blobs of a room that has no active members. Requires the admin role.

        Args:
            room_id: The room's id, as shown in the audit log.
            recovery_code: Your own recovery code, if you have one.

        Raises:
            ForbiddenError: This identity is not an admin.
            NotFoundError: There is no abandoned room with this id.
        """
        api = self._context.api
        target = URL(f"/v1/rooms/{check_room_id(room_id)}/content")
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
        api = self._context.api
        identity = self._context.identity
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

        Repeating the call is safe. If the node's machine boots again, the node leaves the cluster by itself.

        Args:
            node: The node's name.

        Raises:
            ForbiddenError: This identity is not an admin.
            NotFoundError: The cluster has no such node.
            ConstraintError: The node is still running.
        """
        await self._context.api.remove_peer(node)


async def read_audit_logs(admin: Admin) -> AsyncIterator[AuditPage]:
    """Yield the pages of every node's audit log, node by node, from whichever nodes answer."""
    context = admin._context  # noqa: SLF001 - a method would be public API
    first = await context.api.get_node_audit_log("", 0)
    await context.replica.sync_directory()
    for node in first.nodes or [first.node]:
        after = 0
        while (page := await context.api.get_node_audit_log(node, after)).entries and page.entries[-1].number > after:
            yield page
            after = page.entries[-1].number


async def measure_backup_rooms(admin: Admin) -> RoomSizes:
    """Ask the node which rooms a backup could leave out, and what they store."""
    return await fetch_room_sizes(admin._context)  # noqa: SLF001 - a method would be public API


async def fetch_partial_backup(
    admin: Admin, path: Path, omitted: Sequence[str], progress: ProgressHandler, check: Check
) -> int:
    """Like `Admin.backup`, without the messages of the short-lived rooms whose ids are in `omitted`."""
    return await fetch_backup(admin._context, path, progress, omitted=omitted, check=check)  # noqa: SLF001 - as above
