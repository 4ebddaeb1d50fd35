"""Signed requests over real connections: a valid one works once, and a rejected one claims no nonce."""

import asyncio
import secrets
from base64 import b64encode
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from typing import Any

import aiohttp
import pytest
from aiohttp import web
from yarl import URL

from tests.integration.server.http.attacks import (
    ALICE,
    ATTACKS,
    BOB,
    BUS,
    INPUT,
    LIMIT,
    NONCE,
    NOW,
    OUTSIDER,
    POST,
    Attack,
    HeaderEdit,
    Headers,
    add_header,
    build_request,
    remove_headers,
    replace_in_header,
    set_header,
    unchanged,
)
from tests.integration.server.http.raw_server import RawResponse, RunningServer, raw_request, read_response, serve
from unibus._errors import NoQuorumError
from unibus.crypto import httpsig
from unibus.errors import UnibusError
from unibus.server.http.auth import Authenticator
from unibus.server.http.limits import HttpLimits
from unibus.server.http.nonces import HEADER, ServerNonces
from unibus.server.http.rate_limit import RequestRateLimiter


@dataclass
class FakeClaims:
    """In-memory claims. `catch_up` raises `error` if it is set."""

    names: dict[str, int] = field(default_factory=dict)
    error: UnibusError | None = None

    async def claim(self, name: str, expires_at: int) -> bool:
        if name in self.names:
            return False
        self.names[name] = expires_at
        return True

    async def catch_up(self) -> None:
        if self.error is not None:
            raise self.error


@dataclass
class FixedBus:
    id: str | None = BUS
    restore_cutoff: int = 0
    migration_cutoff: int = 0

    def bus_id(self) -> str | None:
        return self.id


class RecordingLimiter(RequestRateLimiter):
    def __init__(self) -> None:
        super().__init__(HttpLimits(), lambda: 0.0)
        self.charged: list[str] = []
        self.called = asyncio.Event()

    def charge_device(self, device: str) -> None:
        self.charged.append(device)
        self.called.set()

    def refund_device(self, device: str) -> None:
        self.charged.remove(device)


def create_nonces(max_claims: int = 1000) -> ServerNonces:
    return ServerNonces(secrets.token_bytes, lambda: 0.0, max_claims=max_claims)


@dataclass(frozen=True)
class AuthHarness:
    server: RunningServer
    bus: FixedBus
    claims: FakeClaims
    nonces: ServerNonces
    charged: list[str]
    """The signer of each request that counted against a rate limit."""
    times: dict[str, float]
    """The node's clock (`now`)."""

    def with_server_nonce(self, number: int = 0) -> dict[str, Any]:
        """Return signing options with the current server nonce and a request nonce derived from `number`."""
        return {"nonce": f"{number:022}", "server_nonce": self.nonces.current()}

    async def outcome(self, sign: dict[str, Any]) -> tuple[int, str | None]:
        """The status and the problem's code of a request."""
        response = await self.send_request(sign, {}, unchanged)
        assert response is not None
        return response.status, response.problem

    async def send_request(self, sign: dict[str, Any], send: dict[str, Any], edit: HeaderEdit) -> RawResponse | None:
        return await self.server.send(build_request(self.server.host, sign, send, edit))


@pytest.fixture
async def harness() -> AsyncIterator[AuthHarness]:
    bus, claims, nonces, limiter = FixedBus(), FakeClaims(), create_nonces(max_claims=4), RecordingLimiter()
    times: dict[str, float] = {"now": NOW}
    authenticator = Authenticator(
        bus,
        claims,
        nonces,
        limiter,
        HttpLimits(body_timeout=1),
        user_of=lambda key: key.nkey if key.nkey in (ALICE.public, BOB.public) else None,
        clock=lambda: times["now"],
    )

    async def handler(request: web.Request) -> web.StreamResponse:
        caller = await authenticator.authenticate(request, LIMIT)
        return web.json_response({"user": caller.user, "body": caller.body.decode()})

    async with serve([web.route("*", "/{tail:.*}", handler)], nonces=nonces) as server:
        yield AuthHarness(server, bus, claims, nonces, limiter.charged, times)
        assert [entry for entry in server.log if entry["level"] in ("error", "critical")] == []


