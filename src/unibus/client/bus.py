"""The client's entry point: `async with connect(url, identity) as bus`.

Connects the client's parts and holds what they share. `Replica` verifies what the server says. The NATS connection is
made when the first message is sent or read.
"""

import asyncio
import contextlib
import logging
import secrets
import ssl
import time
from collections.abc import AsyncIterator, Callable, Collection, Sequence
from functools import cache
from pathlib import Path

from yarl import URL

from unibus.client.keeping import Keeper
from unibus.client.link import Link
from unibus.client.logs.changes import Change, Signer
from unibus.client.logs.changing import Changing
from unibus.client.logs.following import Following
from unibus.client.logs.keyring import Keyring
from unibus.client.logs.listing import Missing, list_rooms
from unibus.client.logs.naming import is_called, named_by_name, room_named
from unibus.client.logs.replica import Replica
from unibus.client.memory import Memory
from unibus.client.messages import Refusal
from unibus.client.requests.api import DEADLINE, ControlApi
from unibus.client.requests.nodes import parse_urls
from unibus.client.requests.served import served_bus
from unibus.client.requests.trust import chosen_context, make_context
from unibus.client.room import Room
from unibus.crypto.identity import Identity, read_card
from unibus.crypto.invites import InviteToken
from unibus.crypto.nkeys import SigningKey
from unibus.errors import (
    InvalidInput,
    InviteUnknown,
    NotAUser,
    NotFound,
    RoomMissing,
    TlsDowngraded,
    Untrusted,
    WrongBus,
)
from unibus.model.addresses import host_port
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
from unibus.model.directory import Directory, User
from unibus.model.names import ROOM_ID, check_handle
from unibus.model.records import DIRECTORY

INVITE_SECONDS = 3600

log = logging.getLogger("unibus.client")


