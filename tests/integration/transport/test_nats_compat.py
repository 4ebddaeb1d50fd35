"""The hardened NATS client against hostile servers, hostile publishers and broken links."""

import ast
import asyncio
import contextlib
import inspect
import json
import logging
import select
import socket
import ssl
import struct
from collections.abc import AsyncIterator, Iterable, Iterator
from contextlib import asynccontextmanager
from itertools import repeat
from pathlib import Path

import pytest
import uvloop
from nats.aio.client import Client as Nats
from nats.aio.msg import Msg
from nats.aio.subscription import Subscription
from nats.aio.transport import TcpTransport
from nats.errors import ConnectionClosedError, Error

from tests.support.nats_server import nats_server
from tests.support.pki import LocalCA
from tests.support.polling import eventually
from tests.support.proxies import Proxy, ProxyState
from unibus._errors import StartupError
from unibus._transport import nats_compat
from unibus._transport.nats_compat import MAX_LINE_BYTES, MAX_MESSAGE_BYTES, HardenedClient
from unibus.crypto.nkeys import SigningKey, encode_seed
from unibus.server.broker.settings.keys import nonce_signer

INFO = b'INFO {"server_id":"N","version":"2.15.1","headers":true,"max_payload":1048576}\r\n'
SEED = encode_seed("U", bytes(32))
LAST = b"MSG a 1 4\r\nlast\r\n"
MIB = bytes(2**20)


class ScriptedServer:
    """Sends `parts` once a client has subscribed, counting the bytes sent."""

    def __init__(self, parts: Iterable[bytes]) -> None:
        self._parts = parts
        self.bytes_sent = 0
        self.received_pong = asyncio.Event()

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            writer.write(INFO)
            while not (await reader.readline()).startswith(b"PING"):
                pass
            writer.write(b"PONG\r\n")
            while not (await reader.readline()).startswith(b"SUB"):
                pass
            for part in self._parts:
                writer.write(part)
                await writer.drain()
                self.bytes_sent += len(part)
            while line := await reader.readline():
                if line == b"PONG\r\n":
                    self.received_pong.set()
        except ConnectionError:
            pass
        finally:
            writer.close()


@asynccontextmanager
async def subscribe(
    parts: Iterable[bytes],
) -> AsyncIterator[tuple[asyncio.Queue[Msg | None], ScriptedServer, list[Exception]]]:
    """Subscribe to a scripted server. Yield the message queue (None on close), the server and reported errors."""
    peer, client = ScriptedServer(parts), HardenedClient()
    messages: asyncio.Queue[Msg | None] = asyncio.Queue()
    errors: list[Exception] = []

    async def on_message(msg: Msg) -> None:
        messages.put_nowait(msg)

    async def on_closed() -> None:
        messages.put_nowait(None)

    async def on_error(error: Exception) -> None:
        errors.append(error)

    async with asyncio.timeout(20), await asyncio.start_server(peer.serve, "127.0.0.1", 0) as server:
        url = f"nats://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        await client.connect(
            url, allow_reconnect=False, closed_cb=on_closed, error_cb=on_error, max_reconnect_attempts=1
        )
        try:
            await client.subscribe("a", cb=on_message)
            yield messages, peer, errors
        finally:
            await client.close()


def split(original: bytes, size: int) -> Iterator[bytes]:
    return (original[offset : offset + size] for offset in range(0, len(original), size))


@pytest.mark.parametrize("size", [1, 2, 7, 10_000])
async def test_fragmented_input(size: int) -> None:
    data = [
        *(b"PING\r\n", b"+OK\r\n", b"PONG\r\n", INFO, b"-ERR 'Permissions Violation'\r\n"),
        *(b"MSG other 2 2\r\n\r\n\r\n", b"MSG a 1 0\r\n\r\n", b"MSG a 1 back 9\r\nMSG a 1\r\n\r\n"),
        *(b"HMSG a 1 back 18 19\r\nNATS/1.0\r\nX: y\r\n\r\nz\r\n", LAST),
    ]
    async with subscribe(split(b"".join(data), size)) as (messages, _, errors):
        received = [await messages.get() for _ in range(4)]
    assert [(msg.reply, msg.data, msg.headers) for msg in received if msg] == [
        ("", b"", None),
        ("back", b"MSG a 1\r\n", None),
        ("back", b"z", {"X": "y"}),
        ("", b"last", None),
    ]
    assert [str(error) for error in errors] == ["nats: permissions violation"]


