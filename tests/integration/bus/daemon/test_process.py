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

from tests.support.builders import identity
from tests.support.bus import RunningBus
from tests.support.cli import DAEMON
from tests.support.clients import TIMEOUT
from tests.support.daemon import run_until_exit, spawn
from tests.support.processes import nats_server_pids
from unibus._errors import BootstrapTokenError, StartupError, UnreachableError
from unibus.client._http.health import fetch_health
from unibus.client.setup.bootstrap import create_bus
from unibus.deploy.ports import free_ports
from unibus.server.daemon.config.options import parse_bind
from unibus.server.data_dir import DataDir
from unibus.server.store.sqlite.files import create_private

ADA, EVE = identity("ada"), identity("eve")


def last_line(stderr: str) -> str:
    """Assert that standard error is JSON log lines followed by one error line, and return that line."""
    assert "Traceback" not in stderr
    *log, last = stderr.splitlines()
    assert all(line.startswith("{") for line in log), stderr
    assert last.startswith("unibus-membershipd: ")
    return last


def mode(path: Path) -> int:
    return stat.S_IMODE(path.stat().st_mode)


def files(directory: Path) -> list[Path]:
    return list(directory.iterdir())


async def test_bootstrap_token_is_private_and_single_use(node: RunningBus, data_dir: Path) -> None:
    daemon = await node.launch()
    token = data_dir / "bootstrap-token"
    assert (mode(token), mode(data_dir)) == (0o600, 0o700)
    secret = node.token
    for wrong in ("", "x", secret[:-1], secret + "x"):
        with pytest.raises(BootstrapTokenError):
            await create_bus(daemon.url, EVE, wrong, "eve")
    await create_bus(daemon.url, ADA, secret, "ada")
    assert token not in files(data_dir)
    with pytest.raises(BootstrapTokenError):
        await create_bus(daemon.url, EVE, secret, "eve")
    assert await daemon.stop() == 0
    restarted = await node.launch()
    assert token not in files(data_dir)
    with pytest.raises(BootstrapTokenError):
        await create_bus(restarted.url, EVE, secret, "eve")
    assert secret not in str(daemon.log) + str(restarted.log)


async def test_only_one_concurrent_bootstrap_succeeds(node: RunningBus) -> None:
    await node.launch()
    attempts = [create_bus(node.url, identity(name), node.token, name) for name in ("ada", "eve", "bob")]
    outcomes = await asyncio.gather(*attempts, return_exceptions=True)
    assert sum(isinstance(outcome, str) for outcome in outcomes) == 1


@pytest.mark.parametrize("signum", [signal.SIGTERM, signal.SIGINT], ids=["term", "int"])
async def test_signal_causes_a_clean_shutdown(node: RunningBus, data_dir: Path, signum: signal.Signals) -> None:
    daemon = await node.launch(launcher=spawn)
    await node.bootstrap("bob")
    async with asyncio.timeout(TIMEOUT), node.connect_as("ada") as ada:
        await (await ada.create_room("ops")).send("a live connection")
        daemon.process.send_signal(signum)
        assert await daemon.wait() == 0
    assert nats_server_pids(data_dir) == []
    assert not [entry for entry in daemon.log if entry["level"] in {"error", "critical"}]


async def test_acknowledged_data_survives_a_crash(node: RunningBus) -> None:
    daemon = await node.launch()
    await node.bootstrap("bob")
    async with asyncio.timeout(TIMEOUT), node.connect_as("ada") as ada:
        position = await (await ada.create_room("ops")).send("kept")
    await daemon.kill()
    await node.launch()
    async with asyncio.timeout(TIMEOUT), node.connect_as("ada") as ada:
        assert [user.handle for user in await ada.users()] == ["ada", "bob"]
        async for message in (await ada.room("ops")).messages("start"):
            assert (message.text, message.position) == ("kept", position)
            break


async def test_data_directory_is_locked(node: RunningBus, data_dir: Path) -> None:
    daemon = await node.launch()
    status, stderr = await run_until_exit(data_dir)
    assert status == 1
    assert f"process {daemon.process.pid}" in last_line(stderr)
    assert "--data-dir" in stderr
    assert len(nats_server_pids(data_dir)) == 1
    assert daemon.process.returncode is None


def move(data_dir: Path) -> None:
    data_dir.rename(data_dir.with_name("moved"))


def replace(data_dir: Path) -> None:
    move(data_dir)
    data_dir.mkdir(mode=0o700)
    (data_dir / "lock").touch()


@pytest.mark.parametrize("change", [move, replace])
async def test_exits_when_the_data_directory_is_moved(
    node: RunningBus, data_dir: Path, change: Callable[[Path], None]
) -> None:
    daemon = await node.launch()
    change(data_dir)
    assert await daemon.wait() == 1
    assert f"the data directory {data_dir} was moved, replaced or deleted" in last_line(daemon.stderr)
    assert nats_server_pids(data_dir) == []


