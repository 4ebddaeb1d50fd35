"""HTTP failover among nodes that are down, faulty or part of another bus."""

import asyncio
import json
import socket
import time
from contextlib import AsyncExitStack
from pathlib import Path

import aiohttp
import pytest
from aiohttp import web

from tests.integration.client.fake_control_plane import (
    SHORT_TIMEOUT,
    FakeControlPlane,
    Handler,
    respond_with,
    serve_control_plane,
    urls,
)
from tests.integration.client.tls import server_context
from tests.support.builders import identity
from tests.support.internals import context_of
from tests.support.pki import LocalCA
from tests.support.world import World
from unibus import Client, connect
from unibus._errors import (
    BootstrapTokenError,
    NoQuorumError,
    RestoreCooldownError,
    SignatureStaleError,
    StorageUnavailableError,
    UnreachableError,
    WrongBusError,
)
from unibus.client._http.api import ControlApi
from unibus.client._logs.changes import SignedChange
from unibus.client._state.trust_store import TrustStore
from unibus.client.setup.bootstrap import create_bus
from unibus.errors import ForbiddenError, NotFoundError, VerificationError
from unibus.model.api.schemas import HeadView
from unibus.model.records import DIRECTORY

BOB = identity("bob")
RECORDS = "/v1/directory/records"


def problem(status: int, code: str, **members: object) -> bytes:
    body = {"type": f"urn:unibus:problem:{code}", "detail": "as it is", "status": status} | members
    return web.json_response(body).body  # type: ignore[return-value]  # a text response has a bytes body


async def disconnect(request: web.Request) -> web.Response:
    assert request.transport is not None
    request.transport.abort()
    return web.Response()


def clear_requests(servers: list[FakeControlPlane]) -> None:
    for server in servers:
        server.requests.clear()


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
async def test_client_fails_over_and_stays(
    servers: list[FakeControlPlane], client: Client, status: int, code: str
) -> None:
    servers[0].handlers[RECORDS] = respond_with(status, problem(status, code))
    clear_requests(servers)
    for _ in range(3):
        await client.users()
    assert servers[0].requests == [f"GET {RECORDS}"]
    assert servers[1].requests == ["GET /v1/bus", *[f"GET {RECORDS}"] * 3]
    assert servers[2].requests == []


async def test_emptied_cluster_is_an_outage(servers: list[FakeControlPlane], world: World) -> None:
    """A cluster is empty for a while during a restore."""

    async def reject(_request: web.Request) -> web.Response:
        return web.Response(status=403, body=b'{"type":"urn:unibus:problem:wrong-bus"}')

    async with connect(urls(*servers), identity("bob"), bus=world.bus, timeout=1) as client:
        async with aiohttp.request("GET", f"{servers[0].url}/v1/bus") as response:
            view = await response.json() | {"bus": None}

        async def describe(_request: web.Request) -> web.Response:
            return web.json_response(view)

        for server in servers:
            server.handlers |= {RECORDS: reject, "/v1/bus": describe}
        with pytest.raises(UnreachableError, match="being restored"):
            await client.users()


async def test_final_error_does_not_fail_over(servers: list[FakeControlPlane], client: Client) -> None:
    servers[0].handlers[RECORDS] = respond_with(403, problem(403, "forbidden"))
    clear_requests(servers)
    with pytest.raises(ForbiddenError):
        await client.users()
    assert (len(servers[0].requests), servers[1].requests, servers[2].requests) == (1, [], [])


@pytest.mark.parametrize("body", [b"", b"<html>", b'{"records":[]}'])
async def test_malformed_response_does_not_fail_over(
    servers: list[FakeControlPlane], client: Client, body: bytes
) -> None:
    servers[0].handlers[RECORDS] = respond_with(200, body)
    with pytest.raises(VerificationError):
        await client.users()


