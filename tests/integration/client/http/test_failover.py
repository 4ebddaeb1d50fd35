"""HTTP failover among nodes that are down, faulty or part of another bus."""

import asyncio
import json
import socket
import time
from contextlib import AsyncExitStack
from pathlib import Path

import pytest
from aiohttp import web

from tests.integration.client.hostile import DEADLINE, Answer, Server, always, serving, urls
from tests.integration.client.tls import server_context
from tests.integration.client.world import World
from tests.support.builders import identity
from tests.support.internals import context_of
from tests.support.pki import Authority
from unibus import Client, connect
from unibus.client._http.api import ControlApi
from unibus.client._logs.changes import Change
from unibus.client._state.trust_store import TrustStore
from unibus.client.identities.bootstrap import create_bus
from unibus.errors import (
    BootstrapTokenError,
    ForbiddenError,
    NoQuorumError,
    NotFoundError,
    RestoreCooldownError,
    SignatureStaleError,
    StorageUnavailableError,
    UnreachableError,
    VerificationError,
    WrongBusError,
)
from unibus.model.records import DIRECTORY
from unibus.model.wire import HeadView

BOB = identity("bob")
RECORDS = "/v1/directory/records"


def problem(status: int, code: str, **members: object) -> bytes:
    found = {"type": f"urn:unibus:problem:{code}", "detail": "as it is", "status": status} | members
    return web.json_response(found).body  # type: ignore[return-value]  # a text response has a bytes body


async def cut(request: web.Request) -> web.Response:
    assert request.transport is not None
    request.transport.abort()
    return web.Response()


def forget(servers: list[Server]) -> None:
    for server in servers:
        server.seen.clear()


@pytest.mark.parametrize(
    ("status", "code"),
    [
        (503, "storage-unavailable"),
        (503, "broker-unavailable"),
        (503, "too-many-connections"),
        (503, "draining-as-a-newer-version-says-it"),
        (504, "server-timeout"),
        (500, "internal"),
        (401, "signature-stale"),
        (401, "nonce-replayed"),
        (403, "wrong-bus"),
    ],
)
async def test_what_one_node_cannot_another_does_and_is_asked_from_then_on(
    servers: list[Server], bus: Client, status: int, code: str
) -> None:
    servers[0].answers[RECORDS] = always(status, problem(status, code))
    forget(servers)
    for _ in range(3):
        await bus.users()
    assert servers[0].seen == [f"GET {RECORDS}"]
    assert servers[1].seen == ["GET /v1/bus", *[f"GET {RECORDS}"] * 3]
    assert servers[2].seen == []


async def test_a_refusal_is_the_answer_and_no_other_node_is_asked(servers: list[Server], bus: Client) -> None:
    servers[0].answers[RECORDS] = always(403, problem(403, "forbidden"))
    forget(servers)
    with pytest.raises(ForbiddenError):
        await bus.users()
    assert (len(servers[0].seen), servers[1].seen, servers[2].seen) == (1, [], [])


@pytest.mark.parametrize("body", [b"", b"<html>", b'{"records":[]}'])
async def test_what_is_no_answer_is_named_and_no_other_node_covers_it_up(
    servers: list[Server], bus: Client, body: bytes
) -> None:
    servers[0].answers[RECORDS] = always(200, body)
    with pytest.raises(VerificationError):
        await bus.users()


async def test_nodes_that_all_cannot_are_asked_until_the_deadline_and_named(servers: list[Server], bus: Client) -> None:
    for server in servers:
        server.answers[RECORDS] = always(503, problem(503, "storage-unavailable"))
    forget(servers)
    began = time.monotonic()
    with pytest.raises(StorageUnavailableError):
        await bus.users()
    assert time.monotonic() - began > 0.3 * DEADLINE
    asked = [server.seen.count(f"GET {RECORDS}") for server in servers]
    assert min(asked) >= 2
    assert max(asked) < 15  # it backs off between rounds


async def test_what_a_node_says_is_told_and_not_that_the_others_are_away(servers: list[Server], bus: Client) -> None:
    servers[0].answers[RECORDS] = always(503, problem(503, "no-quorum"))
    for server in servers[1:]:
        server.answers[RECORDS] = server.answers["/v1/bus"] = cut
    with pytest.raises(NoQuorumError):
        await bus.users()


async def test_what_all_nodes_wait_for_is_told_at_once_if_the_deadline_comes_first(
    servers: list[Server], bus: Client
) -> None:
    for server in servers:
        server.answers[RECORDS] = always(503, problem(503, "restore-cooldown", retry_after=DEADLINE + 1))
    forget(servers)
    with pytest.raises(RestoreCooldownError):
        await bus.users()
    assert [server.seen.count(f"GET {RECORDS}") for server in servers] == [1, 1, 1]


