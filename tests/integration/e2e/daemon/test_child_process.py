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

from tests.support.builders import identity
from tests.support.daemon import Daemon, spawn
from tests.support.directories import seen
from tests.support.internals import context_of
from tests.support.nats_server import seeming_server
from tests.support.node_options import StartDaemon
from tests.support.people import WAIT, Place
from tests.support.processes import nats_servers, no_nats_server
from unibus.crypto.encoding import b64u
from unibus.crypto.nkeys import encode_seed
from unibus.server.broker.session.services import DRAIN_WITHIN

TERM, INT, KILL, HUP = signal.SIGTERM, signal.SIGINT, signal.SIGKILL, signal.SIGHUP
CAUGHT = {TERM, INT}
ENDINGS: Sequence[tuple[signal.Signals, ...]] = [
    (KILL,),
    (signal.SIGQUIT,),
    (signal.SIGUSR1,),
    (TERM, TERM),
    (INT, TERM),
    (TERM, KILL),
    (HUP, KILL),
]


def names(signals: Sequence[signal.Signals]) -> str:
    return " ".join(number.name for number in signals)


async def take(port: int) -> None:
    """Wait until `port` can be bound. Another test may be using it briefly."""
    async with asyncio.timeout(WAIT):
        while not listened(port):  # noqa: ASYNC110 - polling
            await asyncio.sleep(0.1)


def listened(port: int) -> bool:
    with socket.socket() as free, contextlib.suppress(OSError):
        free.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)  # closed connections may be in TIME_WAIT
        free.bind(("127.0.0.1", port))
        free.listen()
        return True
    return False


@pytest.mark.parametrize("signals", ENDINGS, ids=names)
async def test_no_signal_leaves_a_child_or_a_port(
    start_daemon: StartDaemon, data_dir: Path, signals: Sequence[signal.Signals]
) -> None:
    daemon: Daemon = await start_daemon(launcher=spawn)
    assert len(nats_servers(data_dir)) == 1
    for number in signals:
        daemon.process.send_signal(number)
    status = await daemon.ended()
    assert status == 0 if CAUGHT.issuperset(signals) else status == -signals[-1]
    await no_nats_server(data_dir)
    await take(daemon.http_port)
    await take(daemon.nats_port)


@pytest.mark.parametrize("number", [HUP, signal.SIGPIPE], ids=["hup", "pipe"])
async def test_what_is_no_request_to_end_does_not_end_it(
    start_daemon: StartDaemon, data_dir: Path, number: signal.Signals
) -> None:
    daemon: Daemon = await start_daemon(launcher=spawn)
    daemon.process.send_signal(number)
    await Place(daemon.url, data_dir).found()
    assert len(nats_servers(data_dir)) == 1
    assert await daemon.stop() == 0
    assert nats_servers(data_dir) == []


def late_server(where: Path, wait: str) -> Path:
    """Write a fake nats-server that records its PID and then blocks in a shell command."""
    return seeming_server(where / "slow-nats-server", f'echo $$ >"{where}/begun"\n{wait}')


async def begun(where: Path) -> int:
    """Wait for the slow server to start and return its PID."""
    told = where / "begun"
    async with asyncio.timeout(WAIT):
        while not (told.exists() and told.read_text().endswith("\n")):  # noqa: ASYNC110 - polling
            await asyncio.sleep(0.01)
    return int(told.read_text())


def runs(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2][0] != "Z"
    except (FileNotFoundError, ProcessLookupError):
        return False


@pytest.mark.parametrize(
    ("number", "wait"),
    [(TERM, "exec sleep 60"), (INT, "sleep 60; :"), (KILL, "exec sleep 60")],
    ids=["term", "int", "kill"],
)
async def test_a_signal_ends_a_start_that_takes_long(
    data_dir: Path, tmp_path: Path, number: signal.Signals, wait: str
) -> None:
    """Neither a hung server nor the children of a wrapper script may block shutdown."""
    process = await spawn(data_dir, "--nats-server", str(late_server(tmp_path, wait)))
    try:
        child = await begun(tmp_path)
        process.send_signal(number)
        async with asyncio.timeout(WAIT):
            out, said = await process.communicate()
            while runs(child):  # noqa: ASYNC110 - cannot wait() for another process's child
                await asyncio.sleep(0.01)
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
    assert process.returncode == (-number if number == KILL else 0)
    assert out == b""
    assert b"Traceback" not in said


