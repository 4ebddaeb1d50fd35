"""Caching and use of server-issued nonces."""

import re
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from io import BytesIO

import pytest
from aiohttp import web
from yarl import URL

from tests.integration.client.fake_control_plane import FakeControlPlane
from tests.support.builders import identity
from unibus._errors import NonceReplayedError, NonceUnknownError
from unibus.client._http.api import ControlApi
from unibus.client._http.server_nonces import MAX_ADDRESSES, NONCE_TTL, REJECTION_COOLDOWN, ServerNonceCache
from unibus.client._http.session import PrehashedBody
from unibus.crypto.encoding import b64u
from unibus.crypto.httpsig import NONCE_HEADER
from unibus.errors import ForbiddenError

FIRST, SECOND = b64u(bytes([1]) * 16), b64u(bytes([2]) * 16)
RECORDS = "/v1/directory/records"
N1, N2 = URL("http://n1:8470/"), URL("http://n2:8470/")
_NONCE = re.compile(r';nonce="([^"]*)"')


def test_nonce_expires() -> None:
    now = [0.0]
    nonces = ServerNonceCache(lambda: now[0])
    assert nonces.get(N1) is None
    nonces.update(N1, [FIRST])
    assert (nonces.get(N1), nonces.get(N2)) == (FIRST, None)
    now[0] += NONCE_TTL - 1
    assert nonces.get(N1) == FIRST
    nonces.update(N1, [])  # a proxy dropped the header
    nonces.update(N1, [SECOND])
    now[0] += NONCE_TTL - 1
    assert nonces.get(N1) == SECOND
    now[0] += 1
    assert nonces.get(N1) is None


def test_rejection_starts_cooldown() -> None:
    """Several nodes may be behind one address, each with a nonce of its own."""
    now = [0.0]
    nonces = ServerNonceCache(lambda: now[0])
    nonces.update(N1, [FIRST])
    nonces.update(N2, [FIRST])
    nonces.record_rejection(N1)
    nonces.update(N1, [SECOND])
    assert (nonces.get(N1), nonces.get(N2)) == (None, FIRST)
    now[0] += REJECTION_COOLDOWN
    assert nonces.get(N1) == SECOND


def test_nonce_cache_is_bounded() -> None:
    """A hostile server can advertise any number of addresses."""
    nonces = ServerNonceCache(lambda: 0.0)
    nodes = [URL(f"http://node{number}:8470/") for number in range(5 * MAX_ADDRESSES)]
    for node in nodes:
        nonces.update(node, [FIRST])
        nonces.update(N1, [SECOND])
    assert len([node for node in nodes if nonces.get(node)]) == MAX_ADDRESSES - 1
    assert nonces.get(N1) == SECOND, "a frequently updated entry was evicted"


def test_rejection_cache_is_bounded() -> None:
    nonces = ServerNonceCache(lambda: 0.0)
    nodes = [URL(f"http://node{number}:8470/") for number in range(5 * MAX_ADDRESSES)]
    for node in nodes:
        nonces.record_rejection(node)
    for node in nodes[:MAX_ADDRESSES]:
        nonces.update(node, [FIRST])
    assert [nonces.get(node) for node in nodes[:MAX_ADDRESSES]] == [FIRST] * MAX_ADDRESSES


GARBAGE = [
    "",
    "x",
    FIRST[:-1],
    FIRST + "A",
    f"{FIRST}.{SECOND}",
    f'{FIRST[:-1]}"',
    "é" * 22,
    f"{FIRST}\n",
    "A" * 100_000,
]


@pytest.mark.parametrize("text", GARBAGE)
def test_malformed_nonce_is_ignored(text: str) -> None:
    nonces = ServerNonceCache(lambda: 0.0)
    nonces.update(N1, [text])
    nonces.update(N1, [FIRST, SECOND])
    assert nonces.get(N1) is None