async def test_a_fault_that_every_node_has_is_told_after_one_round(servers: list[Server], bus: Client) -> None:
    for server in servers:
        server.answers[RECORDS] = always(401, problem(401, "signature-stale"))
    forget(servers)
    with pytest.raises(SignatureStaleError):
        await bus.users()
    assert [server.seen.count(f"GET {RECORDS}") for server in servers] == [1, 1, 1]


async def test_every_try_is_signed_anew_and_for_its_node(servers: list[Server], bus: Client) -> None:
    signed: list[tuple[str, str]] = []

    async def answer(request: web.Request) -> web.Response:
        signed.append((request.headers["Signature-Input"], request.headers["Signature"]))
        return web.Response(status=503)

    for server in servers:
        server.answers[RECORDS] = answer
    with pytest.raises(UnreachableError):
        await bus.users()
    assert len(signed) > 3
    assert len({inputs for inputs, _ in signed}) == len({signature for _, signature in signed}) == len(signed)


@pytest.mark.parametrize("body", [problem(429, "rate-limited", retry_after=0.3), b""])
async def test_a_limit_is_waited_for_and_not_got_round(servers: list[Server], bus: Client, body: bytes) -> None:
    times: list[float] = []

    async def answer(request: web.Request) -> web.Response:
        times.append(time.monotonic())
        if len(times) > 1:
            return servers[0].records(DIRECTORY, request)
        return web.Response(status=429, body=body, headers={"Retry-After": "0"})

    servers[0].answers[RECORDS] = answer
    forget(servers)
    await bus.users()
    assert len(times) == 2
    assert times[1] - times[0] >= (0.3 if body else 0.04)
    assert servers[1].seen == servers[2].seen == []


async def test_a_node_that_says_it_closes_is_left_before_it_does(servers: list[Server], bus: Client) -> None:
    async def answer(request: web.Request) -> web.Response:
        response = servers[0].records(DIRECTORY, request)
        response.force_close()
        return response

    servers[0].answers[RECORDS] = answer
    forget(servers)
    await bus.users()
    await bus.users()
    assert len(servers[0].seen) == 1
    assert len(servers[1].seen) == 2


async def test_a_node_of_another_bus_gets_nothing_signed_and_is_passed_over(servers: list[Server], bus: Client) -> None:
    other = World(seed="elsewhere")
    other.admit("bob")
    servers[0].answers[RECORDS] = always(503)
    servers[1].world = other
    forget(servers)
    await bus.users()
    assert servers[1].seen == ["GET /v1/bus"]
    assert servers[2].seen == ["GET /v1/bus", f"GET {RECORDS}"]
    servers[2].answers[RECORDS] = always(403, problem(403, "wrong-bus"))
    servers[0].answers[RECORDS] = always(403, problem(403, "wrong-bus"))
    with pytest.raises(WrongBusError):
        await bus.users()


async def test_who_remembers_the_bus_does_not_mind_a_stranger_first_in_the_list(
    servers: list[Server], state: Path, world: World
) -> None:
    async with connect(servers[1].url, BOB, state=state):
        pass
    other = World(seed="elsewhere")
    other.admit("bob")
    servers[0].world = other
    for memory, known in ((state, None), (None, world.bus)):
        async with connect(urls(*servers), BOB, timeout=DEADLINE, state=memory, bus=known) as bus:
            assert (bus.id, len(await bus.users())) == (world.bus, 3)
    for server in servers:
        server.world = other
    with pytest.raises(WrongBusError):
        async with connect(urls(*servers), BOB, timeout=DEADLINE, state=state):
            pytest.fail("connected to another bus")
    assert TrustStore(state).bus == world.bus


@pytest.mark.parametrize("answer", [always(404, b"<html>not here</html>"), always(200, b"hello"), always(302)])
async def test_a_learnt_address_that_is_no_node_changes_nothing(servers: list[Server], answer: Answer) -> None:
    async with connect(servers[0].url, BOB, timeout=DEADLINE) as bus:
        servers[1].answers = dict.fromkeys(("/v1/bus", RECORDS), answer)
        context_of(bus).api.nodes.learn([servers[1].url, servers[2].url])
        servers[0].answers[RECORDS] = always(503)
        assert len(await bus.users()) == 3
        assert servers[1].seen == ["GET /v1/bus"]


async def test_a_node_with_a_certificate_of_nobodys_is_passed_over(world: World, tmp_path: Path) -> None:
    good, bad = Authority(tmp_path / "good"), Authority(tmp_path / "bad")
    async with serving(world, server_context(bad)) as impostor, serving(world, server_context(good)) as honest:
        async with connect(urls(impostor, honest), BOB, timeout=DEADLINE, ca=good.ca) as bus:
            assert len(await bus.users()) == 3
        assert impostor.seen == []


