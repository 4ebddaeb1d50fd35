"""A daemon that uses an external nats-server, configured with `unibus nats-config`."""

import asyncio
import json
import shutil
import signal
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager, nullcontext
from pathlib import Path

import aiohttp
import pytest

from tests.integration.cli.commands import Person
from tests.support.builders import identity
from tests.support.daemon import Daemon, fork, refused
from tests.support.internals import context_of
from tests.support.nats_server import NatsServer, nats_server
from tests.support.people import WAIT, Place, tail
from tests.support.pki import Authority
from tests.support.restore import restored
from unibus import connect
from unibus.client._admin.backup import fetch_backup
from unibus.client._http.tls import make_context
from unibus.client.identities.bootstrap import create_bus
from unibus.errors import LogRolledBackError

NO_BIND = {"UNIBUS_NATS_BIND": "0.0.0.0:4250"}  # the default; overrides the helper's free port


async def run(person: Person, *arguments: str) -> str:
    """Run a command that must succeed and return its output."""
    return await asyncio.to_thread(person.does, *arguments)


async def printed(tmp_path: Path, data_dir: Path) -> str:
    return await run(Person(tmp_path / "operator's home"), "nats-config", "--data-dir", str(data_dir))


def configuration(home: Path, block: str, more: str = "") -> str:
    return f'jetstream {{ store_dir: "{home}/js", sync_interval: always }}\n{more}\n{block}'


@asynccontextmanager
async def daemon_on(data_dir: Path, url: str, *flags: str) -> AsyncIterator[Daemon]:
    """Run a daemon that uses the server at `url`, and stop it with SIGTERM on exit."""
    daemon = Daemon(await fork(data_dir, "--nats-url", url, *flags, **NO_BIND), data_dir)
    try:
        await daemon.ready()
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
    async with nats_server(home, configuration(home, await printed(tmp_path, data_dir))) as server:
        yield server


async def health(daemon: Daemon) -> dict[str, object]:
    async with aiohttp.ClientSession() as session, session.get(f"{daemon.url}/healthz") as answer:
        found: dict[str, object] = await answer.json()
        return found


async def until(daemon: Daemon, holds: Callable[[dict[str, object]], bool]) -> dict[str, object]:
    async with asyncio.timeout(WAIT):
        while not holds(found := await health(daemon)):  # noqa: ASYNC110 - polling
            await asyncio.sleep(0.05)
    return found


async def test_the_small_story(tmp_path: Path, data_dir: Path, external: NatsServer) -> None:
    async with daemon_on(data_dir, external.url) as daemon:
        assert (daemon.nats_port, (await health(daemon))["status"]) == (external.port, "ok")
        ada, bob = Person(tmp_path / "ada", daemon.url), Person(tmp_path / "bob", daemon.url)
        await run(ada, "init", "ada", "--token-file", str(data_dir / "bootstrap-token"))
        invited = json.loads(await run(ada, "--json", "user", "invite"))
        await run(bob, "join", invited["token"], "--handle", "bob")
        await run(ada, "room", "create", "ops")
        await run(ada, "room", "add", "ops", "bob")
        await run(ada, "send", "ops", "hello bob")
        await run(bob, "send", "ops", "hello ada")
        for person in (ada, bob):
            told = await run(person, "tail", "ops", "--since", "start", "--count", "2")
            assert [line.split()[-2:] for line in told.splitlines()] == [["hello", "bob"], ["hello", "ada"]]
        assert not (data_dir / "nats").exists()
        assert not (data_dir / "run").exists()


async def test_its_death_and_return(data_dir: Path, external: NatsServer) -> None:
    async with daemon_on(data_dir, external.url) as daemon, asyncio.timeout(2 * WAIT):
        place = Place(daemon.url, data_dir)
        await place.found("bob")
        async with place.enter("ada") as ada, place.enter("bob") as bob:
            room = await ada.create_room("ops")
            await room.add("bob")
            async with tail(await bob.room("ops")) as at_bob:
                await room.send("before")
                assert await at_bob.until(1) == ["before"]
                await external.kill()
                found = await until(daemon, lambda told: told["status"] == "degraded")
                assert any("the broker is down" in str(reason) for reason in found["reasons"])  # type: ignore[attr-defined]  # JSON
                posted = room.send_nowait("meanwhile")
                await external.start()
                await posted
                assert await at_bob.until(2) == ["before", "meanwhile"]
                assert at_bob.refused == []
        await until(daemon, lambda told: told["status"] == "ok")