class NonceIssuer:
    """A handler that issues nonces, and records the nonce and body of each request."""

    def __init__(self, server: FakeControlPlane) -> None:
        self._server = server
        self.nonces: list[str | None] = []
        self.bodies: list[bytes] = []
        self.next_nonce: str | None = FIRST
        self.accepts: Callable[[str | None], bool] = lambda _: True
        self.error_code = NonceUnknownError.code
        server.handlers[RECORDS] = self.handle

    async def handle(self, request: web.Request) -> web.Response:
        nonce = _NONCE.findall(request.headers["Signature-Input"])[0]
        server_nonce = nonce.partition(".")[2] or None
        self.nonces.append(server_nonce)
        self.bodies.append(await request.read())
        headers = {} if self.next_nonce is None else {NONCE_HEADER: self.next_nonce}
        if not self.accepts(server_nonce):
            body = f'{{"type":"urn:unibus:problem:{self.error_code}","detail":"no"}}'.encode()
            return web.Response(status=401, body=body, content_type="application/problem+json", headers=headers)
        response = self._server.records("directory", request)
        response.headers.update(headers)
        return response


@pytest.fixture
def node(server: FakeControlPlane) -> NonceIssuer:
    return NonceIssuer(server)


@pytest.fixture
async def api(server: FakeControlPlane) -> AsyncIterator[ControlApi]:
    api = ControlApi(server.url, identity("bob").signing, time.time, 5.0)
    api.bus = server.world.bus
    await api.open()
    yield api
    await api.close()


def fetcher(api: ControlApi) -> Callable[[], Awaitable[object]]:
    return lambda: api.get_records("directory", 0)


async def test_latest_nonce_is_used(node: NonceIssuer, api: ControlApi) -> None:
    fetch = fetcher(api)
    await fetch()
    node.next_nonce = SECOND
    await fetch()
    node.next_nonce = None
    await fetch()
    assert node.nonces == [None, FIRST, SECOND]


async def test_node_restart_is_transparent(node: NonceIssuer, api: ControlApi) -> None:
    fetch = fetcher(api)
    await fetch()
    node.next_nonce, node.accepts = SECOND, lambda server_nonce: server_nonce in (None, SECOND)
    await fetch()
    assert node.nonces == [None, FIRST, None]


async def test_nonce_rejection_is_retried_once(node: NonceIssuer, api: ControlApi) -> None:
    fetch = fetcher(api)
    await fetch()
    node.accepts = lambda _: False
    with pytest.raises(NonceUnknownError):
        await fetch()
    assert node.nonces == [None, FIRST, None]
    with pytest.raises(NonceUnknownError):
        await fetch()
    assert node.nonces[3:] == [None]


async def test_other_rejections_are_not_retried(node: NonceIssuer, api: ControlApi) -> None:
    fetch = fetcher(api)
    await fetch()
    node.accepts, node.error_code = lambda _: False, ForbiddenError.code
    with pytest.raises(ForbiddenError):
        await fetch()
    assert node.nonces == [None, FIRST]


@pytest.mark.parametrize("prehashed", [False, True])
async def test_retry_resends_whole_body(node: NonceIssuer, api: ControlApi, prehashed: bool) -> None:
    await fetcher(api)()
    node.accepts = lambda nonce: nonce is None
    content, sent_marks = bytes(range(256)) * 3_000, BytesIO()
    body = PrehashedBody(memoryview(content), lambda: sent_marks.write(b"x"))
    path = URL(RECORDS) % {"after": "0"}
    request = api.stream("POST", path, prehashed=body) if prehashed else api.stream("POST", path, content)
    async with request as response:
        assert response.status == 200
    assert node.nonces == [None, FIRST, None]
    assert node.bodies == [b"", content, content]
    assert len(sent_marks.getvalue()) == 2 * prehashed


@pytest.mark.parametrize("text", [item for item in GARBAGE if item.isascii() and "\n" not in item and len(item) < 8000])
async def test_malformed_nonce_is_never_signed(node: NonceIssuer, api: ControlApi, text: str) -> None:
    node.next_nonce = text
    fetch = fetcher(api)
    await fetch()
    await fetch()
    assert node.nonces == [None, None]


async def test_a_read_that_a_proxy_repeated_is_signed_again(node: NonceIssuer, api: ControlApi) -> None:
    node.accepts = lambda _: len(node.nonces) > 1
    node.error_code = NonceReplayedError.code
    await fetcher(api)()
    assert len(node.nonces) == 2


async def test_a_change_that_a_proxy_repeated_is_not_sent_again(node: NonceIssuer, api: ControlApi) -> None:
    node.accepts = lambda _: False
    node.error_code = NonceReplayedError.code
    with pytest.raises(NonceReplayedError):
        await api.append("directory", b"record", {})
    assert len(node.nonces) == 1
