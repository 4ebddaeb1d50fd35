"""Daemon startup, startup errors and shutdown."""

import asyncio
import contextlib
import os
import signal
import socket
import stat
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.integration.cli.commands import DAEMON
from tests.support.builders import identity
from tests.support.daemon import refused, spawn
from tests.support.node_options import StartDaemon
from tests.support.people import WAIT, Place
from tests.support.processes import nats_servers
from unibus.client._http.health import fetch_health
from unibus.client.identities.bootstrap import create_bus
from unibus.deploy.ports import free_ports
from unibus.errors import BootstrapTokenError, StartupError, UnreachableError
from unibus.server.daemon.config.options import parse_bind
from unibus.server.store.sqlite.files import make_private

ADA, EVE = identity("ada"), identity("eve")


def last_line(said: str) -> str:
    """Assert that standard error is JSON log lines followed by one error line, and return that line."""
    assert "Traceback" not in said
    *log, last = said.splitlines()
    assert all(line.startswith("{") for line in log), said
    assert last.startswith("unibus-membershipd: ")
    return last


def mode(path: Path) -> int:
    return stat.S_IMODE(path.stat().st_mode)


def files(directory: Path) -> list[Path]:
    return list(directory.iterdir())


async def test_the_bootstrap_token_is_private_works_once_and_is_gone_after(
    start_daemon: StartDaemon, data_dir: Path
) -> None:
    daemon = await start_daemon()
    token = data_dir / "bootstrap-token"
    assert (mode(token), mode(data_dir)) == (0o600, 0o700)
    secret = Place(daemon.url, data_dir).token
    for wrong in ("", "x", secret[:-1], secret + "x"):
        with pytest.raises(BootstrapTokenError):
            await create_bus(daemon.url, EVE, wrong, "eve")
    await create_bus(daemon.url, ADA, secret, "ada")
    assert token not in files(data_dir)
    with pytest.raises(BootstrapTokenError):
        await create_bus(daemon.url, EVE, secret, "eve")
    assert await daemon.stop() == 0
    again = await start_daemon()
    assert token not in files(data_dir)
    with pytest.raises(BootstrapTokenError):
        await create_bus(again.url, EVE, secret, "eve")
    assert secret not in str(daemon.log) + str(again.log)


async def test_of_two_founders_with_the_token_one_is_first(start_daemon: StartDaemon, data_dir: Path) -> None:
    place = Place((await start_daemon()).url, data_dir)
    founders = [create_bus(place.url, identity(name), place.token, name) for name in ("ada", "eve", "bob")]
    outcomes = await asyncio.gather(*founders, return_exceptions=True)
    assert sum(isinstance(outcome, str) for outcome in outcomes) == 1


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT], ids=["term", "int"])
async def test_a_signal_ends_it_well_and_leaves_no_child(
    start_daemon: StartDaemon, data_dir: Path, number: signal.Signals
) -> None:
    daemon = await start_daemon(launcher=spawn)
    await Place(daemon.url, data_dir).found("bob")
    async with asyncio.timeout(WAIT), Place(daemon.url, data_dir).enter("ada") as ada:
        await (await ada.create_room("ops")).send("a live connection")
        daemon.process.send_signal(number)
        assert await daemon.ended() == 0
    assert nats_servers(data_dir) == []
    assert not [entry for entry in daemon.log if entry["level"] in {"error", "critical"}]


async def test_what_was_acknowledged_is_there_after_a_restart(start_daemon: StartDaemon, data_dir: Path) -> None:
    daemon = await start_daemon()
    place = Place(daemon.url, data_dir)
    await place.found("bob")
    async with asyncio.timeout(WAIT), place.enter("ada") as ada:
        position = await (await ada.create_room("ops")).send("kept")
    await daemon.kill()
    place = Place((await start_daemon()).url, data_dir)
    async with asyncio.timeout(WAIT), place.enter("ada") as ada:
        assert [user.handle for user in await ada.users()] == ["ada", "bob"]
        async for message in (await ada.room("ops")).messages("start"):
            assert (message.text, message.position) == ("kept", position)
            break


async def test_a_second_daemon_on_the_same_data_is_refused(start_daemon: StartDaemon, data_dir: Path) -> None:
    daemon = await start_daemon()
    status, said = await refused(data_dir)
    assert status == 1
    assert f"process {daemon.process.pid}" in last_line(said)
    assert "--data-dir" in said
    assert len(nats_servers(data_dir)) == 1
    assert daemon.process.returncode is None


def move(data_dir: Path) -> None:
    data_dir.rename(data_dir.with_name("moved"))


def replace(data_dir: Path) -> None:
    move(data_dir)
    data_dir.mkdir(mode=0o700)
    (data_dir / "lock").touch()


@pytest.mark.parametrize("change", [move, replace])
async def test_it_ends_when_its_data_is_moved_away_under_it(
    start_daemon: StartDaemon, data_dir: Path, change: Callable[[Path], None]
) -> None:
    daemon = await start_daemon()
    change(data_dir)
    assert await daemon.ended() == 1
    assert f"the data directory {data_dir} was moved, replaced or deleted" in last_line(daemon.said)
    assert nats_servers(data_dir) == []


