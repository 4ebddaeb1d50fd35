"""The hardened NATS client against hostile servers, hostile publishers and broken links."""

import ast
import asyncio
import contextlib
import inspect
import json
import logging
import ssl
import time
from collections.abc import AsyncIterator, Iterable, Iterator
from contextlib import asynccontextmanager
from itertools import repeat
from pathlib import Path

import pytest
from nats.aio.client import Client as Nats
from nats.aio.msg import Msg
from nats.aio.subscription import Subscription
from nats.aio.transport import TcpTransport
from nats.errors import ConnectionClosedError, Error

from tests.support.nats_server import nats_server
from tests.support.pki import Authority
from tests.support.proxies import Proxy, State
from unibus import nats_compat
from unibus.crypto.nkeys import encode_seed
from unibus.nats_compat import LARGEST_MESSAGE, LONGEST_LINE, Client

INFO = b'INFO {"server_id":"N","version":"2.15.1","headers":true,"max_payload":1048576}\r\n'
SEED = encode_seed("U", bytes(32))
LAST = b"MSG a 1 4\r\nlast\r\n"
MIB = bytes(2**20)


class Peer:
    """Sends `parts` once a client has subscribed, counting the bytes sent."""

    def __init__(self, parts: Iterable[bytes]) -> None:
        self._parts = parts
        self.said = 0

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
                self.said += len(part)
            while await reader.read(4096):
                pass
        except ConnectionError:
            pass
        finally:
            writer.close()


@asynccontextmanager
async def listening(parts: Iterable[bytes]) -> AsyncIterator[tuple[asyncio.Queue[Msg | None], Peer, list[Exception]]]:
    """Subscribe to a scripted server. Yield the message queue (None on close), the server and reported errors."""
    peer, client = Peer(parts), Client()
    heard: asyncio.Queue[Msg | None] = asyncio.Queue()
    complaints: list[Exception] = []

    async def hear(msg: Msg) -> None:
        heard.put_nowait(msg)

    async def ended() -> None:
        heard.put_nowait(None)

    async def complain(error: Exception) -> None:
        complaints.append(error)

    async with asyncio.timeout(20), await asyncio.start_server(peer.serve, "127.0.0.1", 0) as server:
        url = f"nats://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        await client.connect(url, allow_reconnect=False, closed_cb=ended, error_cb=complain, max_reconnect_attempts=1)
        try:
            await client.subscribe("a", cb=hear)
            yield heard, peer, complaints
        finally:
            await client.close()


def cut(whole: bytes, size: int) -> Iterator[bytes]:
    return (whole[at : at + size] for at in range(0, len(whole), size))


@pytest.mark.parametrize("size", [1, 2, 7, 10_000])
async def test_what_comes_in_pieces_is_put_together(size: int) -> None:
    said = [
        *(b"PING\r\n", b"+OK\r\n", b"PONG\r\n", INFO, b"-ERR 'Permissions Violation'\r\n"),
        *(b"MSG other 2 2\r\n\r\n\r\n", b"MSG a 1 0\r\n\r\n", b"MSG a 1 back 9\r\nMSG a 1\r\n\r\n"),
        *(b"HMSG a 1 back 18 19\r\nNATS/1.0\r\nX: y\r\n\r\nz\r\n", LAST),
    ]
    async with listening(cut(b"".join(said), size)) as (heard, _, complaints):
        got = [await heard.get() for _ in range(4)]
    assert [(msg.reply, msg.data, msg.headers) for msg in got if msg] == [
        ("", b"", None),
        ("back", b"MSG a 1\r\n", None),
        ("back", b"z", {"X": "y"}),
        ("", b"last", None),
    ]
    assert [str(error) for error in complaints] == ["nats: permissions violation"]


@pytest.mark.parametrize(
    "malformed",
    [
        b"MSG a 1 \xff\xfe 1\r\nx\r\n",
        b"MSG a 1 a\x0bb 1\r\nx\r\n",
        b"MSG a 1 5\x0c7 1\r\nx\r\n",
        b"HMSG a 1 16 17\r\nNATS/1.0 \xff\xff\xff\r\n\r\nx\r\n",
        b"HMSG a 1 18 19\r\nNATS/1.0 100 \xff\r\n\r\nx\r\n",
        b"HMSG a 1 2 3\r\nNAx\r\n",
        b"HMSG a 1 8 9\r\nNATS/1.0x\r\n",
    ],
)
async def test_what_cannot_be_read_costs_nothing_else(malformed: bytes) -> None:
    async with listening([malformed, LAST]) as (heard, _, _):
        msg = await heard.get()
        assert msg is not None
        assert msg.data == b"x"
        msg = await heard.get()
        assert msg is not None
        assert msg.data == b"last"


async def test_very_many_headers_keep_nobody_busy() -> None:
    """Any member can send 1 MiB of headers, which takes nats-py over half a second to parse."""
    block = b"NATS/1.0 100 x\r\n" + b"a:\r\n" * 2**18 + b"\r\n"
    odd = b"HMSG a 1 %d %d\r\n%bx\r\n" % (len(block), len(block) + 1, block)
    async with listening([*repeat(odd, 30), LAST]) as (heard, _, _):
        began = time.process_time()
        got = [await heard.get() for _ in range(31)]
        assert time.process_time() - began < 5
    assert [msg.data for msg in got if msg] == [b"x"] * 30 + [b"last"]