async def test_retry_after_covers_the_restore_cooldown(harness: AuthHarness) -> None:
    harness.bus.restore_cutoff = NOW
    harness.times["now"] = NOW + 0.5  # timestamps are whole seconds, so a new signature is at the cutoff
    rejected = await harness.send_request({"created": NOW}, {}, unchanged)
    assert rejected is not None
    assert (rejected.problem, rejected.body["retry_after"]) == ("restore-cooldown", 1.0)
    harness.times["now"] += 0.5
    assert await harness.outcome({"created": NOW}) == (401, "signature-stale")
    assert await harness.outcome({"created": NOW + 1}) == (200, None)


async def test_only_this_nodes_nonce_passes_the_migration_cutoff(harness: AuthHarness) -> None:
    harness.bus.migration_cutoff = NOW + 60
    assert await harness.outcome({"created": NOW}) == (503, "restore-cooldown")
    assert await harness.outcome({"server_nonce": create_nonces().current()}) == (401, "nonce-unknown")
    assert await harness.outcome(harness.with_server_nonce()) == (200, None)
    assert await harness.outcome(harness.with_server_nonce()) == (401, "nonce-replayed")
    harness.times["now"] += 61
    assert await harness.outcome({"created": NOW + 60}) == (401, "signature-stale")
    assert await harness.outcome({"created": NOW + 61}) == (200, None)


@pytest.mark.parametrize("attack", ATTACKS, ids=lambda attack: attack.name)
async def test_attack_is_rejected_without_claiming(harness: AuthHarness, attack: Attack) -> None:
    response = await harness.send_request(attack.sign, attack.send, attack.edit)
    assert response is not None
    assert (response.status, response.problem) == (attack.status, attack.problem)
    assert response.headers["content-type"] == "application/problem+json"
    assert harness.claims.names == {}
    # The valid request with the same nonce still works.
    valid = await harness.send_request({}, {}, unchanged)
    assert valid is not None
    assert (valid.status, valid.body) == (200, {"user": ALICE.public, "body": ""})


async def test_a_request_works_once(harness: AuthHarness) -> None:
    first = await harness.send_request(POST, {}, unchanged)
    assert first is not None
    assert first.body == {"user": ALICE.public, "body": "hello"}
    replay = await harness.send_request(POST, {}, unchanged)
    assert replay is not None
    assert (replay.status, replay.problem) == (401, "nonce-replayed")
    assert replay.headers["www-authenticate"].startswith("Signature")
    assert list(harness.claims.names) == [f"nonce/{ALICE.public}/{NONCE}"]
    assert harness.claims.names.popitem()[1] >= NOW + 2 * httpsig.MAX_CLOCK_SKEW


async def test_concurrent_replays(harness: AuthHarness) -> None:
    responses = await asyncio.gather(*(harness.send_request(POST, {}, unchanged) for _ in range(20)))
    assert sorted(response.status for response in responses if response) == [200] + [401] * 19


async def test_server_nonce_is_claimed_in_memory(harness: AuthHarness) -> None:
    request = POST | harness.with_server_nonce()
    assert await harness.outcome(request) == (200, None)
    assert await harness.outcome(request) == (401, "nonce-replayed")
    assert harness.claims.names == {}
    assert harness.charged == [ALICE.public]  # the replay was refunded


async def test_concurrent_replays_with_server_nonce(harness: AuthHarness) -> None:
    request = POST | harness.with_server_nonce()
    responses = await asyncio.gather(*(harness.outcome(request) for _ in range(20)))
    assert sorted(status for status, _ in responses) == [200] + [401] * 19


