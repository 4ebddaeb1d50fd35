"""The broker test harness: a table-driven policy, members with real nkeys, and plain NATS clients."""

import asyncio
import contextlib
import json
import os
import secrets
import ssl
import time
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from functools import cached_property
from hashlib import sha256
from typing import Any

import nats.errors
import structlog
from nats.aio.client import Client
from nats.aio.msg import Msg

from tests.support import builders
from unibus._transport.nats_compat import HardenedClient
from unibus.crypto.encoding import b64u
from unibus.crypto.nats_login import NatsLogin
from unibus.crypto.nkeys import DeviceId, SigningKey, encode_public
from unibus.errors import NotFoundError, UnknownUserError
from unibus.model import subjects
from unibus.server.broker.broker import Broker
from unibus.server.broker.session.supervisor import NatsSupervisor
from unibus.server.broker.settings.options import BrokerOptions
from unibus.server.services.interfaces import Grants

Login = Callable[[str], Mapping[str, object]]
"""Builds CONNECT options from the server's nonce."""
ROOM, OTHER_ROOM = "a" * 26, "b" * 26
BUS = b64u(bytes(32))
"""The bus id of a `TablePolicy`."""
TIMEOUT = 20.0


def table_user(device: str) -> str:
    """Return the id of the user whose second device this is, for a `TablePolicy`. See `builders` for the reason."""
    return encode_public("U", sha256(device.encode()).digest())


class TablePolicy:
    """A policy backed by dictionaries. Users log in with a second device, and their id is not accepted as one.

    Attributes:
        rooms: The rooms that each user may read and write.
        readers: Additional rooms that each user may only read.
        loading: Write checks for these rooms wait for the event.
        calls: The user of each successful login or read check.
        gate: While clear, those checks block after computing their result.
        failure: If set, it is raised instead of returning a result.
    """

    def __init__(self) -> None:
        self.rooms: dict[str, set[str]] = {}
        self.readers: dict[str, set[str]] = {}
        self.erased_senders: dict[str, set[str]] = {}
        self.loading: dict[str, asyncio.Event] = {}
        self.calls: asyncio.Queue[str] = asyncio.Queue()
        self.gate = asyncio.Event()
        self.gate.set()
        self.failure: Exception | None = None
        self.stale: str | None = None

    def stale_reason(self) -> str | None:
        return self.stale

    def bus_id(self) -> str:
        return BUS

    def user_of(self, device: DeviceId) -> str | None:
        user = table_user(device.nkey)
        return user if user in self.rooms else None

    def require_device(self, device: DeviceId) -> None:
        if self.user_of(device) is None:
            raise UnknownUserError

    async def authorize_connection(self, user: str, rooms: Sequence[str] | None) -> Grants:
        if user not in self.rooms:
            raise UnknownUserError
        write = {room for room in self.rooms[user] if rooms is None or room in rooms}
        read = write | {room for room in self.readers.get(user, set()) if rooms is None or room in rooms}
        grants = Grants(user, tuple(sorted(write)), tuple(sorted(read)))
        await self._wait(user)
        return grants

    async def may_write(self, user: str, room: str) -> bool:
        if room in self.loading:
            await self.loading[room].wait()
        if self.failure is not None:
            raise self.failure
        return room in self.rooms.get(user, ())

    async def require_read(self, user: str, room: str) -> int:
        if user not in self.rooms:
            raise UnknownUserError
        if room not in self.rooms[user] | self.readers.get(user, set()):
            raise NotFoundError
        await self._wait(user)
        return 0

    async def list_erased_senders(self, room: str) -> set[str]:
        return self.erased_senders.get(room, set())

    async def _wait(self, user: str) -> None:
        self.calls.put_nowait(user)
        await self.gate.wait()
        if self.failure is not None:
            raise self.failure


@dataclass
class SettableClock:
    """The real time, until a test sets `now`."""

    now: float | None = None

    def __call__(self) -> float:
        return time.time() if self.now is None else self.now