@pytest.mark.parametrize(
    ("flag", "value", "words"),
    [
        ("--http-bind", "192.0.2.1:0", "--http-bind 192.0.2.1:0: cannot assign requested address; use another address"),
        ("--http-bind", "no.such.host.invalid:0", "cannot listen on --http-bind no.such.host.invalid:0"),
        ("--nats-bind", "192.0.2.1:0", "--nats-bind 192.0.2.1:0: cannot assign requested address; name another"),
        ("--nats-server", "/nowhere/nats-server", "/nowhere/nats-server"),
        (
            "--data-dir",
            "/proc/nowhere",
            "/proc/nowhere: no such file or directory; use another --data-dir",
        ),
    ],
)
async def test_what_cannot_be_is_refused_by_name(data_dir: Path, flag: str, value: str, words: str) -> None:
    status, said = await refused(data_dir, flag, value)
    assert status == 1
    assert words in last_line(said)
    assert nats_servers(data_dir) == []


async def test_variables_are_as_good_as_flags_but_for_the_version_that_somebody_deploys(data_dir: Path) -> None:
    status, said = await refused(data_dir, UNIBUS_VERSION="1.2.3", UNIBUS_ROUTES="nats://elsewhere:6250")
    assert status == 1
    assert "--routes requires --cluster-name" in last_line(said)


async def test_a_node_with_a_kv_does_not_say_at_each_start_that_its_bus_has_no_users(
    start_daemon: StartDaemon, data_dir: Path
) -> None:
    first = await start_daemon("--store", "kv")
    await first.heard("this bus has no users yet")
    await create_bus(first.url, ADA, Place(first.url, data_dir).token, "ada")
    assert await first.stop() == 0
    again = await start_daemon("--store", "kv")
    assert await again.stop() == 0
    assert again.process.stdout is not None
    assert b"no users" not in again.greeting + await again.process.stdout.read()


@pytest.mark.parametrize("output", [">/dev/full", "<&- >&-"])
async def test_who_cannot_say_where_it_listens_serves_all_the_same(data_dir: Path, output: str) -> None:
    http, nats = free_ports(2)
    flags = ["--data-dir", str(data_dir), "--http-bind", f"127.0.0.1:{http}", "--nats-bind", f"127.0.0.1:{nats}"]
    command = ["/bin/sh", "-c", f'exec "$@" {output}', "sh", str(DAEMON), *flags]
    process = await asyncio.create_subprocess_exec(*command, stderr=asyncio.subprocess.PIPE)
    try:
        async with asyncio.timeout(WAIT):
            while True:
                with contextlib.suppress(UnreachableError):
                    assert (await fetch_health(f"http://127.0.0.1:{http}", WAIT)).status == "ok"
                    break
                await asyncio.sleep(0.05)
            await asyncio.sleep(0.5)  # the banner is printed after the listeners start
            process.terminate()
            _, said = await process.communicate()
    finally:
        with contextlib.suppress(ProcessLookupError):
            process.kill()
        await process.wait()
    assert process.returncode == 0, said.decode()
    assert b"Traceback" not in said


@pytest.mark.parametrize(
    "text", ["", ":", "8470", "127.0.0.1", ":8470", "127.0.0.1:", "127.0.0.1:http", "127.0.0.1:65536", "127.0.0.1:²"]
)
def test_an_address_of_another_form_is_refused_by_its_flag(text: str) -> None:
    with pytest.raises(StartupError, match=r"--nats-bind must be HOST:PORT, such as 0\.0\.0\.0:8470"):
        parse_bind(text, "--nats-bind")


@pytest.mark.parametrize("flag", ["--http-bind", "--nats-bind"])
async def test_a_port_that_is_taken_is_named(data_dir: Path, flag: str) -> None:
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        taken.listen()
        where = f"127.0.0.1:{taken.getsockname()[1]}"
        status, said = await refused(data_dir, flag, where)
    assert status == 1
    last = last_line(said)
    assert f"cannot listen on {flag} {where}: address already in use; " in last
    assert nats_servers(data_dir) == []


@pytest.fixture
def spoiled(data_dir: Path) -> Path:
    data_dir.mkdir()
    (data_dir / "unibus.sqlite3").write_bytes(b"this is no database " * 500)
    return data_dir


async def test_a_store_that_is_none_is_named(spoiled: Path) -> None:
    status, said = await refused(spoiled)
    assert status == 1
    assert "unibus.sqlite3" in last_line(said) or "store" in last_line(said)
    assert nats_servers(spoiled) == []


@pytest.mark.system
def test_a_store_of_another_user_is_named(data_dir: Path) -> None:
    store = data_dir / "unibus.sqlite3"
    make_private(store)
    store.chmod(0)
    # Root ignores file modes unless it drops its capabilities.
    as_anybody = () if os.geteuid() else ("setpriv", "--bounding-set=-all", "--inh-caps=-all")
    command = (*as_anybody, sys.executable, "-m", "unibus.server.daemon", "--data-dir", data_dir)
    ended = subprocess.run(command, capture_output=True, text=True, check=False, timeout=WAIT)
    assert f"cannot use {store} as the store: permission denied" in last_line(ended.stderr)
    assert ended.returncode == 1
