"""The library's entry point: `async with connect() as client`."""

import asyncio
import contextlib
import ssl
import time
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterator, Mapping
from functools import cached_property
from pathlib import Path

from unibus._util.iterators import fail_after_cancel
from unibus._util.tasks import wait_shielded
from unibus.client._config.identity_file import load_identity
from unibus.client._config.profiles import Profile, check_no_secrets, note_options, resolve_profile
from unibus.client._context import ClientContext
from unibus.client._http.api import DEFAULT_TIMEOUT
from unibus.client._http.nodes import format_url, shareable_nodes
from unibus.client._http.tls import resolve_tls_context
from unibus.client._logs.invitations import RoomInvitation, fetch_invitations
from unibus.client._logs.listing import InvalidRoomHandler, MissingRoomHandler
from unibus.client._logs.naming import find_user
from unibus.client._membership.consent import accept_invitation, decline_invitation, open_direct_room
from unibus.client._opening import Settings, open_bus
from unibus.client._room_session import RoomSession
from unibus.client._sending.outbox import SEND_TIMEOUT, Outbox
from unibus.client.room import Room
from unibus.client.values import User, to_user
from unibus.crypto.identity import Identity, IdentityKeys
from unibus.errors import InvalidInputError
from unibus.model.bodies import History
from unibus.model.names import check_room_name
lazy from unibus.client._admin.admin import Admin
lazy from unibus.client._membership.devices import Devices
lazy from unibus.client._membership.events import Event, EventStream

SEND_TIMEOUT_AFTER_FAILURE = 5.0  # seconds; a failing program's last message is often its alert