async def test_all_nodes_are_retried_until_timeout(servers: list[FakeControlPlane], client: Client) -> None:
    for server in servers:
        server.handlers[RECORDS] = respond_with(503, problem(503, "storage-unavailable"))
    clear_requests(servers)
    started_at = time.monotonic()
    with pytest.raises(StorageUnavailableError):
        await client.users()
    assert time.monotonic() - started_at > 0.3 * SHORT_TIMEOUT
    request_counts = [server.requests.count(f"GET {RECORDS}") for server in servers]
    assert min(request_counts) >= 2
    assert max(request_counts) < 15  # it backs off between rounds


async def test_server_error_outranks_connection_errors(servers: list[FakeControlPlane], client: Client) -> None:
    servers[0].handlers[RECORDS] = respond_with(503, problem(503, "no-quorum"))
    for server in servers[1:]:
        server.handlers[RECORDS] = server.handlers["/v1/bus"] = disconnect
    with pytest.raises(NoQuorumError):
        await client.users()


async def test_retry_after_beyond_timeout_fails_immediately(servers: list[FakeControlPlane], client: Client) -> None:
    for server in servers:
        server.handlers[RECORDS] = respond_with(503, problem(503, "restore-cooldown", retry_after=SHORT_TIMEOUT + 1))
    clear_requests(servers)
    with pytest.raises(RestoreCooldownError):
        await client.users()
    assert [server.requests.count(f"GET {RECORDS}") for server in servers] == [1, 1, 1]


async def test_fault_on_all_nodes_fails_after_one_round(servers: list[FakeControlPlane], client: Client) -> None:
    for server in servers:
        server.handlers[RECORDS] = respond_with(401, problem(401, "signature-stale"))
    clear_requests(servers)
    with pytest.raises(SignatureStaleError):
        await client.users()
    assert [server.requests.count(f"GET {RECORDS}") for server in servers] == [1, 1, 1]


async def test_each_attempt_has_new_signature(servers: list[FakeControlPlane], client: Client) -> None:
    signatures: list[tuple[str, str]] = []

    async def handler(request: web.Request) -> web.Response:
        signatures.append((request.headers["Signature-Input"], request.headers["Signature"]))
        return web.Response(status=503)

    for server in servers:
        server.handlers[RECORDS] = handler
    with pytest.raises(UnreachableError):
        await client.users()
    assert len(signatures) > 3
    assert (
        len({inputs for inputs, _ in signatures}) == len({signature for _, signature in signatures}) == len(signatures)
    )


@pytest.mark.parametrize("body", [problem(429, "rate-limited", retry_after=0.3), b""])
async def test_rate_limit_waits_on_same_node(servers: list[FakeControlPlane], client: Client, body: bytes) -> None:
    times: list[float] = []

    async def handler(request: web.Request) -> web.Response:
        times.append(time.monotonic())
        if len(times) > 1:
            return servers[0].records(DIRECTORY, request)
        return web.Response(status=429, body=body, headers={"Retry-After": "0"})

    servers[0].handlers[RECORDS] = handler
    clear_requests(servers)
    await client.users()
    assert len(times) == 2
    assert times[1] - times[0] >= (0.3 if body else 0.04)
    assert servers[1].requests == servers[2].requests == []


async def test_draining_node_is_demoted(servers: list[FakeControlPlane], client: Client) -> None:
    async def handler(request: web.Request) -> web.Response:
        response = servers[0].records(DIRECTORY, request)
        response.force_close()
        return response

    servers[0].handlers[RECORDS] = handler
    clear_requests(servers)
    await client.users()
    await client.users()
    assert len(servers[0].requests) == 1
    assert len(servers[1].requests) == 2