class Bus:
    """A bus, as one identity sees it. Made by `connect`. `id` is the bus's own, for `connect` to compare.

    Programs need no more than docs/library.md names.
    """

    def __init__(
        self, api: ControlApi, identity: Identity, memory: Memory, bus: str, *, plain_bus: bool = False
    ) -> None:
        self.id = bus
        self._plain_bus = plain_bus
        self._linked_by = api.nodes.current
        api.nodes.on_leave = self._left
        self.identity = identity
        self.api = api
        self.replica = Replica(api, memory, bus, identity.user)
        self.keyring = Keyring(api, identity, self.replica.sync_room)
        self.keeper = Keeper(memory)
        self.append = Changing(api, self.replica, self.keyring).append
        self._rooms: dict[str, Room] = {}
        self.following = Following(self.replica, self.keyring, self._rooms)
        self.link = Link(
            identity,
            locate=self._locate,
            allowed=self._still_allowed,
            may_hear=self.may_hear,
            may_write=self._may_write,
            on_event=self.following.announced,
            on_up=self.following.catch_up,
            leave=self._leave,
        )

    @property
    def user(self) -> str:
        """This identity's public nkey."""
        return self.identity.user

    @property
    def directory(self) -> Directory:
        """The verified directory, up to the last announcement that was followed."""
        return self.replica.directory

    def signer(self) -> Signer:
        """Signs changes as this identity, at the present time."""
        return Signer(self.identity, int(time.time()), secrets.token_bytes)

    def find(self, handle: str, among: Collection[str] | None = None) -> User:
        """The user called `handle` (or with that public nkey). Raises NotFound.

        With `among`, only those users are considered, and revoked ones are found as well.
        """
        known = self.directory.users
        if among is None:
            found = self.directory.by_handle(handle) or known.get(handle)
            if found is not None and found.revoked is None:
                return found
            raise NotFound(f"there is no user {handle!r}: see unibus user list")
        meant = [known[user] for user in among if handle in {user, known[user].handle}]
        if not meant:
            raise NotFound(f"{handle!r} is not in this room: see unibus room show ROOM")
        # A handle can be given anew: it means who has it, and not who had it and was revoked.
        return min(meant, key=lambda user: user.revoked is not None)

    def named(self, handle: str, among: Collection[str] | None = None) -> Callable[[], str]:
        """A function that gives the user called `handle`, as `find` does, but always the same one.

        It looks the handle up when it is first called, which must be after new records were fetched. A change may be
        signed several times, and the handle could belong to somebody else meanwhile.
        """
        return cache(lambda: self.find(handle, among).user)

    async def users(self) -> list[User]:
        """All active users, by handle."""
        directory = await self.replica.sync_directory()
        return sorted((u for u in directory.users.values() if u.revoked is None), key=lambda user: user.handle)

    async def admit(self, handle: str, card: str, role: Role = "member") -> None:
        """Let the identity behind `card` onto the bus as `handle`. Raises Forbidden, RuleBroken, InvalidInput."""
        card = card.strip()  # a file with one ends in a newline
        read_card(card)  # says what is wrong with it in words for a person
        await self._change(lambda: UserAdmit(handle=check_handle(handle), role=role, card=card))

    async def revoke(self, handle: str) -> None:
        """Take a user off the bus for good. Rooms they were in change their key before the next message."""
        user = self.named(handle)
        await self._change(lambda: UserRevoke(user=user()))

    async def change_role(self, handle: str, role: Role) -> None:
        """Make a user an admin or a plain member. Raises Forbidden, RuleBroken."""
        user = self.named(handle)
        await self._change(lambda: UserRole(user=user(), role=role))

    async def rename(self, handle: str, new: str) -> None:
        """Give a user another handle; one's own, or as an admin anybody's. Raises Forbidden, RuleBroken."""
        user = self.named(handle)
        await self._change(lambda: UserRename(user=user(), handle=check_handle(new)))

    async def invite(
        self, role: Role = "member", *, seconds: int = INVITE_SECONDS, handle: str | None = None, url: str | None = None
    ) -> InviteToken:
        """An invite that is good once, for `seconds`; its token is for the newcomer's eyes only.

        `url` is the daemon's address as the newcomer sees it, else those that this client was given.
        Raises Forbidden, RuleBroken, InvalidInput.
        """
        nodes = self.api.nodes.given if url is None else parse_urls(url)
        key = SigningKey.from_seed(secrets.token_bytes(32))
        named = None if handle is None else check_handle(handle)
        expires = int(time.time()) + seconds
        await self._change(lambda: InviteCreate(invite=key.public, role=role, expires=expires, handle=named))
        return InviteToken(self.id, key, ",".join(str(node).rstrip("/") for node in nodes))

    async def withdraw_invite(self, invite: InviteToken | str) -> None:
        """Take back what `invite` gave, or the invite with that public key, if nobody has used it yet.

        Raises the Invite errors.
        """
        key = invite.key.public if isinstance(invite, InviteToken) else invite

        def withdraw() -> InviteWithdraw:
            if key not in self.directory.invites:  # which is not repeated: it may be a token's secret text
                raise InviteUnknown("there is no such invite: see unibus user invites")
            return InviteWithdraw(invite=key)

        await self._change(withdraw)

    async def _change(self, body: Callable[[], Strict]) -> None:
        """Append a record to the directory, whose `body` is made after fetching the newest head."""

        async def build() -> Change:
            return self.signer().in_directory(self.directory, body())

        await self.append(build)

    async def create_room(self, name: str, history: History = "shared", *, unique: bool = False) -> Room:
        """Create a room, with this identity as its owner. Raises InvalidInput for an invalid name.

        Several rooms can have the same name. `unique` refuses a name that one of this identity's rooms has, which takes
        a look at all of them.
        """
        if unique:
            await self.check_unused(name)
        made: list[str] = []

        async def build() -> Change:
            room, change = self.signer().create_room(self.directory, name, history)
            made.append(room)
            return change

        await self.append(build, None)
        await self.call(name, made[-1])
        return self._opened(made[-1])

    async def rooms(self, *, on_missing: Missing | None = None) -> list[Room]:
        """The rooms that this identity is in, verified, by name; archived ones too, as `state.archived` says.

        `on_missing` is called for each room that the server no longer shows although nothing says that this identity
        left it. By default that is logged.
        """
        return await list_rooms(self.api.rooms, self.keeper.memory, self._room, on_missing or self._report_missing)

    async def check_unused(self, name: str) -> None:
        """Raise InvalidInput if this identity is in a room called `name` that is not archived.

        Other people's rooms may have the same name: this identity cannot know, and may be added to one at any time.
        """
        for room in await self.rooms():
            if room.name == name and not room.state.archived:
                raise InvalidInput(
                    f"you are in a room called {name!r} already, {room.id}: take another name. with --same-name "
                    f"{name!r} goes on meaning that room, and this one is named by its id"
                )

    async def room(self, name: str) -> Room:
        """The room with the id `name`, or else with that name: an archived one only if no other room has it.

        Raises NotFound. Ids, and names that were used before, are found at once. For any other name, all rooms of this
        identity are looked at.
        """
        memory = self.keeper.memory
        # A name may be anything. Who names an id must never get a room that is called so, made by who knows whom.
        if ROOM_ID.fullmatch(name):
            found = await self._room(name)
            if memory.called(found.name) != found.id:
                await self.call(found.name, found.id)  # to look at a room must not give it the name of another
        else:
            found = await room_named(name, memory.called(name), self._room, self.rooms)
            memory.call(name, found.id)
        return found

    async def named_by_name(self, rooms: Sequence[Room]) -> set[str]:
        """The ids of those `rooms` (from `rooms()`) that `room` finds by their names; the others need their ids."""
        return await named_by_name(rooms, self.keeper.memory.called, self._room)

    async def call(self, name: str, room: str) -> None:
        """Remember that `name` means `room`, unless it means another room that is still open."""
        memory = self.keeper.memory
        known = memory.called(name)
        with contextlib.suppress(NotFound, RoomMissing):
            if known is not None and is_called(await self._room(known), name):
                return
        memory.call(name, room)

    async def _room(self, room: str) -> Room:
        await self.replica.sync_room(room)
        return self._opened(room)

    def _opened(self, room: str) -> Room:
        state = self.replica.rooms[room]
        if state.role(self.user, self.directory) is None:
            raise Untrusted(f"the server shows a room that this identity is not in: {state.id}")
        if room not in self._rooms:
            self._rooms[room] = Room(self, room)
            self.link.carry(room)
        return self._rooms[room]

    def report(self, refusal: Refusal) -> None:
        """The default for refused frames: a warning in the log."""
        log.warning(
            "%s of room %s from %s: %s (%s)",
            refusal.what,
            refusal.room,
            refusal.sender,
            refusal.error.message,
            refusal.error.code,
        )

    def _report_missing(self, error: RoomMissing) -> None:
        log.warning("%s (%s)", error.message, error.code)

    async def close(self) -> None:
        """Close everything, even if this is cancelled meanwhile. Safe to call twice."""
        ending = asyncio.create_task(self._end(), name="end of a bus")
        try:
            await asyncio.shield(ending)
        finally:
            await ending

    async def _end(self) -> None:
        # First what all else waits for: then whatever goes on, or still begins, ends with an error and not never.
        await self.link.close()
        await self.following.close()
        await self.api.close()
        for room in self._rooms.values():
            await room.close()
        self.keeper.close()

    async def _locate(self) -> tuple[str, ssl.SSLContext | None]:
        node, view = await self.api.locate()
        self._linked_by = node
        self.following.takes_records = view.nats_private and (view.nats_tls or node.scheme == "http")
        host = view.nats_host or node.host or ""
        place = host_port(host, view.nats_port)
        if view.nats_tls:
            return f"tls://{place}", self.api.tls or make_context()
        if node.scheme == "https" and not self._plain_bus:
            raise TlsDowngraded(f"the node is reached over tls but wants messages sent to {place} without")
        return f"nats://{place}", None

    def _left(self, node: URL) -> None:
        if node == self._linked_by:
            self.link.doubt()  # what does not serve the one plane may not serve the other

    def _leave(self) -> int:
        self.api.nodes.leave(self._linked_by)
        return len(self.api.nodes)

    def may_hear(self, room: str) -> bool:
        """Whether this identity is in `room`, and the room is not archived, as far as this client knows."""
        state = self.replica.rooms.get(room)
        return state is not None and not state.archived and state.role(self.user, self.directory) is not None

    def _may_write(self, room: str) -> bool:
        state = self.replica.rooms.get(room)
        return state is not None and state.may_write(self.user, self.directory)

    async def _still_allowed(self) -> None:
        await self.api.records(DIRECTORY, self.directory.head.sequence)


