"""The client's entry point: `async with connect(url, identity) as bus`.

The NATS connection is made when the first message is sent or read.
"""

import asyncio
import contextlib
import secrets
import ssl
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from pathlib import Path

from yarl import URL

from unibus.client._admin.backup import fetch_backup, verify_node
from unibus.client._blobs.blobs import silent
from unibus.client._blobs.upload import Progress
from unibus.client._context import ClientContext
from unibus.client._http.api import DEADLINE, ControlApi
from unibus.client._http.nodes import parse_urls
from unibus.client._http.served import served_bus
from unibus.client._http.tls import chosen_context
from unibus.client._logs.changes import Change
from unibus.client._logs.listing import Missing
from unibus.client._logs.naming import find_user, pin_user, resolvable_by_name
from unibus.client._room_session import RoomSession
from unibus.client._state.trust_store import TrustStore
from unibus.client.room import Room
from unibus.crypto.identity import Identity, read_card
from unibus.crypto.invites import InviteToken
from unibus.crypto.nkeys import SigningKey
from unibus.errors import InvalidInputError, InviteUnknownError, UnknownUserError, WrongBusError
from unibus.model.bodies import (
    History,
    InviteCreate,
    InviteWithdraw,
    Role,
    Strict,
    UserAdmit,
    UserRename,
    UserRevoke,
    UserRole,
)
from unibus.model.damage import Damage, ProgressHandler
from unibus.model.directory import Directory, User
from unibus.model.names import check_handle, check_room_id
from unibus.model.wire import AuditEntry

INVITE_SECONDS = 3600