async def test_a_restart_of_the_daemon_goes_on_where_it_was(data_dir: Path, external: NatsServer) -> None:
    async with daemon_on(data_dir, external.url) as daemon:
        port = daemon.http_port
        place = Place(daemon.url, data_dir)
        await place.found("bob")
        async with place.enter("ada") as ada:
            room = await ada.create_room("ops")
            await room.add("bob")
            await room.send("kept")
        daemon.process.send_signal(signal.SIGKILL)
        await daemon.ended()
        async with AsyncExitStack() as stack:
            await stack.enter_async_context(daemon_on(data_dir, external.url, "--http-bind", f"127.0.0.1:{port}"))
            bob = await stack.enter_async_context(place.enter("bob"))
            at_bob = await stack.enter_async_context(tail(await bob.room("ops")))
            assert await at_bob.until(1) == ["kept"]


async def test_without_the_block_the_start_is_refused_in_one_line(tmp_path: Path, data_dir: Path) -> None:
    home = tmp_path / "operator"
    async with nats_server(home, configuration(home, "")) as server:
        status, said = await refused(data_dir, "--nats-url", server.url, **NO_BIND)
    assert status == 1
    assert "Traceback" not in said
    assert "does not require authentication: include the output of `unibus nats-config`" in said.splitlines()[-1]


@pytest.mark.slow
async def test_tls_all_the_way(tmp_path: Path, data_dir: Path) -> None:
    authority, home = Authority(tmp_path / "pki"), tmp_path / "operator"
    chain, key = map(str, authority.server())
    block = await printed(tmp_path, data_dir)
    tls = f'tls {{ cert_file: "{chain}", key_file: "{key}", handshake_first: %s }}'
    flags = ("--tls-cert", chain, "--tls-key", key)
    trust = make_context(authority.ca)
    stranger = Authority(tmp_path / "other", "stranger")
    async with nats_server(home, configuration(home, block, tls % '"500ms"')) as server:
        url = f"tls://127.0.0.1:{server.port}"
        for wrong, told in (
            ([url], "its certificate is not trusted"),
            ([url, "--nats-ca", str(stranger.ca)], "specify its certificate authority with --nats-ca"),
            (
                [f"tls://localhost:{server.port}", "--nats-ca", str(authority.ca)],
                "; connect with a host name or address listed in the certificate",
            ),
            ([url, "--nats-ca", key], "cannot load CA certificates"),
            ([server.url], "requires TLS: use tls://"),
        ):
            _, said = await refused(data_dir, "--nats-url", *wrong, **NO_BIND)
            assert told in said.splitlines()[-1]
        async with daemon_on(data_dir, url, "--nats-ca", str(authority.ca), *flags) as daemon, asyncio.timeout(WAIT):
            at = f"https://127.0.0.1:{daemon.http_port}"
            token = (data_dir / "bootstrap-token").read_text().strip()
            await create_bus(at, identity("ada"), token, "ada", tls=trust)
            async with connect(at, identity("ada"), tls=trust) as ada:
                room = await ada.create_room("ops")
                async with tail(room) as at_ada:
                    await room.send("over tls")
                    assert await at_ada.until(1) == ["over tls"]
    async with nats_server(tmp_path / "late", configuration(home, block, tls % "false")) as server:
        late = f"tls://127.0.0.1:{server.port}"
        _, said = await refused(data_dir, "--nats-url", late, "--nats-ca", str(authority.ca), **NO_BIND)
        assert "does not begin with tls: put handshake_first" in said.splitlines()[-1]


@pytest.mark.parametrize("emptied", [True, False])
async def test_after_a_restore_the_server_must_not_have_what_came_after_the_backup(
    tmp_path: Path, data_dir: Path, external: NatsServer, *, emptied: bool
) -> None:
    """Newer frames refer to records that the restore lost. Clients treat that as a rollback and stop sending."""
    async with daemon_on(data_dir, external.url) as daemon:
        place = Place(daemon.url, data_dir)
        await place.found()
        async with place.enter("ada") as ada:
            room = await ada.create_room("ops")
            await fetch_backup(context_of(ada), tmp_path / "backup", lambda *_: None)
            await room.rename("work")
            lost = await room.send("after the backup")
    again = tmp_path / "again"
    await restored(tmp_path / "backup", again)
    await external.kill()
    if emptied:
        shutil.rmtree(external.home / "js")
    external.configure(configuration(external.home, await printed(tmp_path, again)))
    await external.start()
    async with daemon_on(again, external.url) as daemon:
        place, state = Place(daemon.url, again), tmp_path / "state"
        async with place.enter("ada", state) as ada:
            assert [message async for message in (await ada.room("ops")).messages("start", follow=False)] == []
        async with place.enter("ada", state) as ada:  # a new client that only sends
            with nullcontext() if emptied else pytest.raises(LogRolledBackError, match="refers to records"):
                assert await (await ada.room("ops")).send("we go on") > lost
