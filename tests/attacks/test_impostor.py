"""Someone in the network path between a client and a node that has no TLS settings."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from tests.support.builders import first_identity
from tests.support.bus import RunningBus, run_bus
from tests.support.clients import nats_url, tail
from tests.support.impostor import NODE_HOST, REMOTE_HOST, NetworkPath, Target, fetch_directory, intercept, is_tls
from tests.support.internals import context_of, directory_of
from tests.support.polling import eventually
from unibus import Client, connect
from unibus._errors import TlsDowngradedError
from unibus.client._http.line import ALLOW_PLAINTEXT, load_node_ca
from unibus.client.setup.bootstrap import create_bus
from unibus.errors import CertificateRejectedError, ConstraintError, ForbiddenError, RollbackError, UnavailableError
from unibus.model.directory.node_ca import ca_note
from unibus.model.records import DIRECTORY
from unibus.server.store.node_ca import CA_DIR

ADA = first_identity("ada")
BOB = first_identity("bob")
SHORT_TIMEOUT = 0.5  # seconds
REFUSAL_TIMEOUT = 3.0  # seconds for which a new client waits for a key to be confirmed
ASK_FOR_CA = b"GET /v1/ca "


@dataclass
class Site:
    """A node, and the path on which remote clients reach it."""

    bus: RunningBus
    path: NetworkPath

    @property
    def url(self) -> str:
        return f"http://{REMOTE_HOST}:{self.path.port}"

    def connect(self, key: Any = BOB, **options: Any) -> AbstractAsyncContextManager[Client]:
        return connect(self.url, key, **options)

    def assert_no_cleartext(self) -> None:
        assert all(request.startswith(ASK_FOR_CA) for request in self.path.cleartext), self.path.cleartext


@pytest.fixture
async def site(tmp_path: Path) -> AsyncIterator[Site]:
    """A node without a bus."""
    async with (
        run_bus(tmp_path / "data", http_host=NODE_HOST) as bus,
        intercept(("127.0.0.1", bus.ports[0]), tmp_path / "impostor") as path,
    ):
        yield Site(bus, path)


@pytest.fixture
async def confirmed(site: Site) -> Site:
    """A bus with the users ada and bob. The impostor has its directory."""
    await create_bus(site.url, ADA, site.bus.token, "ada")
    async with site.connect(ADA) as ada:
        await ada.admin.add_user("bob", BOB.card())
        site.path.impostor.records = await fetch_directory(ada)
    return site


@pytest.fixture
async def upgraded(tmp_path: Path) -> AsyncIterator[Site]:
    """A bus from before its node had a CA. Both users have a state file. The impostor has the directory."""
    async with run_bus(tmp_path / "data") as bus:
        await create_bus(bus.url, ADA, bus.token, "ada")
        async with connect(bus.url, ADA, state=tmp_path / "ada.state") as ada:
            await ada.admin.add_user("bob", BOB.card())
            records = await fetch_directory(ada)
        async with connect(bus.url, BOB, state=tmp_path / "bob.state"):
            pass
    async with (
        run_bus(tmp_path / "data", http_host=NODE_HOST) as bus,
        intercept(("127.0.0.1", bus.ports[0]), tmp_path / "impostor") as path,
    ):
        path.impostor.records = records
        yield Site(bus, path)


async def test_bootstrap_token_is_not_sent_to_an_impostor(site: Site) -> None:
    await site.path.redirect("impostor")
    for token in (site.bus.token, site.bus.token[:-64]):
        with pytest.raises(CertificateRejectedError, match="the bootstrap token was not sent"):
            await create_bus(site.url, ADA, token, "ada")
    assert [request.split()[1] for request in site.path.impostor.requests] == ["/v1/ca", "/v1/ca"]


async def test_impostor_with_the_whole_directory_is_refused(confirmed: Site, tmp_path: Path) -> None:
    await confirmed.path.redirect("impostor")
    with pytest.raises(CertificateRejectedError, match="someone may be impersonating the node"):
        async with confirmed.connect(state=tmp_path / "state", timeout=REFUSAL_TIMEOUT):
            pass
    assert not (tmp_path / "state").exists()
    assert not any("/v1/nats" in request for request in confirmed.path.impostor.requests)


async def test_impostor_cannot_relay_a_request(confirmed: Site) -> None:
    bus = confirmed.bus
    real_ca = load_node_ca((bus.data_dir / CA_DIR / "ca.crt").read_bytes())
    confirmed.path.impostor.relay_to = f"127.0.0.1:{bus.ports[0]}", real_ca
    await confirmed.path.redirect("impostor")
    with pytest.raises(ForbiddenError, match="for a node with another CA"):
        async with confirmed.connect():
            pass
    assert [status for status, _ in confirmed.path.impostor.relayed] == [403]


async def test_impostors_response_is_not_used_after_the_real_node_takes_over(confirmed: Site) -> None:
    impostor = confirmed.path.impostor
    await confirmed.path.redirect(lambda _: "node" if "/v1/bus" in "".join(impostor.requests) else "impostor")
    with pytest.raises(CertificateRejectedError, match="changed while connecting"):
        async with confirmed.connect():
            pass


async def wait_for_refusal(client: Client, reason: str) -> str:
    """Make requests, which must fail as in an outage, until the error has `reason`. Return that error's message."""
    api = context_of(client).api
    timeout = api.timeout
    api.timeout = SHORT_TIMEOUT

    async def request() -> str | None:
        with pytest.raises(UnavailableError) as failure:
            await client.users()
        return failure.value.message if reason in failure.value.message else None

    message = await eventually(request, reason)
    api.timeout = timeout
    return message


