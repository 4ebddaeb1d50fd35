"""Rate, connection and time limits over real connections."""

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Awaitable
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from typing import TypeVar

import pytest
from aiohttp import web

from tests.integration.server.http.serving import Answer, Server, raw, read_answer, serving
from tests.support.builders import identity, stand_in_keys
from tests.support.node_options import options
from tests.support.people import Place
from tests.support.processes import no_nats_server
from unibus.client._http.api import ControlApi
from unibus.crypto.nkeys import SigningKey
from unibus.errors import (
    MalformedRecordError,
    NonceReplayedError,
    NonceUnknownError,
    NotFoundError,
    SignatureInvalidError,
)
from unibus.model.rates import address_key
from unibus.server.daemon.node import Node, open_node
from unibus.server.http.app import route
from unibus.server.http.connection_limit import FIRST_REQUEST_SECONDS
from unibus.server.http.limits import Limits
from unibus.server.http.metrics import Metrics
from unibus.server.http.operations import Asker, Operation
from unibus.server.http.rate_limit import Limiter

T = TypeVar("T")
GET = raw("GET", "/", [("Host", "h")])


async def hello(request: web.Request) -> web.StreamResponse:
    """Respond, fail or hang, depending on the `how` parameter."""
    match request.query.get("how"):
        case "unauthenticated":
            raise SignatureInvalidError
        case "replay":
            raise NonceReplayedError
        case "late":
            raise NonceUnknownError
        case "missing":
            raise NotFoundError
        case "slowly":
            await asyncio.Event().wait()
    return web.Response(text="hello")


@asynccontextmanager
async def limited(limits: Limits, now: list[float], *, exempt: bool = False) -> AsyncIterator[Server]:
    """Serve with rate limits that also apply to loopback, unless it is `exempt`."""
    limiter = Limiter(limits, lambda: now[0], key=address_key if exempt else lambda peer: peer)
    hellos = route(Operation("GET", "/", hello, Asker.ANYBODY, []), limits.request_seconds)
    metrics = route(Metrics().operation(), limits.request_seconds)
    async with serving([hellos, metrics], limits=limits, watchers=[limiter], charge=limiter.charge) as server:
        yield server


async def ask(server: Server, how: str = "") -> Answer:
    answer = await server.send(raw("GET", f"/?how={how}", [("Host", "h")]))
    assert answer is not None
    return answer


async def test_an_address_has_its_burst_and_then_its_rate() -> None:
    now = [50.0]
    async with limited(Limits(rate_per_address=2), now) as server:
        assert [(await ask(server)).status for _ in range(20)] == [200] * 20
        refused = await ask(server)
        assert (refused.status, refused.problem) == (429, "rate-limited")
        assert refused.headers["retry-after"] == "1"
        assert refused.members["retry_after"] == 0.5
        now[0] += 0.5
        assert [(await ask(server)).status for _ in range(2)] == [200, 429]


@pytest.mark.parametrize(
    ("how", "passed"), [("", 100), ("missing", 100), ("late", 100), ("unauthenticated", 10), ("replay", 10)]
)
async def test_who_proves_nothing_is_counted_ten_times(how: str, passed: int) -> None:
    async with limited(Limits(rate_per_address=10), [0.0]) as server:
        answers = [(await ask(server, how)).status for _ in range(110)]
    assert answers.index(429) == passed
    assert set(answers[passed:]) == {429}


async def test_what_costs_a_node_much_is_counted_ten_times() -> None:
    """Otherwise one address could saturate the event loop within its rate limit."""
    async with limited(Limits(rate_per_address=10), [0.0]) as server:
        answers = [await server.send(raw("GET", "/metrics", [("Host", "h")])) for _ in range(12)]
    assert [answer and answer.status for answer in answers] == [200] * 10 + [429] * 2


async def test_what_nobody_can_read_counts_as_a_strangers() -> None:
    async with limited(Limits(rate_per_address=10), [0.0]) as server:
        answers = [await server.send(b"what\r\n\r\n") for _ in range(12)]
        assert [answer and answer.status for answer in answers] == [400] * 10 + [429] * 2
        assert len(server.log) == 10
        assert (await ask(server)).status == 429


