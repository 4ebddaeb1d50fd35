"""Limits at work on real connections: how many, how fast, how long; each refusal says so, and passes."""

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path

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
    RateLimitedError,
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

GET = raw("GET", "/", [("Host", "h")])


async def hello(request: web.Request) -> web.StreamResponse:
    """Says hello, or refuses as a stranger would be, or takes its time."""
    match request.query.get("how"):
        case "stranger":
            raise SignatureInvalidError
        case "copy":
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
    """A server with the daemon's limits, to which loopback is an address like any other unless `exempt`."""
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
    ("how", "passed"), [("", 100), ("missing", 100), ("late", 100), ("stranger", 10), ("copy", 10)]
)
async def test_who_proves_nothing_is_counted_ten_times(how: str, passed: int) -> None:
    async with limited(Limits(rate_per_address=10), [0.0]) as server:
        answers = [(await ask(server, how)).status for _ in range(110)]
    assert answers.index(429) == passed
    assert set(answers[passed:]) == {429}


async def test_what_costs_a_node_much_is_counted_ten_times() -> None:
    """One address could have the node's only thread do little else, at no more requests than it may send."""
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
        assert [(await ask(server, "stranger")).status for _ in range(50)] == [401] * 50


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
            writer.write(GET[:-1])  # all of them are about to ask something
        reader, writer = await asyncio.open_connection("127.0.0.1", server.port)
        writer.write(GET)
        refused = await answer_on(reader)
        assert (refused.status, refused.problem) == (503, "too-many-connections")
        assert await reader.read() == b""
        assert not server.log  # anybody could have any number of lines written
        writer.close()
        # Those that were there first go on, and one that leaves makes room.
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
            assert await reader.read() == b""  # the longest rested have ended
            writer.close()
        for reader, writer in held[5:]:
            writer.write(GET)
            assert (await answer_on(reader)).status == 200
            writer.close()


async def test_one_address_with_as_many_connections_as_it_likes_keeps_no_other_out() -> None:
    """Those that were one too many once counted, and so did those that never said anything: for a minute."""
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
    """Also if it asks more meanwhile. Only closed, it would have stayed until it had taken all."""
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
        async with asyncio.timeout(5):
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


@asynccontextmanager
async def calls(data_dir: Path, limits: Limits) -> AsyncIterator[tuple[ControlApi, Node]]:
    """Ada's calls to a node of her own."""
    async with open_node(replace(options(data_dir), limits=limits)) as node:
        place = Place(f"http://127.0.0.1:{node.http_port}", data_dir)
        await place.found()
        api = ControlApi(place.url, identity("ada").signing, time.time)
        bus = node.state.books.directory.bus
        assert bus is not None
        api.bus = bus
        await api.open()
        try:
            yield api, node
        finally:
            await api.close()
    await no_nats_server(data_dir)


async def statuses(node: Node) -> str:
    """What the node counted, as Prometheus sees it."""
    reader, writer = await asyncio.open_connection("127.0.0.1", node.http_port)
    writer.write(raw("GET", "/metrics", [("Host", "h"), ("Connection", "close")]))
    text = (await reader.read()).decode()
    writer.close()
    return text


async def test_a_client_that_asks_three_hundred_times_at_once_is_not_slowed(tmp_path: Path) -> None:
    async with calls(tmp_path / "data", Limits()) as (api, node):
        pages = await asyncio.gather(*(api.records("directory", 0) for _ in range(300)))
        assert {page.head.sequence for page in pages} == {1}
        assert 'status="429"' not in await statuses(node)


async def test_a_client_that_asks_too_fast_waits_as_told_and_gets_all(tmp_path: Path) -> None:
    async with calls(tmp_path / "data", Limits(rate_per_user=10)) as (api, node):
        pages = await asyncio.gather(*(api.records("directory", 0) for _ in range(120)))
        assert len(pages) == 120
        assert 'status="429"' in await statuses(node)


async def test_records_have_a_rate_of_their_own(tmp_path: Path) -> None:
    limits = Limits(appends_per_user=2, append_burst=4)
    async with calls(tmp_path / "data", limits) as (api, node), Place(str(api.url), tmp_path).enter("ada") as bus:
        for name in "abcdef":
            await bus.create_room(name)
        assert 'route="/v1/rooms/{room}/records",status="429"' in await statuses(node)
        assert len(await bus.rooms()) == 6  # the client waited as it was told


async def test_sealed_keys_weigh_as_much_as_records(tmp_path: Path) -> None:
    limits = Limits(appends_per_user=1, append_burst=4)
    users = [SigningKey.from_seed(number.to_bytes(32)).public for number in range(400)]
    async with calls(tmp_path / "data", limits) as (ada, _):
        hasty = ControlApi(str(ada.url), identity("ada").signing, time.time, 2.0)
        hasty.bus = str(ada.bus)
        await hasty.open()
        try:
            for expected in (MalformedRecordError, RateLimitedError):
                with pytest.raises(expected):
                    await hasty.append("room/" + "a" * 26, b"a.b.c", stand_in_keys(users))
        finally:
            await hasty.close()


async def test_blobs_stored_and_deleted_count_as_records(tmp_path: Path) -> None:
    limits, file = Limits(appends_per_user=1, append_burst=1), tmp_path / "file"
    file.write_bytes(b"a")
    async with calls(tmp_path / "data", limits) as (api, node), Place(str(api.url), tmp_path).enter("ada") as bus:
        room = await bus.create_room("ops")
        for _ in range(3):
            await room.delete_blob(await room.put_blob(file, "a"))
        counted = await statuses(node)
        assert 'route="/v1/rooms/{room}/blobs/{blob}/upload",status="429"' in counted
        assert 'route="/v1/rooms/{room}/blobs/{blob}",status="429"' in counted


async def test_who_may_not_found_a_bus_is_told_before_it_sends_one(tmp_path: Path) -> None:
    async with calls(tmp_path / "data", Limits(body_seconds=1, linger_seconds=0.1)) as (_, node):
        reader, writer = await asyncio.open_connection("127.0.0.1", node.http_port)
        headers = [("Host", "h"), ("Authorization", "Bearer x"), ("Content-Length", "9")]
        writer.write(raw("POST", "/v1/bus", headers))
        assert (await answer_on(reader)).problem == "bootstrap-token-invalid"
        writer.close()


async def test_the_rate_of_one_user_is_nobody_elses(tmp_path: Path) -> None:
    async with calls(tmp_path / "data", Limits(rate_per_user=1)) as (ada, _):
        place = Place(str(ada.url), tmp_path / "data")
        async with place.enter("ada") as bus:
            await bus.add_user("bob", identity("bob").card())
        bob = ControlApi(str(ada.url), identity("bob").signing, time.time, 1.0)
        assert ada.bus is not None
        bob.bus = ada.bus
        await bob.open()
        outcomes = await asyncio.gather(*(bob.records("directory", 0) for _ in range(20)), return_exceptions=True)
        await bob.close()
        assert {type(outcome) for outcome in outcomes if isinstance(outcome, BaseException)} == {RateLimitedError}
        assert (await ada.records("directory", 0)).head.sequence == 2