@pytest.mark.parametrize(
    ("flag", "value", "message"),
    [
        ("--http-bind", "192.0.2.1:0", "--http-bind 192.0.2.1:0: cannot assign requested address; use another address"),
        ("--http-bind", "no.such.host.invalid:0", "cannot listen on --http-bind no.such.host.invalid:0"),
        ("--nats-bind", "192.0.2.1:0", "--nats-bind 192.0.2.1:0: cannot assign requested address; choose another"),
        ("--nats-server", "/nowhere/nats-server", "/nowhere/nats-server"),
        (
            "--data-dir",
            "/proc/nowhere",
            "/proc/nowhere: no such file or directory; use another --data-dir",
        ),
    ],
)
async def test_unusable_option_fails_startup(data_dir: Path, flag: str, value: str, message: str) -> None:
    status, stderr = await run_until_exit(data_dir, flag, value)
    assert status == 1
    assert message in last_line(stderr)
    assert nats_server_pids(data_dir) == []


async def test_environment_sets_options_except_version(data_dir: Path) -> None:
    status, stderr = await run_until_exit(data_dir, UNIBUS_VERSION="1.2.3", UNIBUS_ROUTES="nats://elsewhere:6250")
    assert status == os.EX_CONFIG
    assert "--routes requires --cluster-name" in last_line(stderr)


async def test_initialized_kv_node_prints_no_bootstrap_hint(node: RunningBus) -> None:
    first = await node.launch("--store", "kv")
    await first.wait_for_log("this bus has no users yet")
    await create_bus(first.url, ADA, node.token, "ada")
    assert await first.stop() == 0
    restarted = await node.launch("--store", "kv")
    assert await restarted.stop() == 0
    assert restarted.process.stdout is not None
    assert b"no users" not in restarted.banner + await restarted.process.stdout.read()


@pytest.mark.parametrize("output", [">/dev/full", "<&- >&-"])
@pytest.mark.slow
async def test_serves_with_unwritable_stdout(data_dir: Path, output: str) -> None:
    http, nats = free_ports(2)
    flags = ["--data-dir", str(data_dir), "--http-bind", f"127.0.0.1:{http}", "--nats-bind", f"127.0.0.1:{nats}"]
    command = ["/bin/sh", "-c", f'exec "$@" {output}', "sh", str(DAEMON), *flags]
    process = await asyncio.create_subprocess_exec(*command, stderr=asyncio.subprocess.PIPE)
    try:
        async with asyncio.timeout(TIMEOUT):
            while True:
                with contextlib.suppress(UnreachableError):
                    assert (await fetch_health(f"http://127.0.0.1:{http}", TIMEOUT)).status == "ok"
                    break
                await asyncio.sleep(0.05)
            await asyncio.sleep(0.5)  # the banner is printed after the listeners start
            process.terminate()
            _, stderr = await process.communicate()
    finally:
        with contextlib.suppress(ProcessLookupError):
            process.kill()
        await process.wait()
    assert process.returncode == 0, stderr.decode()
    assert b"Traceback" not in stderr


@pytest.mark.parametrize(
    "text", ["", ":", "8470", "127.0.0.1", ":8470", "127.0.0.1:", "127.0.0.1:http", "127.0.0.1:65536", "127.0.0.1:²"]
)
def test_malformed_bind_address_is_rejected(text: str) -> None:
    with pytest.raises(StartupError, match=r"--nats-bind must be HOST:PORT, such as 0\.0\.0\.0:8470"):
        parse_bind(text, "--nats-bind")


@pytest.mark.parametrize("flag", ["--http-bind", "--nats-bind"])
async def test_port_in_use_is_reported(data_dir: Path, flag: str) -> None:
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        listener.listen()
        address = f"127.0.0.1:{listener.getsockname()[1]}"
        status, stderr = await run_until_exit(data_dir, flag, address)
    assert status == 1
    last = last_line(stderr)
    assert f"cannot listen on {flag} {address}: address already in use; " in last
    assert nats_server_pids(data_dir) == []


@pytest.fixture
def corrupt_data_dir(data_dir: Path) -> Path:
    with DataDir(data_dir):
        (data_dir / "unibus.sqlite3").write_bytes(b"this is no database " * 500)
    return data_dir


async def test_corrupt_store_is_reported(corrupt_data_dir: Path) -> None:
    status, stderr = await run_until_exit(corrupt_data_dir)
    assert status == 1
    assert "unibus.sqlite3 is not a unibus store, or is damaged" in last_line(stderr)
    assert nats_server_pids(corrupt_data_dir) == []


def test_unreadable_store_is_reported(data_dir: Path) -> None:
    store = data_dir / "unibus.sqlite3"
    with DataDir(data_dir):
        create_private(store)
    store.chmod(0)
    # Root ignores file modes unless it drops its capabilities.
    drop_privileges = () if os.geteuid() else ("setpriv", "--bounding-set=-all", "--inh-caps=-all")
    command = (*drop_privileges, sys.executable, "-m", "unibus.server.daemon", "--data-dir", data_dir)
    result = subprocess.run(command, capture_output=True, text=True, check=False, timeout=TIMEOUT)
    assert f"cannot use {store} as the store: permission denied" in last_line(result.stderr)
    assert result.returncode == 1