@pytest.mark.parametrize("value", [b"miracle", b"\xf2"])
async def test_bad_expectation_without_a_route_is_rejected_and_rate_limited(value: bytes) -> None:
    request = b"GET /nowhere HTTP/1.1\r\nHost: h\r\nExpect: " + value + b"\r\n\r\n"
    async with limited(Limits(rate_per_address=1), [0.0]) as server:
        responses = [await server.send(request) for _ in range(2)]
    assert [each and (each.status, each.problem) for each in responses] == [(417, "blank"), (429, "rate-limited")]


async def test_loopback_has_no_rate_of_its_own() -> None:
    async with limited(Limits(rate_per_address=1), [0.0], exempt=True) as server:
        assert [(await ask(server, "unauthenticated")).status for _ in range(50)] == [401] * 50


async def test_a_forwarded_address_changes_nothing() -> None:
    async with limited(Limits(rate_per_address=1), [0.0]) as server:
        lies = [
            raw("GET", "/", [("Host", "h"), ("X-Forwarded-For", f"192.0.2.{n}"), ("Forwarded", f"for=192.0.2.{n}")])
            for n in range(20)
        ]
        answers = [await server.send(lie) for lie in lies]
    assert [answer.status for answer in answers if answer] == [200] * 10 + [429] * 10


async def test_what_takes_too_long_is_ended_and_named() -> None:
    async with limited(Limits(request_seconds=0.5), [0.0]) as server:
        answer = await ask(server, "slowly")
        assert (answer.status, answer.problem) == (504, "server-timeout")
        assert (await ask(server)).status == 200


async def test_one_connection_too_many_is_told_so_and_ends() -> None:
    async with limited(Limits(connections=3), [0.0]) as server:
        held = [await asyncio.open_connection("127.0.0.1", server.port) for _ in range(3)]
        for _, writer in held:
            writer.write(GET[:-1])  # an incomplete request
        reader, writer = await asyncio.open_connection("127.0.0.1", server.port)
        writer.write(GET)
        refused = await answer_on(reader)
        assert (refused.status, refused.problem) == (503, "too-many-connections")
        assert await reader.read() == b""
        assert not server.log  # otherwise anyone could flood the log
        writer.close()
        # Existing connections keep working, and closing one frees a slot.
        held[0][1].write(GET[-1:])
        assert (await answer_on(held[0][0])).status == 200
        held[0][1].close()
        await held[0][1].wait_closed()
        assert (await ask(server)).status == 200
        for _, writer in held[1:]:
            writer.close()


async def test_connections_that_are_kept_for_later_keep_nobody_out() -> None:
    async with limited(Limits(connections=3), [0.0]) as server:
        held = []
        for _ in range(8):
            reader, writer = await asyncio.open_connection("127.0.0.1", server.port)
            held.append((reader, writer))
            writer.write(GET)
            assert (await answer_on(reader)).status == 200
        for reader, writer in held[:5]:
            assert await reader.read() == b""  # the longest idle were evicted
            writer.close()
        for reader, writer in held[5:]:
            writer.write(GET)
            assert (await answer_on(reader)).status == 200
            writer.close()


async def test_one_address_with_as_many_connections_as_it_likes_keeps_no_other_out() -> None:
    """Neither rejected nor silent connections may use up the capacity."""
    served = serving([web.get("/", hello)], limits=Limits(connections=8), key=lambda peer: peer)
    async with served as server, asyncio.timeout(20):
        held = []
        for address in ["127.0.0.2"] * 30 + ["127.0.0.3"] * 30:
            held.append(await asyncio.open_connection("127.0.0.1", server.port, local_addr=(address, 0)))
            held[-1][1].write(GET[:-1])
        newcomers = []
        for _ in range(2):
            reader, writer = await asyncio.open_connection("127.0.0.1", server.port)
            writer.write(GET)
            assert (await answer_on(reader)).status == 200
            newcomers.append((reader, writer))
        for reader, writer in newcomers:
            writer.write(GET)
            assert (await answer_on(reader)).status == 200
        for _, writer in held + newcomers:
            writer.close()


