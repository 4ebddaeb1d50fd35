"""A daemon that uses an external nats-server, configured with `unibus nats-config`."""

import asyncio
import json
import os
import shutil
import signal
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, nullcontext
from pathlib import Path

import pytest

from tests.support.advice import follow
from tests.support.builders import identity
from tests.support.cli import CliUser
from tests.support.clients import TIMEOUT, BusEndpoint, nats_url, tail, wait_for_connections
from tests.support.daemon import Daemon, fork, run_until_exit
from tests.support.health_checks import get_health, wait_for_health
from tests.support.impostor import NODE_HOST, REMOTE_HOST
from tests.support.internals import context_of
from tests.support.nats_server import NatsServer, nats_server
from tests.support.pki import LocalCA
from tests.support.restore import restore_backdated
from unibus import connect
from unibus._errors import LogRolledBackError
from unibus.client._admin.backup import fetch_backup
from unibus.client._http.tls import create_tls_context
from unibus.client.setup.bootstrap import create_bus
from unibus.deploy.ports import free_ports
from unibus.errors import UnknownUserError

pytestmark = pytest.mark.deadlines("real")

DEFAULT_BIND = {"UNIBUS_NATS_BIND": "0.0.0.0:4250"}  # the default; overrides the helper's free port


async def run(cli: CliUser, *arguments: str) -> str:
    """Run a command that must succeed and return its output."""
    return await asyncio.to_thread(cli.run_ok, *arguments)


async def generate_config(tmp_path: Path, data_dir: Path) -> str:
    return await run(CliUser(tmp_path / "operator's home"), "nats-config", "--data-dir", str(data_dir))


def configuration(home: Path, block: str, extra: str = "") -> str:
    return f'jetstream {{ store_dir: "{home}/js", sync_interval: always }}\n{extra}\n{block}'


@asynccontextmanager
async def run_daemon(data_dir: Path, url: str, *flags: str) -> AsyncIterator[Daemon]:
    """Run a daemon that uses the server at `url`, and stop it with SIGTERM on exit."""
    daemon = Daemon(await fork(data_dir, "--nats-url", url, *flags, **DEFAULT_BIND), data_dir)
    try:
        await daemon.wait_ready()
        yield daemon
        if daemon.process.returncode is None:
            assert await daemon.stop() == 0
    finally:
        if daemon.process.returncode is None:
            await daemon.kill()


@pytest.fixture
async def external(tmp_path: Path, data_dir: Path) -> AsyncIterator[NatsServer]:
    """An external server with the generated configuration."""
    home = tmp_path / "operator"
    async with nats_server(home, configuration(home, await generate_config(tmp_path, data_dir))) as server:
        yield server


async def test_remote_client_uses_the_encrypted_line(data_dir: Path, external: NatsServer) -> None:
    async with run_daemon(data_dir, external.url, "--http-bind", f"{NODE_HOST}:0") as daemon:
        endpoint = BusEndpoint(f"http://{REMOTE_HOST}:{daemon.http_port}", data_dir)
        await endpoint.bootstrap()
        async with endpoint.connect_as("ada") as ada, tail(room := await ada.create_room("ops")) as reader:
            await room.send("hello")
            assert await reader.wait_for(1) == ["hello"]
            assert (await nats_url(ada)).scheme == "wss"


async def test_long_reply_subjects_of_nats_server_2_16(tmp_path: Path, data_dir: Path) -> None:
    home = tmp_path / "operator"
    config = configuration(home, await generate_config(tmp_path, data_dir), "feature_flags { js_ack_fc_v2: true }")
    payloads = [os.urandom(900_000) for _ in range(8)]  # nats-server waits for flow control after 2 MB
    async with nats_server(home, config) as server, run_daemon(data_dir, server.url) as daemon:
        endpoint = BusEndpoint(daemon.url, data_dir)
        await endpoint.bootstrap()
        async with endpoint.connect_as("ada") as ada, asyncio.timeout(TIMEOUT):
            room = await ada.create_room("ops")
            for payload in payloads:
                await room.send(payload)
            assert [message.data async for message in room.messages("start", follow=False)] == payloads


async def test_messaging_through_the_cli(tmp_path: Path, data_dir: Path, external: NatsServer) -> None:
    async with run_daemon(data_dir, external.url) as daemon:
        assert (daemon.nats_port, (await get_health(daemon))["status"]) == (external.port, "ok")
        ada, bob = CliUser(tmp_path / "ada", daemon.url), CliUser(tmp_path / "bob", daemon.url)
        await run(ada, "init", "ada", "--token-file", str(data_dir / "bootstrap-token"))
        invite = json.loads(await run(ada, "--json", "user", "invite"))
        await run(bob, "join", invite["token"], "--handle", "bob")
        await run(ada, "room", "create", "ops")
        await run(ada, "room", "add", "ops", "bob")
        await run(ada, "send", "ops", "hello bob")
        await run(bob, "send", "ops", "hello ada")
        for cli in (ada, bob):
            output = await run(cli, "tail", "ops", "--since", "start", "--limit", "2")
            assert [line.split()[-2:] for line in output.splitlines()] == [["hello", "bob"], ["hello", "ada"]]
        assert not (data_dir / "nats").exists()
        assert not (data_dir / "run").exists()