async def test_the_token_that_founds_a_bus_goes_to_the_first_node_only(servers: list[Server], state: Path) -> None:
    servers[0].answers["/v1/bus"] = always(403, problem(403, "bootstrap-token-invalid"))
    with pytest.raises(BootstrapTokenError):
        await create_bus(urls(*servers), identity("eve"), "a token", "eve", state=state, timeout=DEADLINE)
    assert "POST /v1/bus" in servers[0].seen
    assert not any("POST /v1/bus" in server.seen for server in servers[1:])


async def test_the_audit_trail_is_one_nodes_and_stays_so(servers: list[Server], bus: Client) -> None:
    page = b'{"node":"here","entries":[]}'
    servers[0].answers["/v1/audit"] = always(200, page)
    servers[1].answers["/v1/audit"] = always(200, page)
    await context_of(bus).api.audit(0, 0)
    servers[0].answers["/v1/audit"] = always(503)
    with pytest.raises(UnreachableError):
        await context_of(bus).api.audit(0, 0)
    assert "GET /v1/audit" not in servers[1].seen + servers[2].seen


@pytest.mark.parametrize("more", [True, False], ids=["log-advanced", "log-unchanged"])
async def test_a_change_that_is_in_already_is_not_made_again(
    servers: list[Server], world: World, *, more: bool
) -> None:
    """The first node stores the record and disconnects. The retry goes to the second node."""
    posted: list[bytes] = []

    async def stores_and_hangs_up(request: web.Request) -> web.StreamResponse:
        if request.method == "GET":
            return servers[0].records(DIRECTORY, request)
        posted.append((await request.json())["record"].encode())
        world.take(Change(DIRECTORY, posted[-1], {}))
        if more:
            world.rename("bob", "rob")
        for server in servers:
            server.world = world
        assert request.transport is not None
        request.transport.abort()
        return web.Response()

    async def has_it(request: web.Request) -> web.StreamResponse:
        if request.method == "GET":
            return servers[1].records(DIRECTORY, request)
        posted.append((await request.json())["record"].encode())
        head = HeadView(sequence=world.directory.head.sequence, hash=world.directory.head.hash)
        if more:
            return web.Response(status=409, body=problem(409, "head-conflict"))
        return web.json_response(text=head.model_dump_json(), status=201)

    servers[0].answers[RECORDS], servers[1].answers[RECORDS] = stores_and_hangs_up, has_it
    async with connect(urls(*servers), identity("ada"), timeout=5.0) as bus:
        await bus.add_user("zoe", identity("zoe").card())
        assert [user.handle for user in await bus.users()].count("zoe") == 1
    assert len(posted) == 2
    assert len(set(posted)) == 1


async def test_what_is_gone_after_a_lost_answer_was_deleted(servers: list[Server], bus: Client, plans: str) -> None:
    path = f"/v1/rooms/{plans}/blobs/{'A' * 43}"

    async def hangs_up(request: web.Request) -> web.StreamResponse:
        assert request.transport is not None
        request.transport.abort()
        return web.Response()

    gone = always(404, problem(404, "not-found"))
    for server in servers:
        server.answers[path] = gone
    room = await bus.room("plans")
    with pytest.raises(NotFoundError):
        await room.delete_blob("A" * 43)
    servers[0].answers[path] = hangs_up
    await room.delete_blob("A" * 43)
    assert f"DELETE {path}" in servers[1].seen


async def test_nodes_that_take_connections_and_say_nothing_are_left_in_time(servers: list[Server]) -> None:
    async with AsyncExitStack() as stack:
        mute = stack.enter_context(socket.socket())
        mute.bind(("127.0.0.1", 0))
        mute.listen()
        url = f"http://127.0.0.1:{mute.getsockname()[1]}"
        async with asyncio.timeout(20), connect(f"{url},{servers[0].url}", BOB) as bus:
            assert len(await bus.users()) == 3


async def test_after_the_end_nothing_is_asked_of_any_node(servers: list[Server]) -> None:
    api = ControlApi(urls(*servers), BOB.signing, time.time, 5.0)
    with pytest.raises(UnreachableError, match="closed"):
        await api.bus_view()
    assert [server.seen for server in servers] == [[], [], []]


async def test_who_was_given_one_address_learns_the_others_and_outlives_it(servers: list[Server]) -> None:
    def naming(*others: str) -> Answer:
        genuine = servers[0].bus().body
        assert isinstance(genuine, bytes)
        return always(200, json.dumps(json.loads(genuine) | {"nodes": others}).encode())

    servers[0].answers["/v1/bus"] = naming(servers[1].url, "http://elsewhere.example/path", "https://127.0.0.1:1")
    async with connect(servers[0].url, BOB, timeout=DEADLINE) as bus:
        assert len(context_of(bus).api.nodes) == 2
        servers[0].answers[RECORDS] = always(503)
        assert len(await bus.users()) == 3
        assert servers[1].seen == ["GET /v1/bus", f"GET {RECORDS}"]
        configured = context_of(bus).api.nodes.given  # invites contain only these
        assert [str(node).rstrip("/") for node in configured] == [servers[0].url]