async def test_who_takes_its_answer_slowly_keeps_nobody_out_and_is_gone_at_once() -> None:
    """Pipelining must not protect it, and it is aborted: a graceful close would wait for it to read."""
    now, at_work, go_on, size = [0.0], asyncio.Event(), asyncio.Event(), 32 * 2**20

    async def large(_: web.Request) -> web.StreamResponse:
        return web.Response(body=bytes(size))

    async def work(_: web.Request) -> web.StreamResponse:
        at_work.set()
        await go_on.wait()
        return web.Response()

    routes = [web.get("/", hello), web.get("/large", large), web.get("/work", work)]
    async with serving(routes, limits=Limits(connections=2), clock=lambda: now[0]) as server, asyncio.timeout(20):
        slow, asking = await asyncio.open_connection("127.0.0.1", server.port)
        asking.write(raw("GET", "/large", [("Host", "h")]))
        await slow.readuntil(b"\r\n\r\n")
        asking.write(GET)
        _, working = await asyncio.open_connection("127.0.0.1", server.port)
        working.write(raw("GET", "/work", [("Host", "h")]))
        await at_work.wait()
        now[0] += FIRST_REQUEST_SECONDS
        assert (await ask(server)).status == 200
        taken = 0
        with contextlib.suppress(ConnectionError):
            while block := await slow.read(2**20):
                taken += len(block)
        assert taken < size
        go_on.set()
        for writer in (asking, working):
            writer.close()


async def test_a_silent_connection_too_many_is_not_kept() -> None:
    async with limited(Limits(connections=1, linger_seconds=0.1), [0.0]) as server:
        _, first = await asyncio.open_connection("127.0.0.1", server.port)
        reader, writer = await asyncio.open_connection("127.0.0.1", server.port)
        async with asyncio.timeout(30):
            assert await reader.read() == b""
        writer.close()
        first.close()


async def test_far_too_many_connections_are_just_closed() -> None:
    async with limited(Limits(connections=2), [0.0]) as server:
        held = [await asyncio.open_connection("127.0.0.1", server.port) for _ in range(4)]
        assert await server.send(GET) is None
        for _, writer in held:
            writer.close()


async def answer_on(reader: asyncio.StreamReader) -> Answer:
    answer = await read_answer(reader)
    assert answer is not None
    return answer


class ManualClock:
    """A rate limit clock that moves only when a test advances it."""

    now = 0.0

    def __call__(self) -> float:
        return self.now

    def refill(self) -> None:
        """Advance far enough to refill every bucket."""
        self.now += 3600


@pytest.fixture
def clock() -> ManualClock:
    return ManualClock()


@asynccontextmanager
async def calls(data_dir: Path, limits: Limits, clock: ManualClock) -> AsyncIterator[tuple[ControlApi, Node]]:
    """Start a node and yield ada's API client for it, with full rate limit buckets."""
    async with open_node(replace(options(data_dir), limits=limits), rate_clock=clock) as node:
        place = Place(f"http://127.0.0.1:{node.http_port}", data_dir)
        await place.found()
        api = ControlApi(place.url, identity("ada").signing, time.time)
        bus = node.state.books.directory.bus
        assert bus is not None
        api.bus = bus
        await api.open()
        clock.refill()
        try:
            yield api, node
        finally:
            await api.close()
    await no_nats_server(data_dir)


async def statuses(node: Node) -> str:
    reader, writer = await asyncio.open_connection("127.0.0.1", node.http_port)
    writer.write(raw("GET", "/metrics", [("Host", "h"), ("Connection", "close")]))
    text = (await reader.read()).decode()
    writer.close()
    return text


async def wait_throttled(node: Node, path: str) -> None:
    """Wait until the route `path` has responded with a 429."""
    async with asyncio.timeout(30):
        while f'route="{path}",status="429"' not in await statuses(node):  # noqa: ASYNC110 - no event to wait for
            await asyncio.sleep(0.02)