class Client:
    """A connection to a bus as one identity. Create it with `connect`.

    Any method that contacts the node can raise `UnavailableError`, `UnknownUserError` after a revocation, and
    `VerificationError` if the node's data is invalid.

    Attributes:
        id: The bus id. Pass it to `connect` as `bus` to pin it.
        user_id: The id of the user that this client acts as.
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
        self.id: str = context.bus_id
        self.user_id: str = context.user
        self._ca = ca
        self._bot = bot
        self._send_timeout = send_timeout
        self._context = context
        self._sessions = sessions
        self._rooms: dict[str, Room] = {}

    @cached_property
    def devices(self) -> Devices:
        """The user's devices and recovery code. Provisional."""
        return Devices(self._context, self._ca)

    @cached_property
    def admin(self) -> Admin:
        """Users, invites, backups and nodes. Provisional."""
        return Admin(self._context, self._ca)

    @property
    def user(self) -> User:
        """The user that this client acts as, from the local copy of the directory."""
        return to_user(self._context.directory, self._context.directory.users[self.user_id])

    @property
    def connection_error(self) -> str | None:
        """The addresses tried and the causes of failure, while the client cannot connect to NATS. Otherwise None."""
        return self._context.connections.last_error

    def find_user(self, handle: str) -> User:
        """Look up an active user in the local copy of the directory.

        Args:
            handle: The user's handle or id.

        Returns:
            The user.

        Raises:
            NotFoundError: There is no such active user.
        """
        return to_user(self._context.directory, find_user(self._context.directory, handle))

    async def users(self) -> list[User]:
        """Fetch the directory.

        Returns:
            All active users, sorted by handle.
        """
        directory = await self._context.recent_directory()
        users = (to_user(directory, user) for user in directory.users.values() if user.revoked is None)
        return sorted(users, key=lambda user: user.handle)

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
            on_missing: Called for each known room that the node no longer has, although this identity never left it.
                The default logs a warning.
            on_invalid: Called with the id and the error of each room that is left out because its log is invalid or
                needs a newer unibus. By default an invalid log raises its error, and a log that needs a newer unibus
                causes a warning.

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

        If necessary, this accepts the user's invitation, or creates the room and invites them. Until the user accepts,
        they are listed in `Room.invited` and can read nothing. After either user has left or declined, this opens a new
        room.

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

    async def invitations(self) -> list[RoomInvitation]:
        """Fetch the unanswered invitations to rooms, without those whose inviter was revoked.

        Returns:
            At most 256 invitations, sorted by name.
        """
        return await fetch_invitations(self._context.api, self._context.replica)

    async def accept(self, invitation: RoomInvitation | str) -> Room:
        """Verify a room's log and accept the invitation to it.

        Anyone can invite you to a room with any name, so check `RoomInvitation.inviter` first.

        Args:
            invitation: The invitation, or its room's name or id.

        Returns:
            The room.

        Raises:
            NotFoundError: There is no such invitation.
            InvalidInputError: This identity already has a room whose name is or looks the same. Or the given name
                matches or resembles several invitations.
        """
        return self._open_room(await accept_invitation(self._context, invitation))

    async def decline(self, invitation: RoomInvitation | str) -> None:
        """Decline an invitation.

        Args:
            invitation: The invitation, or its room's name or id.

        Raises:
            NotFoundError: There is no such invitation.
            InvalidInputError: The given name matches or resembles several invitations.
            ConstraintError: This identity is already a member.
        """
        await decline_invitation(self._context, invitation)

    @fail_after_cancel
    def events(
        self, *, invitations: bool = False, devices: bool = False, on_invalid: InvalidRoomHandler | None = None
    ) -> AsyncGenerator[Event]:
        """Follow changes to this identity's rooms and their members, including new rooms and deleted messages.

        The node pushes the changes, and changes made during an outage are reported when the outage ends. To miss no
        room, call `rooms` first: every room that this client has not seen by then is reported as "added".

        Args:
            invitations: Also report this identity's invitations, starting with those that it already has.
            devices: Also report the devices that this user gains or loses from now on.
            on_invalid: As for `rooms`.

        Returns:
            An endless async iterator of verified events, in order for each room.
        """
        return EventStream(self._context, invitations=invitations, devices=devices, on_invalid=on_invalid).events()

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

        async with unibus.connect() as client:
            room = await client.room("ops")
            await room.send("good morning")

    Missing arguments come from the environment and the current profile; see `resolve_profile`. Neither is read if you
    pass a `Profile`, or both `url` and an `Identity` object.

    Args:
        url: A node's URL, or several separated by commas for failover.
        identity: The identity to act as, or its file.
        profile: A profile or its name.
        bus: The expected bus id. Without one from here, `UNIBUS_BUS` or the profile, the first id seen is trusted and
            pinned in `state`.
        state: A file for the pinned bus id, verified log heads and replay state. Defaults to a file next to the
            identity file. An `Identity` object has no default: rollbacks and replays are then detected only within
            this connection, and every connection downloads the whole history of users and members.
        timeout: Seconds per control plane call, including retries, plus a second for each 16 KiB that the call
            transfers, or for each KiB of a log that it downloads. `history` also waits this long during an outage.
        send_timeout: A message fails once the bus has stored nothing for this many seconds.
        on_first_contact: Called with the bus id when it is trusted on first use.
        tls: A custom TLS context. Cannot be combined with `ca` or `client_cert`.
        ca: PEM file with the only CAs to trust. Defaults to the system's CAs.
        client_cert: PEM file with a client certificate and its key, for mutual TLS.
        allow_plaintext_nats: Allow NATS without TLS on an https node. Otherwise sending or reading through such a node
            raises `VerificationError`.
        bot: Mark every message as a bot's, so that other bots skip it. Set it in programs that answer messages.

    Yields:
        The client. Leaving the block stores the messages of `Room.send_nowait`, or raises their error, and then closes
        the client. After an exception, the client waits up to five seconds for those messages, logs any loss, and lets
        the exception continue. Ctrl-C and a cancellation skip the wait.

    Raises:
        UnavailableError: No node responded in time.
        AccessError: The node serves another bus than expected.
        NotFoundError: The bus is not initialized.
        UnknownUserError: The identity is not an active user.
        VerificationError: The node's certificate or directory is invalid.
        KeyStoreError: The state file or CA file cannot be used.
    """
    given = {"profile": profile, "url": url, "identity": identity, "state": state, "ca": ca, "client_cert": client_cert}
    settings = resolve_settings(
        url, identity, profile=profile, bus=bus, state=state, tls=tls, ca=ca, client_cert=client_cert, given=given
    )
    tls_context = resolve_tls_context(tls, settings.ca, settings.client_cert)
    async with contextlib.AsyncExitStack() as stack:
        stack.enter_context(note_options(given))
        api, trust_store, replica = await open_bus(settings, tls_context, timeout, on_first_contact)
        stack.push_async_callback(api.close)
        sessions: dict[str, RoomSession] = {}
        context = ClientContext(
            api, settings.identity, trust_store, replica, sessions, allow_plaintext_nats=allow_plaintext_nats
        )
        try:
            trust_store.record_peers(api.nodes.peers, time.time())
            await trust_store.save()
            if replica.user in replica.directory.exposed:  # an admin has revoked other devices of this user
                await context.writer.replace_user_key()
            client = Client(context, sessions, settings.ca, send_timeout, bot=bot)
            try:
                yield client
            except BaseException as error:
                await finish_sending(client, error)
                raise
            await finish_sending(client, None)
        finally:
            close_task = asyncio.create_task(_close(context, sessions), name="close client")
            try:
                await wait_shielded(close_task)
            finally:
                await close_task  # finish even if the caller is cancelled


def resolve_settings(
    url: str | None,
    identity: Identity | Path | str | None,
    *,
    profile: Profile | str | None,
    bus: str | None,
    state: Path | str | None,
    tls: ssl.SSLContext | None,
    ca: Path | str | None,
    client_cert: Path | str | None,
    given: Mapping[str, object],
) -> Settings:
    """Fill in the missing arguments of `connect`, and load the identity. `given` is passed to `note_options`."""
    if not isinstance(identity, IdentityKeys | Path | str | None):
        raise InvalidInputError(f"identity must be an Identity or a path, not {type(identity).__name__}")
    check_no_secrets(given)
    if url is None or profile is not None or not isinstance(identity, IdentityKeys):
        identity_path = None if isinstance(identity, IdentityKeys) else identity
        resolved = resolve_profile(profile, url=url, identity=identity_path, state=state)
        url = resolved.url
        bus = bus or resolved.bus
        if tls is None:
            ca = ca or resolved.ca
            client_cert = client_cert or resolved.client_cert
        if not isinstance(identity, IdentityKeys):
            with note_options(given):
                identity = load_identity(resolved.identity)
                state = resolved.state_path
    return Settings(url, identity, bus, state, ca, client_cert)


def _is_normal_exit(error: BaseException | None) -> bool:
    return error is None or (isinstance(error, SystemExit) and not error.code)


async def finish_sending(client: Client, error: BaseException | None) -> None:
    """Store the messages that nobody is awaiting, at the end of a block that has raised `error`, if any.

    If the block has succeeded, raise the first failure that a message's sender has not seen.
    """
    if not _is_normal_exit(error):
        await finish_sending_at_exit(client, error)
        return
    outboxes = _list_outboxes(client)
    for outbox in outboxes:
        await outbox.wait_for_unattended()
    for outbox in outboxes:
        outbox.raise_unnoticed_error()


async def finish_sending_at_exit(client: Client, error: BaseException | None) -> None:
    """Wait a limited time for the messages that nobody is awaiting. Closing then logs any loss."""
    if isinstance(error, KeyboardInterrupt | asyncio.CancelledError):
        return
    timeout = client._send_timeout  # noqa: SLF001 - same module
    if not _is_normal_exit(error):
        timeout = min(timeout, SEND_TIMEOUT_AFTER_FAILURE)
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(timeout):
            for outbox in _list_outboxes(client):
                await outbox.wait_for_unattended()


async def abort_sending(client: Client) -> None:
    """Fail the queued messages, so that leaving the block of `connect` neither waits nor raises."""
    for outbox in _list_outboxes(client):
        await outbox.close()


def _list_outboxes(client: Client) -> list[Outbox]:
    return [session.outbox for session in client._sessions.values()]  # noqa: SLF001 - same module


async def _close(context: ClientContext, sessions: dict[str, RoomSession]) -> None:
    await context.disconnect()  # first, so that pending and late operations fail instead of waiting
    for session in sessions.values():
        await session.close()
    context.keyring.clear()
    await context.flusher.close()


def shareable_url(client: Client) -> str:
    """Return the bus's address for use on another machine, in the form that an invite contains."""
    api = client._context.api  # noqa: SLF001 - same module
    return ",".join(map(format_url, shareable_nodes(api.nodes.configured, api.public_url)))