async def test_memory_and_store_claims_are_independent(harness: AuthHarness) -> None:
    with_server_nonce = harness.with_server_nonce()
    for sign in ({"nonce": with_server_nonce["nonce"]}, with_server_nonce):
        assert await harness.outcome(sign) == (200, None)
        assert await harness.outcome(sign) == (401, "nonce-replayed")
    assert list(harness.claims.names) == [f"nonce/{ALICE.public}/{with_server_nonce['nonce']}"]


async def test_replay_fails_across_rotations(harness: AuthHarness) -> None:
    """A flood forces rotations, so others have to sign again, but it never enables a replay."""
    captured, delayed = harness.with_server_nonce(), harness.with_server_nonce(1)
    assert await harness.outcome(captured) == (200, None)
    outcomes = []
    for number in range(10):
        assert await harness.outcome({"key": BOB} | harness.with_server_nonce(100 + number)) == (200, None)
        outcomes.append((await harness.outcome(captured))[1])
    assert outcomes == ["nonce-replayed"] * 6 + ["nonce-unknown"] * 4
    charged = len(harness.charged)
    assert await harness.outcome(delayed) == (401, "nonce-unknown")
    assert len(harness.charged) == charged  # not charged to her rate limit
    assert await harness.outcome(harness.with_server_nonce(1)) == (200, None)


async def test_every_response_has_the_server_nonce(harness: AuthHarness) -> None:
    for sign, send, status in [
        (harness.with_server_nonce(), {}, 200),
        ({"server_nonce": "B" * 22}, {}, 401),
        ({"key": OUTSIDER}, {}, 403),
        ({}, {"host": "a/b"}, 400),
    ]:
        response = await harness.send_request(sign, send, unchanged)
        assert response is not None
        assert (response.status, response.headers[HEADER.lower()]) == (status, harness.nonces.current())


async def test_unknown_nonce_is_rejected_before_the_body(harness: AuthHarness) -> None:
    data = build_request(
        harness.server.host, POST | {"server_nonce": "B" * 22}, {}, set_header("Content-Length", "900")
    )
    response = await harness.server.send(data.removesuffix(b"hello"))
    assert response is not None
    assert (response.status, response.problem) == (401, "nonce-unknown")


async def test_inserted_server_nonce_breaks_the_signature(harness: AuthHarness) -> None:
    response = await harness.send_request(
        {}, {}, replace_in_header(INPUT, NONCE, f"{NONCE}.{harness.nonces.current()}")
    )
    assert response is not None
    assert (response.status, response.problem) == (401, "signature-invalid")


async def test_replay_is_rejected_before_the_body(harness: AuthHarness) -> None:
    sign = POST | harness.with_server_nonce()
    assert await harness.outcome(sign) == (200, None)
    copy = build_request(harness.server.host, sign, {}, set_header("Content-Length", "900"))
    response = await harness.server.send(copy)
    assert response is not None
    assert (response.status, response.problem) == (401, "nonce-replayed")
    assert harness.charged == [ALICE.public]


OTHER_BODIES: dict[str, tuple[dict[str, Any], HeaderEdit]] = {
    "another": ({"body": b"hallo"}, unchanged),
    "too large": ({}, set_header("Content-Length", str(LIMIT + 1))),
    "never whole": ({}, set_header("Content-Length", "6")),
    "coded": ({}, add_header("Content-Encoding", "gzip")),
}


@pytest.mark.parametrize(("send", "edit"), OTHER_BODIES.values(), ids=OTHER_BODIES)
async def test_replay_with_other_body_is_refunded(harness: AuthHarness, send: dict[str, Any], edit: HeaderEdit) -> None:
    response = await harness.send_request(POST, send, edit)
    assert response is not None
    assert response.status in (400, 401, 408, 413)
    assert harness.charged == []