async def run_throttled(call: Awaitable[T], node: Node, path: str, clock: ManualClock) -> T:
    """Require `call` to get a 429 from `path`, then refill the buckets and return the result of its retry."""
    task = asyncio.ensure_future(call)
    await wait_throttled(node, path)
    assert not task.done()
    clock.refill()
    return await task


async def test_default_limits_allow_a_burst(tmp_path: Path, clock: ManualClock) -> None:
    async with calls(tmp_path / "data", Limits(), clock) as (api, node):
        pages = await asyncio.gather(*(api.records("directory", 0) for _ in range(300)))
        assert {page.head.sequence for page in pages} == {1}
        assert 'status="429"' not in await statuses(node)


async def test_throttled_client_retries(tmp_path: Path, clock: ManualClock) -> None:
    async with calls(tmp_path / "data", Limits(rate_per_user=2), clock) as (api, node):
        requests = asyncio.gather(*(api.records("directory", 0) for _ in range(25)))
        assert len(await run_throttled(requests, node, "/v1/directory/records", clock)) == 25


async def test_appends_have_their_own_rate(tmp_path: Path, clock: ManualClock) -> None:
    limits = Limits(append_burst=4)
    async with (
        calls(tmp_path / "data", limits, clock) as (api, node),
        Place(str(api.url), tmp_path).enter("ada") as ada,
    ):
        for name in "abcd":
            await ada.create_room(name)
        await run_throttled(ada.create_room("e"), node, "/v1/rooms/{room}/records", clock)
        assert len(await ada.rooms()) == 5


async def test_sealed_keys_count_as_appends(tmp_path: Path, clock: ManualClock) -> None:
    keys = stand_in_keys([SigningKey.from_seed(number.to_bytes(32)).public for number in range(400)])
    async with calls(tmp_path / "data", Limits(append_burst=4), clock) as (api, node):

        async def append() -> None:
            with pytest.raises(MalformedRecordError):
                await api.append("room/" + "a" * 26, b"a.b.c", keys)

        await append()
        await run_throttled(append(), node, "/v1/rooms/{room}/records", clock)


async def test_blob_uploads_and_deletions_count_as_appends(tmp_path: Path, clock: ManualClock) -> None:
    limits, file = Limits(append_burst=1), tmp_path / "file"
    file.write_bytes(b"a")
    async with (
        calls(tmp_path / "data", limits, clock) as (api, node),
        Place(str(api.url), tmp_path).enter("ada") as ada,
    ):
        room = await ada.create_room("ops")
        blob = await run_throttled(room.put_blob(file, "a"), node, "/v1/rooms/{room}/blobs/{blob}/upload", clock)
        await run_throttled(room.delete_blob(blob), node, "/v1/rooms/{room}/blobs/{blob}", clock)


async def test_bootstrap_token_is_checked_before_the_body(tmp_path: Path, clock: ManualClock) -> None:
    async with calls(tmp_path / "data", Limits(body_seconds=1, linger_seconds=0.1), clock) as (_, node):
        reader, writer = await asyncio.open_connection("127.0.0.1", node.http_port)
        headers = [("Host", "h"), ("Authorization", "Bearer x"), ("Content-Length", "9")]
        writer.write(raw("POST", "/v1/bus", headers))
        assert (await answer_on(reader)).problem == "bootstrap-token-invalid"
        writer.close()


async def test_user_rates_are_independent(tmp_path: Path, clock: ManualClock) -> None:
    async with calls(tmp_path / "data", Limits(rate_per_user=2), clock) as (ada, node):
        async with Place(str(ada.url), tmp_path / "data").enter("ada") as client:
            await client.add_user("bob", identity("bob").card())
        bob = ControlApi(str(ada.url), identity("bob").signing, time.time)
        assert ada.bus is not None
        bob.bus = ada.bus
        await bob.open()
        try:
            flood = asyncio.gather(*(bob.records("directory", 0) for _ in range(25)))
            await wait_throttled(node, "/v1/directory/records")
            assert (await ada.records("directory", 0)).head.sequence == 2
            assert not flood.done()
            clock.refill()
            await flood
        finally:
            await bob.close()