def break_handshakes(first: bytes) -> Target:
    return "no tls" if is_tls(first) else "node"


def pose_as_old_node(first: bytes) -> Target:
    return "impostor" if is_tls(first) else "old node"


def demand_a_long_wait(first: bytes) -> Target:
    return "impostor" if is_tls(first) else "rate limit"


@pytest.mark.parametrize("attack", ["impostor", break_handshakes, demand_a_long_wait])
async def test_attack_on_a_write_is_a_short_outage(confirmed: Site, attack: Any) -> None:
    async with confirmed.connect() as bob:
        context_of(bob).api.timeout = SHORT_TIMEOUT
        await confirmed.path.redirect(attack)
        with pytest.raises(UnavailableError) as failure:
            await context_of(bob).api.append(DIRECTORY, b"record", {})
        assert not failure.value.retry_after


@pytest.mark.parametrize("attack", ["impostor", break_handshakes, pose_as_old_node])
async def test_running_client_waits_out_an_attack(confirmed: Site, attack: Any) -> None:
    async with confirmed.connect() as bob, tail(room := await bob.create_room("ops")) as reader:
        await room.send("before")
        await confirmed.path.redirect(attack)
        sending = asyncio.ensure_future(room.send("during"))
        assert ALLOW_PLAINTEXT not in await wait_for_refusal(bob, "impersonating")
        assert not sending.done()

        await confirmed.path.redirect("node")
        await sending
        assert await reader.wait_for(2) == ["before", "during"]
        assert (await nats_url(bob)).scheme == "wss"
    confirmed.assert_no_cleartext()
    assert not any("/v1/nats" in request for request in confirmed.path.impostor.requests)


async def test_impostor_on_the_websocket_alone_does_not_end_a_running_client(confirmed: Site) -> None:
    async with confirmed.connect() as bob:
        room = await bob.create_room("ops")
        confirmed.path.route = lambda _: "impostor"  # the open HTTP connection stays with the node
        sending = asyncio.ensure_future(room.send("hello"))
        await eventually(lambda: "handshake failed" in (context_of(bob).connections.last_error or ""))
        await confirmed.path.redirect("node")
        await sending