@contextlib.asynccontextmanager
async def connect(
    url: str,
    identity: Identity,
    *,
    bus: str | None = None,
    state: Path | str | None = None,
    deadline: float = DEADLINE,
    on_first_contact: Callable[[str], None] | None = None,
    tls: ssl.SSLContext | None = None,
    ca: Path | str | None = None,
    plain_bus: bool = False,
) -> AsyncIterator[Bus]:
    """Connect to the bus that the daemon at `url` serves, as `identity`.

    `url` may be several addresses with commas between them, of nodes of one bus: what one does not serve, another does.

    `bus` is the bus's id, if it is known beforehand; else the first one seen is taken and remembered in `state`, a file
    that also remembers the heads of verified logs (None: only as long as this lasts), and `on_first_contact` is told.
    `deadline` is in seconds, for each control-plane call.

    With TLS (an https address), the system's authorities are trusted; with `ca`, only those in that PEM file; `tls` is
    a context of one's own, for a client certificate, say. A node that is reached by https must have TLS on the bus too,
    else no message is sent or read (TlsDowngraded), unless `plain_bus`.

    Raises Unreachable, WrongBus, NotAUser, NotFound when the bus has no users yet, and Untrusted errors, such as
    CertificateRefused.
    """
    if not isinstance(identity, Identity):
        raise InvalidInput(f"an identity is what load_identity gives, not {type(identity).__name__}")
    api = ControlApi(url, identity.signing, time.time, deadline, chosen_context(tls, ca))
    await api.open()
    try:
        memory = Memory(state)
        expected = bus or memory.bus
        if expected is not None and api.nodes.several:
            api.bus = expected  # a node of another bus is then passed over, and named if there is no other
        view = await api.bus_view()
        served = served_bus(view)
        if bus is not None and bus != served:
            raise WrongBus(f"this daemon serves the bus {served}, not {bus}")
        if memory.pin_bus(served) and bus is None and on_first_contact is not None:
            on_first_contact(served)
        api.bus = served
        made = Bus(api, identity, memory, served, plain_bus=plain_bus)
        try:
            await made.replica.sync_directory()
            if not made.directory.active(identity.user):
                raise NotAUser("this identity is not on the bus: give its card to an admin")
            yield made
        finally:
            await made.close()
    finally:
        await api.close()