async def test_node_of_other_bus_gets_no_signed_request(servers: list[FakeControlPlane], client: Client) -> None:
    other = World(seed="elsewhere")
    other.add_users("bob")
    servers[0].handlers[RECORDS] = respond_with(503)
    servers[1].world = other
    clear_requests(servers)
    await client.users()
    assert servers[1].requests == ["GET /v1/bus"]
    assert servers[2].requests == ["GET /v1/bus", f"GET {RECORDS}"]
    servers[2].handlers[RECORDS] = respond_with(403, problem(403, "wrong-bus"))
    servers[0].handlers[RECORDS] = respond_with(403, problem(403, "wrong-bus"))
    with pytest.raises(WrongBusError):
        await client.users()


async def test_pinned_bus_skips_foreign_first_node(servers: list[FakeControlPlane], state: Path, world: World) -> None:
    async with connect(servers[1].url, BOB, state=state):
        pass
    other = World(seed="elsewhere")
    other.add_users("bob")
    servers[0].world = other
    for state_path, bus_id in ((state, None), (None, world.bus)):
        async with connect(urls(*servers), BOB, timeout=SHORT_TIMEOUT, state=state_path, bus=bus_id) as client:
            assert (client.id, len(await client.users())) == (world.bus, 3)
    for server in servers:
        server.world = other
    with pytest.raises(WrongBusError):
        async with connect(urls(*servers), BOB, timeout=SHORT_TIMEOUT, state=state):
            pytest.fail("connected to another bus")
    assert TrustStore(state).bus == world.bus


@pytest.mark.parametrize(
    "handler", [respond_with(404, b"<html>not here</html>"), respond_with(200, b"hello"), respond_with(302)]
)
async def test_invalid_advertised_node_is_skipped(servers: list[FakeControlPlane], handler: Handler) -> None:
    async with connect(servers[0].url, BOB, timeout=SHORT_TIMEOUT) as client:
        servers[1].handlers = dict.fromkeys(("/v1/bus", RECORDS), handler)
        context_of(client).api.nodes.update([servers[1].url, servers[2].url])
        servers[0].handlers[RECORDS] = respond_with(503)
        assert len(await client.users()) == 3
        assert servers[1].requests == ["GET /v1/bus"]


async def test_untrusted_certificate_is_skipped(world: World, tmp_path: Path) -> None:
    good, bad = LocalCA(tmp_path / "good"), LocalCA(tmp_path / "bad")
    async with (
        serve_control_plane(world, server_context(bad)) as impostor,
        serve_control_plane(world, server_context(good)) as honest,
    ):
        async with connect(urls(impostor, honest), BOB, timeout=SHORT_TIMEOUT, ca=good.ca) as client:
            assert len(await client.users()) == 3
        assert impostor.requests == []


async def test_bootstrap_token_goes_only_to_first_node(servers: list[FakeControlPlane], state: Path) -> None:
    servers[0].handlers["/v1/bus"] = respond_with(403, problem(403, "bootstrap-token-invalid"))
    with pytest.raises(BootstrapTokenError):
        await create_bus(urls(*servers), identity("eve"), "a token", "eve", state=state, timeout=SHORT_TIMEOUT)
    assert "POST /v1/bus" in servers[0].requests
    assert not any("POST /v1/bus" in server.requests for server in servers[1:])


async def test_audit_log_is_pinned_to_one_node(servers: list[FakeControlPlane], client: Client) -> None:
    page = b'{"node":"here","entries":[]}'
    servers[0].handlers["/v1/audit"] = respond_with(200, page)
    servers[1].handlers["/v1/audit"] = respond_with(200, page)
    await context_of(client).api.get_audit_log(0, 0)
    servers[0].handlers["/v1/audit"] = respond_with(503)
    with pytest.raises(UnreachableError):
        await context_of(client).api.get_audit_log(0, 0)
    assert "GET /v1/audit" not in servers[1].requests + servers[2].requests