async def test_invite_carries_the_private_ca_of_the_external_server(tmp_path: Path, data_dir: Path) -> None:
    authority, home = LocalCA(tmp_path / "pki"), tmp_path / "operator"
    tls = 'tls {{ cert_file: "{}", key_file: "{}", handshake_first: true }}'.format(*authority.server())
    async with (
        nats_server(home, configuration(home, await generate_config(tmp_path, data_dir), tls)) as server,
        run_daemon(data_dir, f"tls://127.0.0.1:{server.port}", "--nats-ca", str(authority.ca)) as daemon,
    ):
        ada, bob = CliUser(tmp_path / "ada", daemon.url), CliUser(tmp_path / "bob")
        await run(ada, "--ca", str(authority.ca), "init", "ada", "--token-file", str(data_dir / "bootstrap-token"))
        await run(bob, "join", json.loads(await run(ada, "--json", "user", "invite", "--handle", "bob"))["token"])
        await run(bob, "room", "create", "ops")
        await run(bob, "send", "ops", "hello")


@pytest.mark.parametrize("scheme", ["nats", "tls"])
async def test_relay_survives_a_crash_and_ends_on_revocation(tmp_path: Path, data_dir: Path, scheme: str) -> None:
    authority, home = LocalCA(tmp_path / "pki"), tmp_path / "operator"
    chain, key = authority.server()
    tls, flags = "", ["--nats-advertise", f":{free_ports(1)[0]}"]
    if scheme == "tls":
        tls = f'tls {{ cert_file: "{chain}", key_file: "{key}", handshake_first: true }}'
        flags += ["--nats-ca", str(authority.ca), "--tls-cert", str(chain), "--tls-key", str(key)]
    context = create_tls_context(authority.ca)
    async with (
        nats_server(home, configuration(home, await generate_config(tmp_path, data_dir), tls)) as server,
        run_daemon(data_dir, f"{scheme}://127.0.0.1:{server.port}", *flags) as daemon,
        asyncio.timeout(2 * TIMEOUT),
    ):
        url = f"{'https' if tls else 'http'}://127.0.0.1:{daemon.http_port}"
        await create_bus(url, identity("ada"), BusEndpoint(url, data_dir).token, "ada", tls=context)
        async with connect(url, identity("ada"), tls=context) as ada:
            await ada.admin.add_user("bob", identity("bob").card())
            async with connect(url, identity("bob"), tls=context) as bob:
                async with tail(room := await bob.create_room("ops")) as reader:
                    await room.send("before")
                    await server.kill()
                    await server.start()
                    await room.send("after")
                    assert await reader.wait_for(2) == ["before", "after"]
                assert (await nats_url(bob)).port == daemon.http_port
                connection = await context_of(bob).connections.acquire()
                await ada.admin.revoke_user("bob")
                await connection.closed.wait()
                with pytest.raises(UnknownUserError):
                    await context_of(bob).connections.acquire()


async def test_recovers_from_a_server_crash(data_dir: Path, external: NatsServer) -> None:
    async with run_daemon(data_dir, external.url) as daemon, asyncio.timeout(2 * TIMEOUT):
        endpoint = BusEndpoint(daemon.url, data_dir)
        await endpoint.bootstrap("bob")
        async with endpoint.connect_as("ada") as ada, endpoint.connect_as("bob") as bob:
            room = await ada.create_room("ops")
            await room.add("bob")
            async with tail(await bob.room("ops")) as bob_reader:
                await room.send("before")
                assert await bob_reader.wait_for(1) == ["before"]
                await external.kill()
                report = await wait_for_health(daemon, lambda health_report: health_report["status"] == "degraded")
                assert any("the broker is down" in str(reason) for reason in report["reasons"])  # JSON
                future = room.send_nowait("meanwhile")
                await external.start()
                await future
                assert await bob_reader.wait_for(2) == ["before", "meanwhile"]
                assert bob_reader.rejected == []
        await wait_for_health(daemon, lambda health_report: health_report["status"] == "ok")


async def test_messages_survive_a_daemon_crash(data_dir: Path, external: NatsServer) -> None:
    async with run_daemon(data_dir, external.url) as daemon:
        port = daemon.http_port
        endpoint = BusEndpoint(daemon.url, data_dir)
        await endpoint.bootstrap("bob")
        async with endpoint.connect_as("ada") as ada:
            room = await ada.create_room("ops")
            await room.add("bob")
            await room.send("kept")
        daemon.process.send_signal(signal.SIGKILL)
        await daemon.wait()
        async with AsyncExitStack() as stack:
            await stack.enter_async_context(run_daemon(data_dir, external.url, "--http-bind", f"127.0.0.1:{port}"))
            bob = await stack.enter_async_context(endpoint.connect_as("bob"))
            bob_reader = await stack.enter_async_context(tail(await bob.room("ops")))
            assert await bob_reader.wait_for(1) == ["kept"]


