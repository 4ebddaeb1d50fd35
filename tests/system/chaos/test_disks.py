"""A leader's files are damaged while clients keep working."""

import asyncio
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.support.disk_damage import first_block, flip_bit, truncate
from tests.system.chaos.conftest import RECOVERY_TIMEOUT, ChaosHarness

pytestmark = pytest.mark.timeout(300)

FAULTS: dict[str, Callable[[Path], None]] = {"truncated": truncate, "corrupted": flip_bit, "deleted": Path.unlink}


@pytest.mark.parametrize(
    ("content", "fault"), [("messages", "truncated"), ("messages", "corrupted"), ("records", "deleted")]
)
async def test_a_damaged_replica_is_rebuilt(chaos: ChaosHarness, content: str, fault: str) -> None:
    await chaos.cluster.start()
    node = await chaos.cluster.leader(content)

    async def damage() -> None:
        await chaos.cluster.wait_for(lambda _: first_block(node.data_dir, content).stat().st_size > 4096, [node])
        await node.stop()
        await asyncio.to_thread(FAULTS[fault], first_block(node.data_dir, content))

    async def restart() -> None:
        await node.start()
        await chaos.cluster.wait_for(lambda _: "replica intact" in node.running.stderr, [node], RECOVERY_TIMEOUT)

    await chaos.run(f"a file of one node's {content} is {fault}", damage, restart, started=True)
