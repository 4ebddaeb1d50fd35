"""The daemon under its units' system call filter. `make test-deploy` tests the real units."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.support.daemon import Daemon, spawn
from tests.support.polling import eventually
from tests.support.seccomp import forbid_copying_descriptors, forbid_setuid


def test_node_with_tls_starts_without_setuid(tmp_path: Path) -> None:
    async def start_and_stop() -> None:
        forbid_setuid()
        daemon = Daemon(await spawn(tmp_path / "data", "--tls=auto"), tmp_path / "data")
        await daemon.wait_ready()
        assert await daemon.stop() == 0, daemon.stderr

    with ThreadPoolExecutor(1) as executor:  # the filter is discarded with this thread
        executor.submit(asyncio.run, start_and_stop()).result()


def test_node_says_once_that_it_cannot_close_leftover_sockets(tmp_path: Path) -> None:
    async def start_and_stop() -> str:
        forbid_copying_descriptors()
        daemon = Daemon(await spawn(tmp_path / "data"), tmp_path / "data")
        await daemon.wait_ready()
        await eventually(lambda: "can keep its socket" in daemon.stderr)
        assert await daemon.stop() == 0, daemon.stderr
        return daemon.stderr

    with ThreadPoolExecutor(1) as executor:
        log = executor.submit(asyncio.run, start_and_stop()).result()
    (line,) = (line for line in log.splitlines() if "can keep its socket" in line)
    assert "operation not permitted" in line
    assert "allow the system call pidfd_getfd" in line
