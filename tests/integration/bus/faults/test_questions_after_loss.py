"""A question that was open while the bus lost frames is never approved, because a denial may be among those frames."""

import os
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.support.bus import RunningBus, run_bus
from tests.support.disk_damage import first_block, flip_bit
from tests.support.polling import eventually
from tests.support.restore import restore_backdated
from unibus.client._attention.asker import may_be_refused
from unibus.model.subjects import STREAM
from unibus.server.broker.stream.loss import CHECKPOINT_FILE, read_checkpoint


@pytest.fixture
async def bus(tmp_path: Path) -> AsyncIterator[RunningBus]:
    async with run_bus(tmp_path / "data", users=["ada", "bob", "cyd"]) as bus:
        async with bus.connect_as("ada") as ada:
            room = await ada.create_room("ops")
            await room.add("bob")
            await room.add("cyd")
        yield bus


async def ask(bus, timeout=600):
    async with bus.connect_as("ada") as ada:
        return (await (await ada.room("ops")).send_question("Deploy?", ["bob", "cyd"], timeout=timeout)).id


async def deny(bus, question):
    """Deny as bob, and return the frame's number once the node's checkpoint includes that frame."""
    async with bus.connect_as("bob") as bob:
        receipt = await (await bob.room("ops")).send("deny", reply_to=question)
    await eventually(lambda: read_checkpoint(bus.data_dir / CHECKPOINT_FILE).last == receipt.sequence)
    return receipt.sequence


async def approve(bus, question):
    """Approve as cyd, and return the status that the asker gets."""
    async with bus.connect_as("ada") as ada, bus.connect_as("cyd") as cyd:
        await (await cyd.room("ops")).send("approve", reply_to=question)
        return (await (await ada.room("ops")).wait_for_decision(question)).status


async def accept_loss(bus):
    supervisor = bus.node.broker.supervisor
    await supervisor.loss_detector.update(supervisor.running().conns)
    assert bus.node.broker.status().data_loss
    (bus.data_dir / CHECKPOINT_FILE).unlink()
    await supervisor.loss_detector.update(supervisor.running().conns)
    assert bus.node.broker.status().data_loss is None


async def restart_with_damage(bus, frame):
    await bus.stop()
    if frame is not None:
        flip_bit(first_block(bus.data_dir, "messages"), occurrence=frame - 1)
    await bus.start()
    await eventually(lambda: any(replica.damaged for replica in bus.node.broker.status().replicas))


async def test_store_loses_its_end(bus):
    denied = await ask(bus)
    await deny(bus, denied)
    short = await ask(bus, timeout=1)
    early = await ask(bus)
    late = await ask(bus)
    block = first_block(bus.data_dir, "messages")
    size = block.stat().st_size
    for question in (short, early, late):
        await deny(bus, question)
    await bus.stop()
    os.truncate(block, size)
    await bus.start()

    assert await approve(bus, await ask(bus)) == "approved"
    assert await approve(bus, denied) == "refused"
    assert await approve(bus, early) == "withdrawn"
    await accept_loss(bus)
    assert await approve(bus, late) == "withdrawn"
    async with bus.connect_as("ada") as ada:
        decision = await (await ada.room("ops")).wait_for_decision(short)
    assert (decision.status, may_be_refused(decision)) == ("expired", True)


async def test_backup_from_before_the_denial_is_restored(bus, tmp_path):
    question = await ask(bus)
    async with bus.connect_as("ada") as ada:
        await ada.admin.backup(tmp_path / "backup")
    await deny(bus, question)
    await restore_backdated(tmp_path / "backup", tmp_path / "restored")
    async with run_bus(tmp_path / "restored") as restored:
        assert await approve(restored, question) == "withdrawn"


async def test_loss_without_a_discontinuity_still_counts_after_it_was_accepted(bus):
    """Every loss in a cluster is of this kind."""
    question = await ask(bus)
    denial = await deny(bus, question)
    js = bus.node.broker.supervisor.running().conns.js
    await js.request(f"STREAM.MSG.DELETE.{STREAM}", {"seq": denial})
    await accept_loss(bus)
    assert await approve(bus, await ask(bus)) == "approved"
    assert await approve(bus, question) == "withdrawn"


async def test_scrubber_finds_the_denial_damaged(bus):
    question = await ask(bus)
    denial = await deny(bus, question)
    await ask(bus)
    await restart_with_damage(bus, denial)
    reports = []
    async with bus.connect_as("ada") as ada:
        await (await ada.room("ops")).history(on_rejected=reports.append)
    assert ["may be missing" in report.summary for report in reports] == [True]
    assert await approve(bus, question) == "withdrawn"

    new_question = await ask(bus)
    await eventually(lambda: read_checkpoint(bus.data_dir / CHECKPOINT_FILE).unrepaired)
    await restart_with_damage(bus, None)  # the same damage is found again
    assert await approve(bus, new_question) == "approved"