@pytest.mark.parametrize(
    "malformed",
    [
        b"MSG a.\xff 1 1\r\nx\r\n",
        b"MSG a 1 \xff\xfe 1\r\nx\r\n",
        b"MSG a 1 a\x0bb 1\r\nx\r\n",
        b"MSG a 1 5\x0c7 1\r\nx\r\n",
        b"HMSG a 1 16 17\r\nNATS/1.0 \xff\xff\xff\r\n\r\nx\r\n",
        b"HMSG a 1 18 19\r\nNATS/1.0 100 \xff\r\n\r\nx\r\n",
        b"HMSG a 1 2 3\r\nNAx\r\n",
        b"HMSG a 1 8 9\r\nNATS/1.0x\r\n",
    ],
)
async def test_malformed_message_does_not_affect_next(malformed: bytes) -> None:
    async with subscribe([malformed, LAST]) as (messages, _, _):
        msg = await messages.get()
        assert msg is not None
        assert msg.data == b"x"
        msg = await messages.get()
        assert msg is not None
        assert msg.data == b"last"


async def test_ping_gets_a_pong() -> None:
    async with subscribe([b"PING\r\n"]) as (_, peer, _):
        await peer.received_pong.wait()


async def test_header_flood_is_not_parsed() -> None:
    """Any member can send 1 MiB of headers, which takes nats-py over half a second to parse."""
    block = b"NATS/1.0 100 x\r\n" + b"".join(b"%d:\r\n" % number for number in range(2**17)) + b"\r\n"
    flood = b"HMSG a 1 %d %d\r\n%bx\r\n" % (len(block), len(block) + 1, block)
    async with subscribe([flood]) as (messages, _, _):
        msg = await messages.get()
    assert msg is not None
    assert msg.data == b"x"
    assert 0 < len(msg.headers or {}) < 100


@pytest.mark.parametrize(
    "data",
    [
        b"HTTP/1.1 400 Bad Request\r\n",
        b"\r\n",
        b"msg a 1 1\r\nx\r\n",
        b"MSG a 1\r\n",
        b"MSG a 1 b c 1\r\nx\r\n",
        b"MSG a 1 -1\r\n",
        b"MSG a x 1\r\nx\r\n",
        b"MSG a 1 " + b"9" * 5000 + b"\r\n",
        b"HMSG a 1 5 4\r\n",
        b"INFO {\r\n",
        b"INFO []\r\n",
        b"INFO " + b"[" * 100_000 + b"\r\n",
    ],
    ids=lambda data: str(data[:30]),
)
async def test_protocol_violation_closes_connection(data: bytes) -> None:
    async with subscribe([data, LAST]) as (messages, _, _):
        assert await messages.get() is None


@pytest.mark.parametrize(
    "greeting",
    [
        b"HTTP/1.1 400 Bad Request\r\n",
        b"INFO " + bytes(200_000),
        b"INFO " + b"[" * 20_000 + b"\r\n",
        b"INFO []\r\n",
        b"INFO 7\r\n",
        b"INFO{}\r\n",
        b'INFO {"nonce":7,"auth_required":true}\r\n',
        b"INFO {}\r\n-ERR \xff\r\n",
        b"INFO {}\r\n" + bytes(200_000),
    ],
    ids=lambda data: str(data[:30]),
)
async def test_invalid_handshake_raises_nats_error(greeting: bytes) -> None:
    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(greeting)
        with contextlib.suppress(ConnectionError):
            while await reader.read(4096):
                pass
        writer.close()

    client = HardenedClient()
    async with asyncio.timeout(20), await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        url = f"nats://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        with pytest.raises(Error):
            await client.connect(
                url, nkeys_seed_str=SEED, allow_reconnect=False, max_reconnect_attempts=1, reconnect_time_wait=0
            )
        await client.close()


async def test_ping_during_the_login_leaves_no_connection_that_cannot_publish() -> None:
    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(INFO + b"PING\r\nPONG\r\n")
        with contextlib.suppress(ConnectionError):
            await reader.read()
        writer.close()

    client = HardenedClient()
    async with asyncio.timeout(20), await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        with pytest.raises(TimeoutError, match="did not confirm the login"):
            await client.connect(f"nats://127.0.0.1:{server.sockets[0].getsockname()[1]}")
        assert client.is_closed


async def test_advertised_servers_are_ignored() -> None:
    """Five INFO lines can list 50,000 servers, which takes nats-py a minute to deduplicate."""
    lines = [
        json.dumps({"connect_urls": [f"{line}-{number}:1" for number in range(9000)]}).encode() for line in range(5)
    ]
    async with subscribe([*(b"INFO " + line + b"\r\n" for line in lines), LAST]) as (messages, _, _):
        msg = await messages.get()
        assert msg is not None
        assert msg.data == b"last"