async def test_bad_body_claims_no_server_nonce(harness: AuthHarness) -> None:
    sign = POST | harness.with_server_nonce()
    truncated = build_request(harness.server.host, sign, {}, set_header("Content-Length", "6"))
    assert await harness.server.send(truncated, then_close=True) is None
    other = await harness.send_request(sign, {"body": b"hallo"}, unchanged)
    assert other is not None
    assert other.problem == "signature-invalid"
    assert await harness.outcome(sign) == (200, None)


async def test_request_fails_without_quorum(harness: AuthHarness) -> None:
    """An in-memory claim cannot detect a partition, so catching up must."""
    harness.claims.error = NoQuorumError("cut off")
    assert await harness.outcome(harness.with_server_nonce()) == (503, "no-quorum")
    harness.claims.error = None
    assert await harness.outcome(harness.with_server_nonce()) == (401, "nonce-replayed")
    assert await harness.outcome(harness.with_server_nonce(1)) == (200, None)


async def test_in_flight_bytes_are_limited_per_user() -> None:
    """The nonce is claimed after the body, so one signature can start any number of uploads."""
    limiter, limits = RecordingLimiter(), HttpLimits(in_flight_bytes=8)
    authenticator = Authenticator(
        FixedBus(), FakeClaims(), create_nonces(), limiter, limits, user_of=str, clock=lambda: NOW
    )

    async def handler(request: web.Request) -> web.StreamResponse:
        return web.json_response({"user": (await authenticator.authenticate(request, LIMIT)).user})

    async with serve([web.route("*", "/{tail:.*}", handler)]) as server:
        complete = build_request(server.host, POST, {}, unchanged)
        chunked = build_request(
            server.host,
            POST,
            {"body": b"5\r\nhello\r\n0\r\n\r\n"},
            lambda sent: [*remove_headers("Content-Length")(sent), ("Transfer-Encoding", "chunked")],
        )
        reader, writer = await asyncio.open_connection("127.0.0.1", server.port)
        writer.write(complete[:-1])
        await limiter.called.wait()
        for replay in (complete, chunked):
            response = await server.send(replay)
            assert response is not None
            assert (response.status, response.problem) == (429, "rate-limited")
        other = await server.send(build_request(server.host, {**POST, "key": BOB}, {}, unchanged))
        assert other is not None
        assert other.body == {"user": BOB.public}
        writer.write(complete[-1:])
        first = await read_response(reader)
        writer.close()
        assert first is not None
        assert first.body == {"user": ALICE.public}
        after_release = await server.send(build_request(server.host, {**POST, "nonce": "n" * 21 + "A"}, {}, unchanged))
        assert after_release is not None
        assert after_release.status == 200


async def test_a_nonce_belongs_to_its_user(harness: AuthHarness) -> None:
    for key in (ALICE, BOB):
        response = await harness.send_request({"key": key}, {}, unchanged)
        assert response is not None
        assert response.body["user"] == key.public
    assert len(harness.claims.names) == 2


async def test_signatures_are_rejected_before_bus_creation() -> None:
    claims = FakeClaims()
    authenticator = Authenticator(
        FixedBus(None), claims, create_nonces(), RecordingLimiter(), HttpLimits(), user_of=str, clock=lambda: NOW
    )

    async def handler(request: web.Request) -> web.StreamResponse:
        await authenticator.authenticate(request)
        return web.Response()

    async with serve([web.get("/{tail:.*}", handler)]) as server:
        response = await server.send(build_request(server.host, {}, {}, unchanged))
    assert response is not None
    assert response.problem == "wrong-bus"
    assert claims.names == {}


@pytest.mark.parametrize(
    "rejected", [{"sign": {"key": OUTSIDER}}, {"send": {"method": "PUT"}}], ids=["stranger", "badly signed"]
)
async def test_unauthenticated_body_is_not_read(harness: AuthHarness, rejected: dict[str, Any]) -> None:
    data = build_request(
        harness.server.host,
        POST | rejected.get("sign", {}),
        rejected.get("send", {}),
        set_header("Content-Length", "900"),
    )
    response = await harness.server.send(data.removesuffix(b"hello"))
    assert response is not None
    assert response.status in (401, 403)