@dataclass(frozen=True)
class Member:
    """A device's key on one bus. With a real daemon, pass its bus id as `bus` and the user's id as `owner`."""

    key: SigningKey = field(default_factory=lambda: SigningKey.from_seed(os.urandom(32)))
    bus: str = BUS
    owner: str | None = None

    @classmethod
    def named(cls, name: str, bus: str) -> Member:
        """Return the test user `name` on a real bus."""
        return cls(builders.identity(name).signing, bus, builders.user(name))

    @cached_property
    def login(self) -> NatsLogin:
        return NatsLogin.derive(self.key, self.bus, self.user)

    def token(self, rooms: str | None = None) -> str:
        """The auth token, with `rooms` (`rooms=<id>,<id>`) appended unchecked."""
        return self.login.token() if rooms is None else f"{self.login.token()};{rooms}"

    @property
    def user(self) -> str:
        return self.owner or table_user(self.key.public)

    def sender(self, room: str = ROOM) -> str:
        return subjects.room_messages(room, self.user)


class LogRecorder:
    """Captures log entries."""

    def __init__(self) -> None:
        self.entries: list[Mapping[str, object]] = []
        self._changed = asyncio.Event()
        self.logger = structlog.wrap_logger(
            structlog.PrintLogger(), [self._record], wrapper_class=structlog.make_filtering_bound_logger(0)
        )

    def _record(self, _logger: object, level: str, event: structlog.typing.EventDict) -> structlog.typing.EventDict:
        self.entries.append({**event, "level": level})
        self._changed.set()
        raise structlog.DropEvent

    async def wait_for(self, event: str, *, timeout: float = TIMEOUT, **expected: object) -> Mapping[str, object]:
        """Wait for the first entry, past or future, with this `event` and the `expected` fields."""
        async with asyncio.timeout(timeout):
            while True:
                self._changed.clear()
                for entry in self.entries:
                    if entry["event"] == event and expected.items() <= entry.items():
                        return entry
                await self._changed.wait()


class MemberConnection:
    """A member's NATS connection that records the server's errors and never reconnects."""

    def __init__(self, member: Member) -> None:
        self.member = member
        self.client = HardenedClient()
        self.errors: asyncio.Queue[str] = asyncio.Queue()
        self.closed = asyncio.Event()

    async def open(self, port: int, rooms: str | None, tls: ssl.SSLContext | None = None) -> None:
        async def on_error(error: Exception) -> None:
            self.errors.put_nowait(str(error))

        async def on_closed() -> None:
            self.closed.set()

        await self.client.connect(
            f"nats://127.0.0.1:{port}",
            nkeys_seed_str=self.member.login.seed,
            token=self.member.token(rooms),
            inbox_prefix=subjects.inbox_prefix(self.member.user),
            allow_reconnect=False,
            max_reconnect_attempts=1,
            error_cb=on_error,
            closed_cb=on_closed,
            tls=tls,
        )

    async def next_error(self) -> str:
        """Wait for the server's next error."""
        async with asyncio.timeout(TIMEOUT):
            return await self.errors.get()

    async def publish(self, room: str = ROOM, data: bytes | None = None, **headers: str) -> dict[str, object]:
        """Publish into `room` and return the acknowledgement. The default payload is unique, so it is no duplicate."""
        data = os.urandom(8) if data is None else data
        nats_headers = {name.replace("_", "-"): value for name, value in headers.items()}
        reply = await self.client.request(self.member.sender(room), data, headers=nats_headers or None, timeout=TIMEOUT)
        return dict(json.loads(reply.data))

    async def request_delivery(self, request: object) -> dict[str, object]:
        """Send a delivery request. Anything but bytes is encoded as JSON."""
        body = request if isinstance(request, bytes) else json.dumps(request).encode()
        reply = await self.client.request(subjects.control(self.member.user, "deliver"), body, timeout=TIMEOUT)
        return dict(json.loads(reply.data))

    async def read(self, room: str = ROOM, after: int | None = 0, token: str = "", **fields: object) -> DeliveryReader:
        """Open a delivery. `fields` are further fields of the request."""
        delivery = DeliveryReader(token or secrets.token_urlsafe(16), self.client)
        await self.client.subscribe(
            subjects.delivery(self.member.user, delivery.token),
            cb=delivery.on_message,
            pending_msgs_limit=-1,
            pending_bytes_limit=-1,
        )
        await self.client.flush()
        delivery.response = await self.request_delivery(
            {"room": room, "token": delivery.token, "after": after} | fields
        )
        return delivery