async def test_unconfigured_server_is_configured_as_advised(tmp_path: Path, data_dir: Path) -> None:
    home = tmp_path / "operator"
    async with nats_server(home, configuration(home, "")) as server:
        status, stderr = await run_until_exit(data_dir, "--nats-url", server.url, **DEFAULT_BIND)
    assert status == 1
    assert "Traceback" not in stderr
    assert "does not require authentication" in stderr.splitlines()[-1]
    block = await asyncio.to_thread(follow, CliUser(home), stderr, "nats-config", DIR=str(data_dir))
    async with nats_server(home, configuration(home, block)) as server, run_daemon(data_dir, server.url):
        pass


@pytest.mark.slow
async def test_tls_to_the_external_server(tmp_path: Path, data_dir: Path) -> None:
    authority, home = LocalCA(tmp_path / "pki"), tmp_path / "operator"
    chain, key = map(str, authority.server())
    block = await generate_config(tmp_path, data_dir)
    tls = f'tls {{ cert_file: "{chain}", key_file: "{key}", handshake_first: %s }}'
    flags = ("--tls-cert", chain, "--tls-key", key)
    context = create_tls_context(authority.ca)
    other_ca = LocalCA(tmp_path / "other", "stranger")
    async with nats_server(home, configuration(home, block, tls % '"500ms"')) as server:
        url = f"tls://127.0.0.1:{server.port}"
        for arguments, message in (
            ([url], "its certificate is not trusted"),
            ([url, "--nats-ca", str(other_ca.ca)], "specify its certificate authority with --nats-ca"),
            (
                [f"tls://localhost:{server.port}", "--nats-ca", str(authority.ca)],
                "; connect with a host name or address listed in the certificate",
            ),
            ([url, "--nats-ca", key], "cannot load CA certificates"),
            ([server.url], "requires TLS: use tls://"),
        ):
            _, stderr = await run_until_exit(data_dir, "--nats-url", *arguments, **DEFAULT_BIND)
            assert message in stderr.splitlines()[-1]
        async with (
            run_daemon(data_dir, url, "--nats-ca", str(authority.ca), *flags) as daemon,
            asyncio.timeout(TIMEOUT),
        ):
            https_url = f"https://127.0.0.1:{daemon.http_port}"
            token = (data_dir / "bootstrap-token").read_text().strip()
            await create_bus(https_url, identity("ada"), token, "ada", tls=context)
            async with connect(https_url, identity("ada"), tls=context) as ada:
                room = await ada.create_room("ops")
                async with tail(room) as ada_reader:
                    await room.send("over tls")
                    assert await ada_reader.wait_for(1) == ["over tls"]
    async with nats_server(tmp_path / "late", configuration(home, block, tls % "false")) as server:
        info_first_url = f"tls://127.0.0.1:{server.port}"
        _, stderr = await run_until_exit(
            data_dir, "--nats-url", info_first_url, "--nats-ca", str(authority.ca), **DEFAULT_BIND
        )
        assert "the TLS handshake failed: add handshake_first" in stderr.splitlines()[-1]


@pytest.mark.parametrize("emptied", [True, False])
async def test_restore_requires_clearing_the_external_stream(
    tmp_path: Path, data_dir: Path, external: NatsServer, *, emptied: bool
) -> None:
    """Newer frames refer to records that the restore lost. Clients treat that as a rollback and stop sending."""
    async with run_daemon(data_dir, external.url) as daemon:
        endpoint = BusEndpoint(daemon.url, data_dir)
        await endpoint.bootstrap()
        async with endpoint.connect_as("ada") as ada:
            room = await ada.create_room("ops")
            await fetch_backup(context_of(ada), tmp_path / "backup", lambda *_: None)
            await room.set_retention(max_age=86_400, max_bytes=None)
            lost_position = await room.send("after the backup")
    restored_dir = tmp_path / "again"
    await restore_backdated(tmp_path / "backup", restored_dir)
    await external.kill()
    if emptied:
        shutil.rmtree(external.home / "js")
    external.configure(configuration(external.home, await generate_config(tmp_path, restored_dir)))
    await external.start()
    async with run_daemon(restored_dir, external.url) as daemon:
        endpoint, state = BusEndpoint(daemon.url, restored_dir), tmp_path / "state"
        async with endpoint.connect_as("ada", state) as ada:
            assert [message async for message in (await ada.room("ops")).messages("start", follow=False)] == []
        async with endpoint.connect_as("ada", state) as ada:  # a new client that only sends
            with nullcontext() if emptied else pytest.raises(LogRolledBackError, match="refers to records"):
                assert await (await ada.room("ops")).send("we go on") > lost_position


async def test_usage_is_listed(data_dir: Path, external: NatsServer) -> None:
    async with run_daemon(data_dir, external.url) as daemon:
        bus = BusEndpoint(daemon.url, data_dir)
        await bus.bootstrap()
        async with bus.connect_as("ada") as ada:
            await (await ada.create_room("ops")).send("hello")
            (connection,) = await wait_for_connections(ada, "ada", 1)
            assert connection.address == "127.0.0.1"
            assert [(room.name, room.frames) for room in await ada.admin.room_usage()] == [("ops", 1)]