class Seen(NamedTuple):
    """What other local users could see of the daemon and nats-server."""

    told: list[bytes]
    modes: dict[str, str]


def look(daemon: Daemon) -> Seen:
    """Collect both processes' arguments and environments, and any non-private files."""
    pids = [daemon.process.pid, *nats_servers(daemon.data_dir)]
    assert len(pids) == 2
    told = [Path(f"/proc/{pid}/{name}").read_bytes() for pid in pids for name in ("cmdline", "environ")]
    return Seen(told, wide(daemon.data_dir))


def wide(data_dir: Path) -> dict[str, str]:
    """Return the modes of the files that group or others can access."""
    modes = seen(data_dir, lambda path: stat.S_IMODE(path.lstat().st_mode))
    assert len(modes) > 10
    return {str(path): oct(mode) for path, mode in modes.items() if mode & 0o077}


async def test_no_argument_no_environment_and_no_file_mode_shows_a_secret(
    start_daemon: StartDaemon, data_dir: Path
) -> None:
    before = os.umask(0)  # the most permissive umask
    try:
        daemon: Daemon = await start_daemon(launcher=spawn)
    finally:
        os.umask(before)
    place = Place(daemon.url, data_dir)
    token = place.token
    first = look(daemon)
    await place.found("bob")
    async with asyncio.timeout(WAIT), place.enter("ada") as ada:
        room = await ada.create_room("ops")
        await room.send("kept")
        await room.put_blob(BytesIO(bytes(100_000)), "zeros")
        key = await context_of(ada).keyring.current(room.state)
        second = look(daemon)
    await daemon.kill()
    await no_nats_server(data_dir)
    left = wide(data_dir)
    again = look(await start_daemon(launcher=spawn))
    assert [first.modes, second.modes, left, again.modes] == [{}, {}, {}, {}]
    seed = identity("ada").signing.seed
    secrets = [token, encode_seed("U", seed), seed.hex(), b64u(seed), b64u(key), key.hex()]
    told = b"\0".join([*first.told, *second.told, *again.told])
    assert str(data_dir).encode() in told, "control: the search finds non-secret values"
    assert [secret for secret in secrets if secret.encode() in told] == []


def largest_core(pid: int) -> list[str]:
    """Return the soft and hard limits on core file size."""
    lines = Path(f"/proc/{pid}/limits").read_text().splitlines()
    return next(line for line in lines if line.startswith("Max core file size")).split()[4:6]


async def test_a_crash_writes_no_core(start_daemon: StartDaemon) -> None:
    """A core dump would write keys and in-flight requests to disk."""
    daemon: Daemon = await start_daemon(launcher=spawn)
    pids = daemon.process.pid, *nats_servers(daemon.data_dir)
    assert [largest_core(pid) for pid in pids] == [["0", "0"], ["0", "0"]]


async def test_who_is_connected_is_told_to_leave_and_the_end_does_not_wait_for_who_stays(
    start_daemon: StartDaemon, data_dir: Path
) -> None:
    daemon: Daemon = await start_daemon(launcher=spawn)
    login = identity("ada").nats_login(await Place(daemon.url, data_dir).found())
    told = asyncio.Event()

    async def tell() -> None:
        told.set()

    client = await nats.connect(
        f"nats://127.0.0.1:{daemon.nats_port}",
        nkeys_seed_str=login.seed,
        token=login.token(),
        allow_reconnect=False,
        lame_duck_mode_cb=tell,
    )
    began = time.monotonic()
    assert await daemon.stop() == 0
    assert time.monotonic() - began > DRAIN_WITHIN
    assert told.is_set()
    await client.close()
    await no_nats_server(data_dir)