class DeliveryReader:
    """Collects the frames of one delivery and responds to flow control."""

    def __init__(self, token: str, client: Client) -> None:
        self.token = token
        self.response: dict[str, object] = {}
        self.flow_responses = 0
        self.busy_notices = 0
        self._client = client
        self._frames: asyncio.Queue[Msg] = asyncio.Queue()

    async def on_message(self, message: Msg) -> None:
        headers = message.headers or {}
        if not (headers or message.reply):
            self.busy_notices += 1
            return
        if headers.get("Status") is None:
            self._frames.put_nowait(message)
        elif response := message.reply or headers.get("Nats-Consumer-Stalled"):
            self.flow_responses += 1
            await self._client.publish(response)

    async def next(self) -> Msg:
        async with asyncio.timeout(TIMEOUT):
            return await self._frames.get()

    async def bodies(self, count: int) -> list[bytes]:
        return [(await self.next()).data for _ in range(count)]

    @property
    def pending(self) -> int:
        return self._frames.qsize()


def build_broker(
    options: BrokerOptions,
    policy: TablePolicy,
    log: structlog.typing.FilteringBoundLogger,
    *,
    random: Callable[[int], bytes] = os.urandom,
    **arguments: Any,
) -> Broker:
    """Create a broker with its supervisor. `random` generates the daemon's keys."""
    return Broker(NatsSupervisor(options, log, random), policy, log, **arguments)


@dataclass
class BrokerHarness:
    """A running broker with its policy and log. `tls` is the context with which members connect."""

    broker: Broker
    policy: TablePolicy
    log: LogRecorder
    tls: ssl.SSLContext | None = None

    def member(self, *rooms: str) -> Member:
        """Add a user who may write to `rooms`."""
        member = Member()
        self.policy.rooms[member.user] = set(rooms)
        return member

    @asynccontextmanager
    async def connect(self, member: Member, rooms: str | None = None) -> AsyncIterator[MemberConnection]:
        connection = MemberConnection(member)
        await connection.open(self.broker.client_port, rooms, self.tls)
        try:
            yield connection
        finally:
            await connection.client.close()
            await connection.closed.wait()


async def try_login(port: int, options: Login) -> str:
    """Log in over a raw socket and return the server's verdict: PONG or an -ERR line."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    try:
        async with asyncio.timeout(TIMEOUT):
            info = json.loads((await reader.readline()).removeprefix(b"INFO "))
            defaults = {"verbose": False, "pedantic": False, "lang": "test", "version": "1", "protocol": 1}
            writer.write(b"CONNECT " + json.dumps({**defaults, **options(info["nonce"])}).encode() + b"\r\nPING\r\n")
            while (line := await reader.readline()).startswith((b"INFO", b"PING")):
                pass
            return line.decode().strip()
    finally:
        writer.close()
        with contextlib.suppress(ConnectionError):
            await writer.wait_closed()


def connect_options(member: Member, nonce: str) -> dict[str, str]:
    """Return a member's CONNECT options, encoded as clients other than nats-py do."""
    key = member.login.key
    return {"nkey": key.public, "sig": b64u(key.sign(nonce.encode())), "auth_token": member.token()}


def login_of(member: Member, **overrides: object) -> Login:
    """Return a member's login with some options overridden."""
    return lambda nonce: {**connect_options(member, nonce), **overrides}


async def can_connect(harness: BrokerHarness, member: Member) -> bool:
    """Return whether the member can log in now."""
    connection = MemberConnection(member)
    try:
        await connection.open(harness.broker.client_port, None, harness.tls)
    except nats.errors.Error:
        return False
    finally:
        await connection.client.close()
    return True


async def request_with_retry(connection: MemberConnection) -> dict[str, object]:
    """Request a delivery, retrying until the daemon is subscribed."""
    async with asyncio.timeout(2 * TIMEOUT):
        while True:
            with contextlib.suppress(nats.errors.NoRespondersError):
                return await connection.request_delivery({"room": ROOM, "token": secrets.token_urlsafe(16)})
            await asyncio.sleep(0.01)