def recovery_sealing_key(client: Client) -> bytes | None:
    """Return the public key that is derived from the user's recovery code, if they have one."""
    entry = client._context.directory.recovery_key(client.user_id)  # noqa: SLF001 - same module
    return entry.sealing if entry else None


def reuse_logs(client: Client, seconds: float) -> None:
    """Let the calls of one command share a sync of a log for this long."""
    client._context.replica.max_age = seconds  # noqa: SLF001 - a method would be public API


def is_link_slow(client: Client) -> bool:
    """Return whether the client's replies are waiting behind a slow upload or download."""
    return client._context.connections.is_slow  # noqa: SLF001 - a method would be public API


def connect_early(client: Client, room: str) -> None:
    """Log in to NATS while a room is being opened.

    The client may then send only one message, whose content must have existed before the client connected.
    `ClientContext.connect_early` explains why.
    """
    client._context.connect_early(room)  # noqa: SLF001 - as above


@contextlib.contextmanager
def watch_logs(client: Client, on_change: Callable[[], None]) -> Iterator[None]:
    """Call `on_change` for new records of the directory or a room, including records that produce no `Event`."""

    def observe(*_: object) -> None:
        on_change()

    observers = client._context.replica.observers  # noqa: SLF001 - same module
    observers.add(observe)
    try:
        yield
    finally:
        observers.discard(observe)