async def test_nkey_is_used_where_login_is_optional(tmp_path: Path) -> None:
    key = SigningKey.from_seed(bytes(32))
    config = f"no_auth_user: guest\nauthorization {{ users: [{{user: guest, password: x}}, {{nkey: {key.public}}}] }}"
    async with asyncio.timeout(20), nats_server(tmp_path / "nats", config) as server:
        client = HardenedClient(nkey=key.public)
        await client.connect(server.url, signature_cb=nonce_signer(key))
        try:
            assert json.loads((await client.request("$SYS.REQ.USER.INFO")).data)["data"]["user"] == key.public
        finally:
            await client.close()


@pytest.mark.parametrize("backlog_mib", [0, 32])
async def test_flush_confirms_buffered_subscriptions(backlog_mib: int) -> None:
    """With a backlog, the socket is full, so nats-py cannot write the subscription at once."""
    confirmed: set[bytes] = set()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        received = set()
        with contextlib.closing(writer):
            writer.write(INFO)
            while line := await reader.readline():
                received.add(line[:3])
                if line.startswith(b"PING"):
                    confirmed.update(received)
                    writer.write(b"PONG\r\n")

    async with asyncio.timeout(60), await asyncio.start_server(serve, "127.0.0.1", 0, limit=2 * len(MIB)) as server:
        client = HardenedClient()
        await client.connect(f"nats://127.0.0.1:{server.sockets[0].getsockname()[1]}", pending_size=0)
        try:
            for _ in range(backlog_mib):
                await client.publish("a", MIB)
            await asyncio.sleep(0)
            await client.subscribe("a")
            await client.flush()
            assert b"SUB" in confirmed
        finally:
            await client.close()


async def test_cancelled_flush_keeps_connection(tmp_path: Path) -> None:
    async with asyncio.timeout(20), nats_server(tmp_path / "nats", "") as server:
        client = HardenedClient()
        await client.connect(server.url, allow_reconnect=False)
        try:
            subscription = await client.subscribe("a")
            await client.flush()
            flush_task = asyncio.create_task(client.flush())
            await asyncio.sleep(0)  # the PING is sent, but the PONG is not read yet
            flush_task.cancel()
            await client.publish("a", b"last")
            assert (await subscription.next_msg(5)).data == b"last"
            await client.flush()
        finally:
            await client.close()


@pytest.mark.parametrize("loop", ["asyncio", "uvloop"])
def test_disconnect_during_publish_calls_closed_callback(tmp_path: Path, loop: str) -> None:
    with asyncio.Runner(loop_factory=uvloop.new_event_loop if loop == "uvloop" else asyncio.new_event_loop) as runner:
        runner.run(disconnect_during_publish(tmp_path))


async def disconnect_during_publish(tmp_path: Path) -> None:
    async with asyncio.timeout(20), nats_server(tmp_path / "nats", "") as server, Proxy(server.port) as proxy:
        client, closed_event = HardenedClient(), asyncio.Event()

        async def on_closed() -> None:
            closed_event.set()

        async def on_error(_: Exception) -> None:
            pass

        async def publish() -> None:
            with contextlib.suppress(ConnectionClosedError):
                while True:
                    await client.publish("a", bytes(100))
                    await asyncio.sleep(0)

        await client.connect(
            f"nats://127.0.0.1:{proxy.port}", allow_reconnect=False, closed_cb=on_closed, error_cb=on_error
        )
        publisher = asyncio.create_task(publish())
        await proxy.data_received.wait()
        await proxy.set_state(ProxyState.DISCONNECTED)
        await closed_event.wait()
        await publisher