async def test_member_as_impostor_cannot_fork_or_redirect_a_running_client(confirmed: Site) -> None:
    impostor = confirmed.path.impostor
    async with confirmed.connect(BOB) as bob, confirmed.connect(ADA) as ada:
        forged = context_of(bob).writer.signer().sign_directory_record(directory_of(bob), ca_note(impostor.digest))
        impostor.records = [*impostor.records, forged.record.decode()]
        head = directory_of(ada).head
        await confirmed.path.redirect("impostor")
        await wait_for_refusal(ada, "no admin has confirmed")
        assert directory_of(ada).head == head

        await confirmed.path.redirect("node")
        await ada.admin.invite_user()


async def test_node_refuses_a_note_for_another_ca(confirmed: Site) -> None:
    async with confirmed.connect(ADA) as ada:
        with pytest.raises(ConstraintError, match="does not name the node's CA"):
            await context_of(ada).writer.append_directory(lambda: ca_note(confirmed.path.impostor.digest))


@pytest.mark.parametrize("attack", ["old node", break_handshakes])
async def test_cleartext_is_suggested_only_until_a_note_is_known(confirmed: Site, tmp_path: Path, attack: Any) -> None:
    async with confirmed.connect(state=tmp_path / "known"):
        pass
    await confirmed.path.redirect(attack)
    for state, is_suggested in (("new", True), ("known", False)):
        with pytest.raises(TlsDowngradedError, match="offers no encryption") as failure:
            async with confirmed.connect(state=tmp_path / state):
                pass
        assert (ALLOW_PLAINTEXT in failure.value.message) == is_suggested
    confirmed.assert_no_cleartext()


async def test_cleartext_on_request(confirmed: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(ALLOW_PLAINTEXT, "1")
    async with confirmed.connect() as bob:
        assert (await nats_url(bob)).scheme == "nats"


@pytest.mark.parametrize("plaintext", ["", "1"])
@pytest.mark.parametrize("target", ["node", "impostor"])
async def test_remote_admin_confirms_nothing(
    upgraded: Site, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, target: Target, plaintext: str
) -> None:
    monkeypatch.setenv(ALLOW_PLAINTEXT, plaintext)
    await upgraded.path.redirect(target)
    async with upgraded.connect(ADA, state=tmp_path / "ada.state") as ada:
        assert directory_of(ada).node_ca is None
    assert not any(request.startswith("POST") for request in upgraded.path.impostor.requests)


async def test_refused_first_run_does_not_admit_the_second(upgraded: Site, tmp_path: Path) -> None:
    await upgraded.path.redirect("impostor")
    for _ in range(2):
        with pytest.raises(CertificateRejectedError, match="an admin must run"):
            async with upgraded.connect(state=tmp_path / "new.state", timeout=REFUSAL_TIMEOUT):
                pass


async def test_note_ends_the_unverified_line(upgraded: Site, tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    async with upgraded.connect(state=tmp_path / "bob.state") as bob:
        assert (await nats_url(bob)).scheme == "wss"
        assert caplog.text.count("an impostor would go unnoticed") == 1
        async with connect(upgraded.bus.url, ADA) as ada:
            await context_of(ada).writer.append_directory(lambda: ca_note(upgraded.bus.node.state.node_ca.digest))
            await eventually(lambda: directory_of(bob).node_ca)
    await upgraded.path.redirect("impostor")  # whose directory ends before the note
    with pytest.raises(RollbackError):
        async with upgraded.connect(state=tmp_path / "bob.state"):
            pass
    upgraded.assert_no_cleartext()


@pytest.mark.parametrize("host", [REMOTE_HOST, "bus.localhost"])
async def test_forward_proxy_sees_no_request_to_an_address_that_only_looks_local(
    confirmed: Site, monkeypatch: pytest.MonkeyPatch, host: str
) -> None:
    monkeypatch.setenv("http_proxy", f"http://127.0.0.1:{confirmed.path.port}")
    monkeypatch.setenv("no_proxy", "")
    await confirmed.path.redirect("old node")
    with pytest.raises(TlsDowngradedError):
        async with connect(f"http://{host}:{confirmed.bus.ports[0]}", BOB):
            pass
    assert confirmed.path.cleartext[-1].startswith(f"GET http://{host}:{confirmed.bus.ports[0]}/v1/ca ".encode())