class Client:
    """A bus, as one identity sees it. Made by `connect`. `id` is the bus's own, for `connect` to compare."""

    def __init__(self, context: ClientContext, sessions: dict[str, RoomSession]) -> None:
        self.id = context.bus_id
        self.identity = context.identity
        self._context = context
        self._sessions = sessions
        self._rooms: dict[str, Room] = {}

    @property
    def user(self) -> str:
        """This identity's public nkey."""
        return self.identity.user

    @property
    def directory(self) -> Directory:
        """The verified directory, up to the last announcement that was followed."""
        return self._context.replica.directory

    def find_user(self, handle: str) -> User:
        """Look up an active user in the local copy of the directory.

        Args:
            handle: The user's handle or public nkey.

        Raises:
            NotFoundError: There is no such active user.
        """
        return find_user(self.directory, handle)

    async def users(self) -> list[User]:
        """All active users, by handle."""
        directory = await self._context.replica.sync_directory()
        return sorted((u for u in directory.users.values() if u.revoked is None), key=lambda user: user.handle)

    async def add_user(self, handle: str, card: str, role: Role = "member") -> None:
        """Let the identity behind `card` onto the bus as `handle`. Raises Forbidden, ConstraintError, InvalidInputError."""
        card = card.strip()  # a file with one ends in a newline
        read_card(card)  # says what is wrong with it in words for a person
        await self._change(lambda: UserAdmit(handle=check_handle(handle), role=role, card=card))

    async def revoke_user(self, handle: str) -> None:
        """Take a user off the bus for good. Rooms they were in change their key before the next message."""
        user = pin_user(self.directory, handle)
        await self._change(lambda: UserRevoke(user=user()))

    async def set_role(self, handle: str, role: Role) -> None:
        """Make a user an admin or a plain member. Raises Forbidden, ConstraintError."""
        user = pin_user(self.directory, handle)
        await self._change(lambda: UserRole(user=user(), role=role))

    async def rename_user(self, handle: str, new: str) -> None:
        """Give a user another handle; one's own, or as an admin anybody's. Raises Forbidden, ConstraintError."""
        user = pin_user(self.directory, handle)
        await self._change(lambda: UserRename(user=user(), handle=check_handle(new)))

    async def invite(
        self, role: Role = "member", *, ttl: int = INVITE_SECONDS, handle: str | None = None, url: str | None = None
    ) -> InviteToken:
        """An invite that is good once, for `ttl` seconds; its token is for the newcomer's eyes only.

        `url` is the daemon's address as the newcomer sees it, else those that this client was given.
        Raises Forbidden, ConstraintError, InvalidInputError.
        """
        nodes = self._context.api.nodes.given if url is None else parse_urls(url)
        key = SigningKey.from_seed(secrets.token_bytes(32))
        named = None if handle is None else check_handle(handle)
        expires = int(time.time()) + ttl
        await self._change(lambda: InviteCreate(invite=key.public, role=role, expires=expires, handle=named))
        return InviteToken(self.id, key, ",".join(str(node).rstrip("/") for node in nodes))

    async def withdraw_invite(self, invite: InviteToken | str) -> None:
        """Take back what `invite` gave, or the invite with that public key, if nobody has used it yet.

        Raises the Invite errors.
        """
        key = invite.key.public if isinstance(invite, InviteToken) else invite

        def withdraw() -> InviteWithdraw:
            if key not in self.directory.invites:  # which is not repeated: it may be a token's secret text
                raise InviteUnknownError("there is no such invite: see unibus user invites")
            return InviteWithdraw(invite=key)

        await self._change(withdraw)

    async def _change(self, body: Callable[[], Strict]) -> None:
        """Append a record to the directory, whose `body` is made after fetching the newest head."""

        async def build() -> Change:
            return self._context.writer.signer().in_directory(self.directory, body())

        await self._context.writer.append(build)

    async def create_room(self, name: str, history: History = "shared", *, unique: bool = False) -> Room:
        """Create a room, with this identity as its owner. Raises InvalidInputError for an invalid name.

        Several rooms can have the same name. `unique` refuses a name that one of this identity's rooms has, which takes
        a look at all of them.
        """
        if unique:
            await self._context.resolver.check_unused(name)
        made: list[str] = []

        async def build() -> Change:
            room, change = self._context.writer.signer().create_room(self.directory, name, history)
            made.append(room)
            return change

        await self._context.writer.append(build, None)
        await self._context.resolver.pin(name, made[-1])
        return self._open_room(made[-1])

    async def rooms(self, *, on_missing: Missing | None = None) -> list[Room]:
        """The rooms that this identity is in, verified, by name; archived ones too, as `state.archived` says.

        `on_missing` is called for each room that the server no longer shows although nothing says that this identity
        left it. By default that is logged.
        """
        return [self._open_room(room.id) for room in await self._context.resolver.fetch_all(on_missing)]

    async def room(self, name: str) -> Room:
        """The room with the id `name`, or else with that name: an archived one only if no other room has it.

        Raises NotFoundError. Ids, and names that were used before, are found at once. For any other name, all rooms of this
        identity are looked at.
        """
        return self._open_room((await self._context.resolver.resolve(name)).id)

    async def resolvable_by_name(self, rooms: Sequence[Room]) -> set[str]:
        """The ids of those `rooms` (from `rooms()`) that `room` finds by their names; the others need their ids."""
        states = [room.state for room in rooms]
        return await resolvable_by_name(states, self._context.keeper.memory.called, self._context.resolver.fetch)

    async def audit_log(self, after: int = 0, *, wait: int = 0) -> list[AuditEntry]:
        """Fetch one page of a node's audit log. Requires the admin role.

        Args:
            after: Return the entries after this entry number.
            wait: Seconds to wait for a new entry if there is none.

        Returns:
            The entries, oldest first. `directory` is updated so that it includes the users they mention.

        Raises:
            Forbidden: This identity is not an admin.
        """
        page = await self._context.api.audit(after, wait)
        if page.entries:
            await self._context.replica.sync_directory()
        return page.entries

    async def backup(
        self,
        path: str | Path,
        *,
        progress: Progress = silent,
        allow_message_loss: bool = False,
        check: Callable[[Path], Awaitable[None]] | None = None,
    ) -> int:
        """Download and sign a backup of the whole bus, which the node verifies first. Requires an admin.

        Args:
            path: The file to create, with mode 0600.
            progress: Called with the bytes received and their total.
            allow_message_loss: Accept a backup from a node that has lost messages.
            check: Called with the complete download before it is renamed to `path`. If it raises, no file is left.

        Returns:
            The file's size in bytes.

        Raises:
            Forbidden: This identity is not an admin.
            DataDamagedError: The node's data failed verification.
            InvalidInputError: `path` exists or cannot be written.
            LimitReachedError: Another backup or verification is running.
        """
        return await fetch_backup(
            self._context, Path(path), progress, allow_message_loss=allow_message_loss, check=check
        )

    async def verify_storage(self, *, progress: ProgressHandler = lambda *_: None) -> list[Damage]:
        """Ask the current node to check everything that it stores. Requires an admin.

        Args:
            progress: Called with the current stage, the units done, and the total if it is known.

        Returns:
            The damaged items.

        Raises:
            Forbidden: This identity is not an admin.
            StorageUnavailableError: The node could not complete the check.
            LimitReachedError: Another backup or verification is running.
        """
        return await verify_node(self._context, progress)

    async def purge_room(self, room_id: str) -> None:
        """Delete the messages and blobs of a room that has no active members. Requires the admin role.

        Args:
            room_id: The room's id, as shown in the audit log.

        Raises:
            Forbidden: This identity is not an admin.
            NotFoundError: There is no abandoned room with this id.
        """
        await self._context.api.remove(URL(f"/v1/rooms/{check_room_id(room_id)}/content"))

    async def set_replicas(self, replicas: int) -> None:
        """Raise the replica count of records, messages and blobs. Requires the admin role.

        Args:
            replicas: 1, 3 or 5. The count is never lowered.

        Raises:
            Forbidden: This identity is not an admin.
            ConstraintError: The cluster cannot change to this count.
        """
        await self._context.api.keep_on(replicas)

    async def remove_node(self, node: str) -> None:
        """Remove a permanently lost node from the cluster. Requires the admin role.

        Args:
            node: The node's name.

        Raises:
            Forbidden: This identity is not an admin.
            NotFoundError: The cluster has no such node.
            ConstraintError: The node is still running.
        """
        await self._context.api.give_up(node)

    def _open_room(self, room_id: str) -> Room:
        if room_id not in self._rooms:
            session = self._sessions[room_id] = RoomSession(self._context, room_id)
            self._rooms[room_id] = Room(self._context, session)
            self._context.link.carry(room_id)
        return self._rooms[room_id]