@pytest.mark.parametrize(
    "said",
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
    ids=lambda said: str(said[:30]),
)
async def test_what_no_nats_server_says_ends_the_connection(said: bytes) -> None:
    async with listening([said, LAST]) as (heard, _, _):
        assert await heard.get() is None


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
    ids=lambda said: str(said[:30]),
)
async def test_a_greeting_that_is_none_is_an_error_of_the_bus(greeting: bytes) -> None:
    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(greeting)
        with contextlib.suppress(ConnectionError):
            while await reader.read(4096):
                pass
        writer.close()

    client = Client()
    async with asyncio.timeout(20), await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        url = f"nats://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        with pytest.raises(Error):
            await client.connect(
                url, nkeys_seed_str=SEED, allow_reconnect=False, max_reconnect_attempts=1, reconnect_time_wait=0
            )
        await client.close()


async def test_other_servers_are_not_taken_in() -> None:
    """Five INFO lines can list 50,000 servers, which takes nats-py a minute to deduplicate."""
    lines = [json.dumps({"connect_urls": [f"{line}-{each}:1" for each in range(9000)]}).encode() for line in range(5)]
    async with listening([*(b"INFO " + line + b"\r\n" for line in lines), LAST]) as (heard, _, _):
        msg = await heard.get()
        assert msg is not None
        assert msg.data == b"last"


async def test_who_waits_no_longer_for_an_answer_ends_nothing(tmp_path: Path) -> None:
    async with asyncio.timeout(20), nats_server(tmp_path / "nats", "") as server:
        client = Client()
        await client.connect(server.url, allow_reconnect=False)
        try:
            heard = await client.subscribe("a")
            asking = asyncio.create_task(client.flush())
            await asyncio.sleep(0)  # the PING is sent, but the PONG is not read yet
            asking.cancel()
            await client.publish("a", b"last")
            assert (await heard.next_msg(5)).data == b"last"
        finally:
            await client.close()


async def test_who_is_cut_off_while_publishing_hears_of_it(tmp_path: Path) -> None:
    async with asyncio.timeout(20), nats_server(tmp_path / "nats", "") as server, Proxy(server.port) as proxy:
        client, told = Client(), asyncio.Event()

        async def closed() -> None:
            told.set()

        async def complain(_: Exception) -> None:
            pass

        async def publish() -> None:
            with contextlib.suppress(ConnectionClosedError):
                while True:
                    await client.publish("a", bytes(100))
                    await asyncio.sleep(0)

        await client.connect(
            f"nats://127.0.0.1:{proxy.port}", allow_reconnect=False, closed_cb=closed, error_cb=complain
        )
        publishing = asyncio.create_task(publish())
        await proxy.taken.wait()
        await proxy.become(State.CUT)
        await told.wait()
        await publishing


@pytest.mark.parametrize("begin", [b"", b"MSG a 1 %d\r\n" % (LARGEST_MESSAGE + 1), b"HMSG a 1 9 99999999999\r\n"])
async def test_nothing_without_end_is_kept(begin: bytes) -> None:
    async with listening([begin, *repeat(MIB, 2 * LARGEST_MESSAGE // len(MIB))]) as (heard, peer, _):
        assert await heard.get() is None
    assert peer.said < 16 * 2**20, "the client read more than socket buffers can explain"
    assert LONGEST_LINE < 2**20


UPSTREAM_NAMES: dict[type, set[str]] = {
    Nats: {
        "_close",
        "_connect_command",
        "_error_cb",
        "_pending",
        "_pending_data_size",
        "_pings_outstanding",
        "_pongs",
        "_process_connect_init",
        "_process_err",
        "_process_headers",
        "_process_info",
        "_process_msg",
        "_process_ping",
        "_process_pong",
        "_ps",
        "_public_nkey",
        "_status",
        "_transport",
    },
    Subscription: {"_id"},
    TcpTransport: {"_io_writer"},
}
OWN_NAMES = {
    "_asyncio_transport",
    "_handle_line",
    "_keep_order",
    "_last_sid",
    "_parse_message_args",
    "_parser",
    "_pending_message",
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
        assert not names - available, f"nats-py changed {upstream.__name__}: update {nats_compat.__name__}"
        assert not OWN_NAMES & available
    for name in UPSTREAM_NAMES[Nats] & vars(Client).keys():
        ours, theirs = (list(inspect.signature(getattr(cls, name)).parameters) for cls in (Client, Nats))
        assert ours == theirs, name


async def test_tls_close_is_quiet_without_filtering_the_hosts_log(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    authority = Authority(tmp_path)
    certificate, key = authority.server()
    config = f'tls {{ cert_file: "{certificate}", key_file: "{key}", handshake_first: true }}'
    client, closed = Client(), asyncio.Event()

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