async def test_truncated_body_claims_no_nonce(harness: AuthHarness) -> None:
    data = build_request(harness.server.host, POST, {}, set_header("Content-Length", "6"))
    assert await harness.server.send(data, then_close=True) is None
    assert harness.claims.names == {}
    valid = await harness.send_request(POST, {}, unchanged)
    assert valid is not None
    assert valid.status == 200


@pytest.mark.parametrize(
    ("chunks", "status"),
    [
        (b"5\r\nhello\r\n0\r\n\r\n", 200),
        (b"2\r\nhe\r\n3\r\nllo\r\n0\r\n\r\n", 200),
        (b"5\r\nhallo\r\n0\r\n\r\n", 401),
        (b"0\r\n\r\n", 401),
        (b"3e9\r\n" + b"x" * 1001 + b"\r\n0\r\n\r\n", 413),
        (b"zz\r\n", 400),
        (b"ffffffffffffffffff\r\n", 400),
        (b"5\r\nhel", 408),
    ],
    ids=["one", "two", "other body", "empty", "over the limit", "no number", "number too large", "never ends"],
)
async def test_chunked_bodies(harness: AuthHarness, chunks: bytes, status: int) -> None:
    def chunked(headers: Headers) -> Headers:
        return [*remove_headers("Content-Length")(headers), ("Transfer-Encoding", "chunked")]

    response = await harness.server.send(build_request(harness.server.host, POST, {"body": b""}, chunked) + chunks)
    assert response is not None
    assert response.status == status
    assert len(harness.claims.names) == (status == 200)


async def test_an_empty_body_may_have_its_digest(harness: AuthHarness) -> None:
    digest = httpsig.content_digest(b"")
    params = f'("@method" "@target-uri" "content-digest");created={NOW};nonce="{NONCE}";alg="ed25519"'
    params += f';keyid="{ALICE.public}";tag="unibus:{BUS}"'
    base = f'"@method": POST\n"@target-uri": http://h/\n"content-digest": {digest}\n"@signature-params": {params}'
    signature = b64encode(ALICE.sign(base.encode())).decode()
    headers = [
        ("Host", "h"),
        ("Content-Length", "0"),
        ("Content-Digest", digest),
        ("Signature-Input", f"unibus={params}"),
        ("Signature", f"unibus=:{signature}:"),
    ]
    response = await harness.server.send(raw_request("POST", "/", headers))
    assert response is not None
    assert response.body == {"user": ALICE.public, "body": ""}


async def test_pipelined_requests(harness: AuthHarness) -> None:
    valid = build_request(harness.server.host, POST, {}, unchanged)
    reader, writer = await asyncio.open_connection("127.0.0.1", harness.server.port)
    writer.write(valid + valid + raw_request("GET", "/", [("Host", "h")]))
    responses = [await read_response(reader) for _ in range(3)]
    writer.close()
    assert [response and response.problem for response in responses] == [None, "nonce-replayed", "signature-missing"]


@pytest.mark.parametrize(
    "path", ["/plain", "/%7Ea%2Fb?q=%C3%A9&r=a+b", "/a b/ü?x=1 2", "/?", "//double//", "/a/../b", "/a;b=c,d:e@f"]
)
async def test_aiohttp_sends_the_signed_url(harness: AuthHarness, path: str) -> None:
    url = URL(f"http://{harness.server.host}{path}")
    headers = httpsig.sign(ALICE, "POST", str(url), b"x", bus=BUS, created=NOW, nonce=NONCE)
    async with aiohttp.ClientSession() as session, session.post(url, data=b"x", headers=headers) as response:
        assert response.status == 200, await response.text()
