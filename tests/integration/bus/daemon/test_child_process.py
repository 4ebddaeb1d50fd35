"""nats-server never outlives the daemon, and neither process exposes secrets."""

import asyncio
import contextlib
import os
import signal
import socket
import stat
import time
from collections.abc import Sequence
from io import BytesIO
from pathlib import Path
from typing import NamedTuple

import nats
import pytest

from tests.support.builders import identity, user
from tests.support.bus import RunningBus
from tests.support.clients import TIMEOUT
from tests.support.daemon import Daemon, spawn
from tests.support.directories import map_tree
from tests.support.internals import context_of, state_of
from tests.support.nats_server import write_fake_server
from tests.support.polling import eventually
from tests.support.processes import nats_server_pids, wait_nats_server_exit
from unibus.crypto.encoding import b64u
from unibus.crypto.nkeys import encode_seed
from unibus.server.broker.session.services import DRAIN_TIMEOUT

TERM, INT, KILL, HUP = signal.SIGTERM, signal.SIGINT, signal.SIGKILL, signal.SIGHUP
HANDLED_SIGNALS = {TERM, INT}
SIGNAL_SEQUENCES: Sequence[tuple[signal.Signals, ...]] = [
    (KILL,),
    (signal.SIGQUIT,),
    (signal.SIGUSR1,),
    (TERM, TERM),
    (INT, TERM),
    (TERM, KILL),
    (HUP, KILL),
]


def signal_names(signals: Sequence[signal.Signals]) -> str:
    return " ".join(signum.name for signum in signals)


async def wait_port_free(port: int) -> None:
    """Wait until `port` can be bound. Another test may be using it briefly."""
    await eventually(lambda: can_listen(port))


def can_listen(port: int) -> bool:
    with socket.socket() as listener, contextlib.suppress(OSError):
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)  # closed connections may be in TIME_WAIT
        listener.bind(("127.0.0.1", port))
        listener.listen()
        return True
    return False


@pytest.mark.parametrize("signals", SIGNAL_SEQUENCES, ids=signal_names)
@pytest.mark.slow
async def test_signals_leave_no_child_or_bound_port(
    node: RunningBus, data_dir: Path, signals: Sequence[signal.Signals]
) -> None:
    daemon = await node.launch(launcher=spawn)
    assert len(nats_server_pids(data_dir)) == 1
    for signum in signals:
        daemon.process.send_signal(signum)
    status = await daemon.wait()
    assert status == 0 if HANDLED_SIGNALS.issuperset(signals) else status == -signals[-1]
    await wait_nats_server_exit(data_dir)
    await wait_port_free(daemon.http_port)
    await wait_port_free(daemon.nats_port)


@pytest.mark.parametrize("signum", [HUP, signal.SIGPIPE], ids=["hup", "pipe"])
@pytest.mark.slow
async def test_sighup_and_sigpipe_do_not_stop_the_daemon(
    node: RunningBus, data_dir: Path, signum: signal.Signals
) -> None:
    daemon = await node.launch(launcher=spawn)
    daemon.process.send_signal(signum)
    await node.bootstrap()
    assert len(nats_server_pids(data_dir)) == 1
    assert await daemon.stop() == 0
    assert nats_server_pids(data_dir) == []


def write_slow_server(directory: Path, command: str) -> Path:
    """Write a fake nats-server that records its PID and then blocks in a shell command."""
    return write_fake_server(directory / "slow-nats-server", f'echo $$ >"{directory}/started"\n{command}')


async def wait_for_pid(directory: Path) -> int:
    """Wait for the slow server to start and return its PID."""
    pid_file = directory / "started"
    await eventually(lambda: pid_file.exists() and pid_file.read_text().endswith("\n"))
    return int(pid_file.read_text())


def is_running(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2][0] != "Z"
    except FileNotFoundError, ProcessLookupError:
        return False


