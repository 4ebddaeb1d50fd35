"""Detection of message loss. Intentional purges do not count."""

import json
import os
import signal
from pathlib import Path

import pytest

from tests.support.broker.harness import ROOM, BrokerHarness, LogRecorder, TablePolicy, build_broker
from tests.support.processes import nats_server_pids
from unibus._errors import StartupError
from unibus.server.broker.settings.options import BrokerOptions
from unibus.server.broker.stream.loss import CHECKPOINT_FILE, StreamCheckpoint


async def test_retention_is_not_a_loss(harness: BrokerHarness, tmp_path: Path) -> None:
    async with harness.connect(harness.member(ROOM)) as alice_conn:
        for _ in range(20):
            await alice_conn.publish(data=os.urandom(1000))
        await harness.broker.apply_retention(ROOM, None, 5000)
        (pid,) = nats_server_pids(tmp_path)
        os.kill(pid, signal.SIGKILL)
        await harness.log.wait_for("nats-server restarted")
    assert harness.broker.status().data_loss is None


async def test_removing_checkpoint_clears_loss(tmp_path: Path) -> None:
    (tmp_path / CHECKPOINT_FILE).write_text(StreamCheckpoint(last=7).model_dump_json())
    for expect_loss in (True, False):
        broker = build_broker(BrokerOptions(tmp_path, port=0), TablePolicy(), LogRecorder().logger)
        await broker.start()
        loss = broker.status().data_loss
        (tmp_path / CHECKPOINT_FILE).unlink()
        await broker.stop()
        assert (loss is not None) is expect_loss


async def test_checkpoint_keeps_unknown_members(tmp_path: Path) -> None:
    (tmp_path / CHECKPOINT_FILE).write_text('{"later": {"a": 1}}')
    broker = build_broker(BrokerOptions(tmp_path, port=0), TablePolicy(), LogRecorder().logger)
    await broker.start()
    await broker.stop()
    saved = json.loads((tmp_path / CHECKPOINT_FILE).read_text())
    assert (saved["later"], saved["messages"]) == ({"a": 1}, 0)


async def test_unreadable_checkpoint_fails_startup(tmp_path: Path) -> None:
    (tmp_path / CHECKPOINT_FILE).write_text("{")
    with pytest.raises(StartupError, match=f"{CHECKPOINT_FILE} cannot be read: remove it"):
        await build_broker(BrokerOptions(tmp_path, port=0), TablePolicy(), LogRecorder().logger).start()
