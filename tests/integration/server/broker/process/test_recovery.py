"""A nats-server that needs long to recover its store, during which it does not listen."""

import asyncio
import itertools
import re
from collections.abc import Coroutine
from pathlib import Path

import pytest

from tests.support.broker.blocks import BLOCK_BYTES
from tests.support.broker.harness import LogRecorder, TablePolicy, build_broker
from tests.support.polling import eventually
from unibus._errors import StartupError
from unibus._machine.server_layout import NODE_START_TIMEOUT, RECOVERY_TIMEOUT
from unibus.server.broker.process import binary
from unibus.server.broker.process.nats_process import NatsProcess
from unibus.server.broker.process.temporary import temporary_nats
from unibus.server.broker.settings.options import BrokerOptions
from unibus.server.daemon.sd_notify import STALL_TIMEOUT

DEPLOY = Path(__file__).parents[5] / "deploy"
WRAPPER = """#!/bin/sh
if [ $# = 2 ] && [ "$1" = -c ]; then
    : >"$0.recovering"
    while [ -e "$0.recovering" ]; do /bin/sleep 0.05; done
fi
exec {program} "$@"
"""


class SlowServer:
    """Holds back the real nats-server while the event loop's clock moves forward."""

    def __init__(self, directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        wrapper = directory / "slow"
        wrapper.write_text(WRAPPER.format(program=binary.find(None)))
        wrapper.chmod(0o700)
        self.options = BrokerOptions(directory, port=0, binary=wrapper)
        self._marker = directory / "slow.recovering"
        self._monkeypatch = monkeypatch

    async def run(self, start: Coroutine[object, object, None], recovery_seconds: float) -> None:
        task = asyncio.create_task(start)
        await eventually(self._marker.exists)
        await asyncio.gather(*(other for other in asyncio.all_tasks() if other.get_name() == "config digest"))
        await asyncio.sleep(0.1)
        loop = asyncio.get_running_loop()
        clock = loop.time
        self._monkeypatch.setattr(loop, "time", lambda: clock() + recovery_seconds)
        await asyncio.sleep(0.1)
        self._marker.unlink()
        await task


@pytest.fixture
def server(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> SlowServer:
    return SlowServer(tmp_path, monkeypatch)


async def start_broker(options: BrokerOptions, log: LogRecorder) -> None:
    broker = build_broker(options, TablePolicy(), log.logger)
    await broker.start()
    try:
        assert broker.status().ready
        await log.wait_for("waiting for nats-server to recover its store")
    finally:
        await broker.stop()


def test_broker_waits_and_says_why(server: SlowServer) -> None:
    asyncio.run(server.run(start_broker(server.options, LogRecorder()), 1800))


def test_broker_gives_up_in_the_end(server: SlowServer) -> None:
    with pytest.raises(StartupError, match=r"did not recover its store within 360\d s"):
        asyncio.run(server.run(start_broker(server.options, LogRecorder()), 3600))


@pytest.fixture
def still_reading(monkeypatch: pytest.MonkeyPatch) -> None:
    totals = itertools.count(step=BLOCK_BYTES)
    monkeypatch.setattr(NatsProcess, "count_bytes_read", lambda _: next(totals))


@pytest.mark.usefixtures("still_reading")
def test_broker_waits_for_hours_while_nats_server_reads(server: SlowServer) -> None:
    asyncio.run(server.run(start_broker(server.options, LogRecorder()), 5 * 3600))


@pytest.mark.usefixtures("still_reading")
def test_broker_gives_up_although_nats_server_reads(server: SlowServer) -> None:
    with pytest.raises(StartupError, match="did not recover its store within 21600 s"):
        asyncio.run(server.run(start_broker(server.options, LogRecorder()), RECOVERY_TIMEOUT))


def test_temporary_server_waits(server: SlowServer) -> None:
    async def start() -> None:
        async with temporary_nats(server.options, server.options.run_dir) as temporary:
            assert temporary.conns.core.is_connected

    asyncio.run(server.run(start(), 1800))


def test_systemd_waits_longer_than_the_daemon() -> None:
    assert STALL_TIMEOUT > RECOVERY_TIMEOUT
    for unit in ("unibus-membershipd.service", "cluster/membershipd-cluster.service"):
        (seconds,) = re.findall(r"TimeoutStartSec=(\d+)", (DEPLOY / unit).read_text())
        assert int(seconds) == NODE_START_TIMEOUT > RECOVERY_TIMEOUT