@pytest.mark.parametrize(
    ("signum", "command"),
    [(TERM, "exec sleep 60"), (INT, "sleep 60; :"), (KILL, "exec sleep 60")],
    ids=["term", "int", "kill"],
)
@pytest.mark.slow
async def test_signal_interrupts_a_slow_startup(
    data_dir: Path, tmp_path: Path, signum: signal.Signals, command: str
) -> None:
    """Neither a hung server nor the children of a wrapper script may block shutdown."""
    process = await spawn(data_dir, "--nats-server", str(write_slow_server(tmp_path, command)))
    try:
        child = await wait_for_pid(tmp_path)
        process.send_signal(signum)
        async with asyncio.timeout(TIMEOUT):
            stdout, stderr = await process.communicate()
            await eventually(lambda: not is_running(child))
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
    assert process.returncode == (-signum if signum == KILL else 0)
    assert stdout == b""
    assert b"Traceback" not in stderr


class Exposure(NamedTuple):
    """What other local users could see of the daemon and nats-server."""

    process_data: list[bytes]
    modes: dict[str, str]


def inspect_exposure(daemon: Daemon) -> Exposure:
    """Collect both processes' arguments and environments, and any non-private files."""
    pids = [daemon.process.pid, *nats_server_pids(daemon.data_dir)]
    assert len(pids) == 2
    process_data = [Path(f"/proc/{pid}/{name}").read_bytes() for pid in pids for name in ("cmdline", "environ")]
    return Exposure(process_data, non_private_files(daemon.data_dir))


def non_private_files(data_dir: Path) -> dict[str, str]:
    """Return the modes of the files that group or others can access."""
    modes = map_tree(data_dir, lambda path: stat.S_IMODE(path.lstat().st_mode))
    assert len(modes) > 10
    return {str(path): oct(mode) for path, mode in modes.items() if mode & 0o077}


async def test_arguments_environment_and_file_modes_expose_no_secrets(node: RunningBus, data_dir: Path) -> None:
    umask = os.umask(0)  # the most permissive umask
    try:
        daemon = await node.launch(launcher=spawn)
    finally:
        os.umask(umask)
    token = node.token
    first = inspect_exposure(daemon)
    await node.bootstrap("bob")
    async with asyncio.timeout(TIMEOUT), node.connect_as("ada") as ada:
        room = await ada.create_room("ops")
        await room.send("kept")
        await room.put_blob(BytesIO(bytes(100_000)), "zeros")
        key = await context_of(ada).keyring.get_current_key(state_of(room))
        second = inspect_exposure(daemon)
    await daemon.kill()
    await wait_nats_server_exit(data_dir)
    modes_after_crash = non_private_files(data_dir)
    after_restart = inspect_exposure(await node.launch(launcher=spawn))
    assert [first.modes, second.modes, modes_after_crash, after_restart.modes] == [{}, {}, {}, {}]
    seed = identity("ada").signing.seed
    secrets = [token, encode_seed("U", seed), seed.hex(), b64u(seed), b64u(key), key.hex()]
    process_data = b"\0".join([*first.process_data, *second.process_data, *after_restart.process_data])
    assert str(data_dir).encode() in process_data, "control: the search finds non-secret values"
    assert [secret for secret in secrets if secret.encode() in process_data] == []


def core_limits(pid: int) -> list[str]:
    """Return the soft and hard limits on core file size."""
    lines = Path(f"/proc/{pid}/limits").read_text().splitlines()
    return next(line for line in lines if line.startswith("Max core file size")).split()[4:6]


async def test_core_dumps_are_disabled(node: RunningBus) -> None:
    """A core dump would write keys and in-flight requests to disk."""
    daemon = await node.launch(launcher=spawn)
    pids = daemon.process.pid, *nats_server_pids(daemon.data_dir)
    assert [core_limits(pid) for pid in pids] == [["0", "0"], ["0", "0"]]


@pytest.mark.slow
async def test_shutdown_notifies_clients_and_completes_if_they_stay(node: RunningBus, data_dir: Path) -> None:
    daemon = await node.launch(launcher=spawn)
    login = identity("ada").nats_login(await node.bootstrap(), user("ada"))
    notified = asyncio.Event()

    async def on_lame_duck() -> None:
        notified.set()

    client = await nats.connect(
        f"nats://127.0.0.1:{daemon.nats_port}",
        nkeys_seed_str=login.seed,
        token=login.token(),
        allow_reconnect=False,
        lame_duck_mode_cb=on_lame_duck,
    )
    started_at = time.monotonic()
    assert await daemon.stop() == 0
    assert time.monotonic() - started_at > DRAIN_TIMEOUT
    assert notified.is_set()
    await client.close()
    await wait_nats_server_exit(data_dir)