@pytest.mark.parametrize("prefix", [b"", b"MSG a 1 %d\r\n" % (MAX_MESSAGE_BYTES + 1), b"HMSG a 1 9 99999999999\r\n"])
async def test_unbounded_input_closes_connection(prefix: bytes) -> None:
    async with subscribe([prefix, *repeat(MIB, 2 * MAX_MESSAGE_BYTES // len(MIB))]) as (messages, peer, _):
        assert await messages.get() is None
    assert peer.bytes_sent < 16 * 2**20, "the client read more than socket buffers can explain"
    assert MAX_LINE_BYTES < 2**20


async def test_close_at_the_start_of_a_reconnect_is_not_cancelled() -> None:
    peer, client = ScriptedServer([b"NONSENSE\r\n"]), HardenedClient()
    async with asyncio.timeout(20), await asyncio.start_server(peer.serve, "127.0.0.1", 0) as server:
        await client.connect(f"nats://127.0.0.1:{server.sockets[0].getsockname()[1]}")
        client.enable_reconnect()
        await client.subscribe("a")
        while not client.is_reconnecting:  # noqa: ASYNC110 - the callback for this comes too late
            await asyncio.sleep(0)
        closing = asyncio.create_task(client.close())
        await asyncio.wait([closing])
    assert not closing.cancelled()


async def test_interrupted_close_leaves_no_task() -> None:
    """On a busy machine, a connection attempt is cancelled again while it closes its client."""
    peer, client = ScriptedServer([]), HardenedClient()

    async def ignore(_: Msg) -> None:
        pass

    async with asyncio.timeout(20), await asyncio.start_server(peer.serve, "127.0.0.1", 0) as server:
        await client.connect(f"nats://127.0.0.1:{server.sockets[0].getsockname()[1]}")
        earlier_tasks = asyncio.all_tasks()
        await client.subscribe("a", cb=ignore)
        (subscription_task,) = asyncio.all_tasks() - earlier_tasks
        closing = asyncio.create_task(client.close())
        await asyncio.sleep(0)
        closing.cancel()
        await asyncio.wait([closing])
        client.abort()
        assert closing.cancelled()
        await eventually(subscription_task.done, timeout=5)


# Each private name of nats-py that we use, and a test that fails without it.
UPSTREAM_NAMES: dict[type, dict[str, str]] = {
    Nats: {
        "_auth_configured": "test_nkey_is_used_where_login_is_optional",
        "_connect_to_server": "test_tls_close_is_quiet_without_filtering_the_hosts_log",
        "_ps": "test_unbounded_input_closes_connection",
        "_process_err": "test_fragmented_input",
        "_process_info": "test_advertised_servers_are_ignored",
        "_process_msg": "test_malformed_message_does_not_affect_next",
        "_process_ping": "test_ping_gets_a_pong",
        "_process_pong": "test_cancelled_flush_keeps_connection",
        "_pings_outstanding": "test_slow_download_does_not_reconnect",
        "_public_nkey": "test_only_nonces_are_signed",
        "_subs": "test_interrupted_close_leaves_no_task",
        "_transport": "test_disconnect_during_publish_calls_closed_callback",
        "_transport_encrypted": "test_reconnect_uses_tls",
    },
    Subscription: {"_stop_processing": "test_interrupted_close_leaves_no_task"},
    TcpTransport: {"_io_writer": "test_tls_close_is_quiet_without_filtering_the_hosts_log"},
}
OWN_NAMES = {
    "_ascii",
    "_chosen_transport",
    "_clean_headers",
    "_client",
    "_handle_line",
    "_keep_frame_buffers",
    "_keep_order",
    "_last_sid",
    "_parse_message_args",
    "_parser",
    "_pending_message",
    "_socket",
    "_unsupported",
}


def private_names(source: str) -> set[str]:
    nodes = list(ast.walk(ast.parse(source)))
    names = {node.attr for node in nodes if isinstance(node, ast.Attribute)}
    names |= {node.name for node in nodes if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)}
    return {name for name in names if name.startswith("_") and not name.startswith("__")}


def test_private_names_still_exist_upstream() -> None:
    """A renamed method or attribute would silently switch its hardening off."""
    assert private_names(inspect.getsource(nats_compat)) == OWN_NAMES.union(*UPSTREAM_NAMES.values())
    for upstream, names in UPSTREAM_NAMES.items():
        available = private_names(inspect.getsource(upstream))
        assert not names.keys() - available, f"nats-py changed {upstream.__name__}: update {nats_compat.__name__}"
        assert not OWN_NAMES & available
    for name in UPSTREAM_NAMES[Nats].keys() & vars(HardenedClient).keys():
        ours, theirs = (list(inspect.signature(getattr(cls, name)).parameters) for cls in (HardenedClient, Nats))
        assert ours == theirs, name


@pytest.mark.parametrize("name", UPSTREAM_NAMES[Nats])
def test_missing_private_name_is_an_error(monkeypatch: pytest.MonkeyPatch, name: str) -> None:
    initialize = Nats.__init__

    def initialize_without_name(client: Nats) -> None:
        initialize(client)
        vars(client).pop(name, None)

    monkeypatch.setattr(Nats, "__init__", initialize_without_name)
    monkeypatch.delattr(Nats, name, raising=False)
    with pytest.raises(StartupError, match=f"cannot use nats-py .* it has no {name}:"):
        HardenedClient()


async def test_replaced_transport_is_an_error(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr(HardenedClient, "_connect_to_server")  # as if nats-py no longer called it
    async with asyncio.timeout(20), nats_server(tmp_path / "nats", "") as server:
        client = HardenedClient()
        with pytest.raises(StartupError, match="replaced the transport"):
            await client.connect(server.url)
        await client.close()


async def test_tls_close_is_quiet_without_filtering_the_hosts_log(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    authority = LocalCA(tmp_path)
    certificate, key = authority.server()
    config = f'tls {{ cert_file: "{certificate}", key_file: "{key}", handshake_first: true }}'
    client, closed = HardenedClient(), asyncio.Event()

    async def on_closed() -> None:
        closed.set()

    async with asyncio.timeout(20), nats_server(tmp_path / "nats", config) as server:
        tls = ssl.create_default_context(cafile=authority.ca)
        await client.connect(server.url, tls=tls, tls_handshake_first=True, allow_reconnect=False, closed_cb=on_closed)
        await server.kill()
        await closed.wait()
    host_error = "Fatal error: protocol.eof_received() call failed."
    logging.getLogger("asyncio").error(host_error)
    assert [message for message in caplog.messages if "eof_received" in message] == [host_error]


async def test_reconnect_uses_tls(tmp_path: Path) -> None:
    authority = LocalCA(tmp_path)
    certificate, key = authority.server()
    config = f'tls {{ cert_file: "{certificate}", key_file: "{key}" }}'
    client = HardenedClient()
    async with nats_server(tmp_path / "nats", config) as server:
        await client.connect(server.url, tls=ssl.create_default_context(cafile=authority.ca))
        try:
            client.enable_reconnect()
            client.abort()
            await eventually(lambda: client.stats["reconnects"] and client.is_connected)
        finally:
            await nats_compat.close(client)


def test_reconnect_continues_after_a_reset_during_the_handshake(tmp_path: Path) -> None:
    uvloop.run(reset_during_handshakes(tmp_path))


async def reset_during_handshakes(tmp_path: Path) -> None:
    resets = 0

    async def reset(_reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        nonlocal resets
        writer.write(INFO)
        for _ in range(resets):  # each reset reaches the client at a later step
            await asyncio.sleep(0)
        writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        writer.transport.abort()
        resets += 1

    client = HardenedClient()
    async with (
        nats_server(tmp_path / "nats", "") as server,
        await asyncio.start_server(reset, "127.0.0.1", 0) as broken,
    ):
        await client.connect(server.url)
        try:
            client.enable_reconnect()
            client.options["reconnect_time_wait"] = 0.01
            client.set_server_pool([f"nats://127.0.0.1:{broken.sockets[0].getsockname()[1]}"])
            client.abort()
            await eventually(lambda: resets >= 20)
            client.set_server_pool([server.url])
            await eventually(lambda: client.is_connected)
        finally:
            await nats_compat.close(client)


@pytest.mark.parametrize("loop", ["asyncio", "uvloop"])
def test_reset_before_the_tls_handshake_fails_without_a_timeout(loop: str, caplog: pytest.LogCaptureFixture) -> None:
    """A nats-server that is being killed still accepts connections, and then resets them."""
    with asyncio.Runner(loop_factory=uvloop.new_event_loop if loop == "uvloop" else asyncio.new_event_loop) as runner:
        for steps in range(12):
            error = runner.run(connect_and_reset_after(steps))
            assert isinstance(error, ConnectionError), f"after {steps} steps: {error!r}"
    assert [record.message for record in caplog.records if record.name == "asyncio"] == []


async def connect_and_reset_after(steps: int) -> Exception:
    """Return the error of a TLS connection that is reset after `steps` iterations of the event loop."""
    client = HardenedClient()
    errors: asyncio.Queue[Exception] = asyncio.Queue()
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.setblocking(False)
        url = f"nats://127.0.0.1:{listener.getsockname()[1]}"
        tls = ssl.create_default_context()
        connecting = asyncio.create_task(
            client.connect(url, tls=tls, tls_handshake_first=True, allow_reconnect=False, error_cb=errors.put)
        )
        while not select.select([listener], [], [], 0)[0]:  # noqa: ASYNC110 - a callback would come steps too late
            await asyncio.sleep(0)
        for _ in range(steps):
            await asyncio.sleep(0)
    # Closing the listener has reset the connection, which it never accepted.
    error = await errors.get()
    connecting.cancel()
    await asyncio.gather(connecting, return_exceptions=True)
    await nats_compat.close(client)
    return error