@pytest.mark.parametrize("log_advances", [True, False], ids=["log-advanced", "log-unchanged"])
async def test_append_is_not_duplicated_after_lost_response(
    servers: list[FakeControlPlane], world: World, *, log_advances: bool
) -> None:
    """The first node stores the record and disconnects. The retry goes to the second node."""
    records: list[bytes] = []

    async def store_and_disconnect(request: web.Request) -> web.StreamResponse:
        if request.method == "GET":
            return servers[0].records(DIRECTORY, request)
        records.append((await request.json())["record"].encode())
        world.append(SignedChange(DIRECTORY, records[-1], {}))
        if log_advances:
            world.add_users("rob")
        for server in servers:
            server.world = world
        assert request.transport is not None
        request.transport.abort()
        return web.Response()

    async def handle_duplicate(request: web.Request) -> web.StreamResponse:
        if request.method == "GET":
            return servers[1].records(DIRECTORY, request)
        records.append((await request.json())["record"].encode())
        head = HeadView(sequence=world.directory.head.sequence, hash=world.directory.head.hash)
        if log_advances:
            return web.Response(status=409, body=problem(409, "head-conflict"))
        return web.json_response(text=head.model_dump_json(), status=201)

    servers[0].handlers[RECORDS], servers[1].handlers[RECORDS] = store_and_disconnect, handle_duplicate
    async with connect(urls(*servers), identity("ada"), timeout=5.0) as client:
        await client.admin.add_user("zoe", identity("zoe").card())
        assert [user.handle for user in await client.users()].count("zoe") == 1
    assert len(records) == 2
    assert len(set(records)) == 1


async def test_delete_succeeds_after_lost_response(
    servers: list[FakeControlPlane], client: Client, room_id: str
) -> None:
    path = f"/v1/rooms/{room_id}/blobs/{'A' * 43}"

    async def abort(request: web.Request) -> web.StreamResponse:
        assert request.transport is not None
        request.transport.abort()
        return web.Response()

    not_found = respond_with(404, problem(404, "not-found"))
    for server in servers:
        server.handlers[path] = not_found
    room = await client.room("plans")
    with pytest.raises(NotFoundError):
        await room.delete_blob("A" * 43)
    servers[0].handlers[path] = abort
    await room.delete_blob("A" * 43)
    assert f"DELETE {path}" in servers[1].requests


async def test_unresponsive_node_is_skipped(servers: list[FakeControlPlane]) -> None:
    async with AsyncExitStack() as stack:
        silent_socket = stack.enter_context(socket.socket())
        silent_socket.bind(("127.0.0.1", 0))
        silent_socket.listen()
        url = f"http://127.0.0.1:{silent_socket.getsockname()[1]}"
        async with asyncio.timeout(20), connect(f"{url},{servers[0].url}", BOB) as client:
            assert len(await client.users()) == 3


async def test_closed_api_sends_nothing(servers: list[FakeControlPlane]) -> None:
    api = ControlApi(urls(*servers), BOB.signing, time.time, 5.0)
    with pytest.raises(UnreachableError, match="closed"):
        await api.get_bus()
    assert [server.requests for server in servers] == [[], [], []]


async def test_client_fails_over_to_advertised_node(servers: list[FakeControlPlane]) -> None:
    def advertise(*others: str) -> Handler:
        genuine = servers[0].bus().body
        assert isinstance(genuine, bytes)
        return respond_with(200, json.dumps(json.loads(genuine) | {"nodes": others}).encode())

    servers[0].handlers["/v1/bus"] = advertise(servers[1].url, "http://elsewhere.example/?q=1", "https://127.0.0.1:1")
    async with connect(servers[0].url, BOB, timeout=SHORT_TIMEOUT) as client:
        assert len(context_of(client).api.nodes) == 2
        servers[0].handlers[RECORDS] = respond_with(503)
        assert len(await client.users()) == 3
        assert servers[1].requests == ["GET /v1/bus", f"GET {RECORDS}"]
        configured = context_of(client).api.nodes.configured  # invites contain only these
        assert [str(node).rstrip("/") for node in configured] == [servers[0].url]
