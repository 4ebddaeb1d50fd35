"""Detection of message loss. Intentional purges do not count."""

import os
import signal
from pathlib import Path

import pytest

from tests.integration.server.broker.stage import ROOM, Logbook, Stage, TablePolicy
from tests.support.processes import nats_servers
from unibus.errors import StartupError
from unibus.server.broker.broker import Broker
from unibus.server.broker.options import BrokerOptions
from unibus.server.broker.stream.loss import MARK, Mark


async def test_what_a_room_no_longer_keeps_is_no_loss(stage: Stage, tmp_path: Path) -> None:
    async with stage.connect(stage.member(ROOM)) as a:
        for _ in range(20):
            await a.publish(data=os.urandom(1000))
        await stage.plane.retain(ROOM, None, 5000)
        (pid,) = nats_servers(tmp_path)
        os.kill(pid, signal.SIGKILL)
        await stage.log.heard("nats-server restarted")
    assert stage.plane.status().data_loss is None


async def test_a_loss_is_dealt_with_by_taking_the_file_away_also_while_the_bus_runs(tmp_path: Path) -> None:
    (tmp_path / MARK).write_text(Mark(last=7).model_dump_json())
    for told in (True, False):
        plane = Broker(BrokerOptions(tmp_path, port=0), TablePolicy(), Logbook().logger)
        await plane.start()
        loss = plane.status().data_loss
        (tmp_path / MARK).unlink()
        await plane.stop()
        assert (loss is not None) is told


async def test_a_mark_that_cannot_be_read_is_named_and_not_taken_for_none(tmp_path: Path) -> None:
    (tmp_path / MARK).write_text("{")
    with pytest.raises(StartupError, match=f"{MARK} cannot be read: remove it"):
        await Broker(BrokerOptions(tmp_path, port=0), TablePolicy(), Logbook().logger).start()