@contextlib.asynccontextmanager
async def connect(
    url: str,
    identity: Identity,
    *,
    bus: str | None = None,
    state: Path | str | None = None,
    timeout: float = DEADLINE,
    on_first_contact: Callable[[str], None] | None = None,
    tls: ssl.SSLContext | None = None,
    ca: Path | str | None = None,
    allow_plaintext_nats: bool = False,
) -> AsyncIterator[Client]:
    """Connect to the bus that the daemon at `url` serves, as `identity`.

    `url` may be several addresses with commas between them, of nodes of one bus: what one does not serve, another does.

    `bus` is the bus's id, if it is known beforehand; else the first one seen is taken and remembered in `state`, a file
    that also remembers the heads of verified logs (None: only as long as this lasts), and `on_first_contact` is told.
    `timeout` is in seconds, for each control-plane call.

    With TLS (an https address), the system's authorities are trusted; with `ca`, only those in that PEM file; `tls` is
    a context of one's own, for a client certificate, say. A node that is reached by https must have TLS on the bus too,
    else no message is sent or read (TlsDowngradedError), unless `allow_plaintext_nats`.

    Raises Unreachable, WrongBusError, UnknownUserError, NotFoundError when the bus has no users yet, and Untrusted errors, such as
    CertificateRejectedError.
    """
    if not isinstance(identity, Identity):
        raise InvalidInputError(f"an identity is what load_identity gives, not {type(identity).__name__}")
    api = ControlApi(url, identity.signing, time.time, timeout, chosen_context(tls, ca))
    await api.open()
    try:
        memory = TrustStore(state)
        expected = bus or memory.bus
        if expected is not None and api.nodes.several:
            api.bus = expected  # a node of another bus is then passed over, and named if there is no other
        view = await api.bus_view()
        served = served_bus(view)
        if bus is not None and bus != served:
            raise WrongBusError(f"this daemon serves the bus {served}, not {bus}")
        if memory.pin_bus(served) and bus is None and on_first_contact is not None:
            on_first_contact(served)
        api.bus = served
        sessions: dict[str, RoomSession] = {}
        context = ClientContext(api, identity, memory, served, sessions, allow_plaintext_nats=allow_plaintext_nats)
        try:
            await context.replica.sync_directory()
            if not context.directory.active(identity.user):
                raise UnknownUserError("this identity is not on the bus: give its card to an admin")
            yield Client(context, sessions)
        finally:
            closing = asyncio.create_task(_close(context, sessions), name="close client")
            try:
                await asyncio.shield(closing)
            finally:
                await closing  # finish even if the caller is cancelled
    finally:
        await api.close()


async def _close(context: ClientContext, sessions: dict[str, RoomSession]) -> None:
    await context.disconnect()  # first, so that pending and late operations fail instead of waiting
    for session in sessions.values():
        await session.close()
    context.keyring.clear()
    context.keeper.close()
