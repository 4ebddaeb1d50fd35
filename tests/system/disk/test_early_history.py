"""A cluster serves a large replica before its scrub, but only if the replica's count shows that it is whole.

The damage is in a middle block, which nats-server does not read when it starts.
"""

import asyncio
import math
import os
import shutil
from collections import Counter
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack
from pathlib import Path

import pytest
import pytest_asyncio

from tests.support.broker.cluster import NAMES, BrokerCluster, three_brokers
from tests.support.broker.harness import OTHER_ROOM, ROOM
from tests.support.disk_damage import first_block, flip_bit, truncate
from tests.support.nats_server import OLDER_NATS_SERVER
from tests.support.polling import eventually
from tests.system.disk.large_store import BLOCKS, MIDDLE_FRAME, LargeStore
from unibus._errors import BrokerUnavailableError
from unibus.model.subjects import STREAM
from unibus.server.broker.indexes.keeper import IndexKeeper
from unibus.server.broker.scrub import inspection, rebuild, scrubber, serving
from unibus.server.broker.scrub.inspection import Inspection, StreamPlacement
from unibus.server.broker.stream import rooms_stream
from unibus.server.broker.stream.loss import CHECKPOINT_FILE, StreamCheckpoint, read_checkpoint
from unibus.server.broker.system_connections import SystemConnections

pytestmark = pytest.mark.timeout(300)

VICTIM, HEALTHY, THIRD = NAMES
LAST_FRAME = 2 * MIDDLE_FRAME - 1
RECOVERY_TIMEOUT = 120.0


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def filled(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Path]:
    """The data directories of three stopped nodes."""
    home = tmp_path_factory.mktemp("filled")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(rooms_stream, "DUPLICATE_WINDOW", 1)
        async with three_brokers(home) as cluster:
            node = cluster.nodes[VICTIM]
            await LargeStore(node.broker, node.policy, node.log).fill()
            await asyncio.sleep(rooms_stream.DUPLICATE_WINDOW)
    shutil.rmtree(home / "pki")
    yield home
    shutil.rmtree(home)


class HeldCluster(BrokerCluster):
    """A cluster whose keepers wait for `may_load`, and whose scrubs wait for `may_scrub`."""

    def __init__(self, home: Path, stack: AsyncExitStack) -> None:
        super().__init__(home, stack)
        self.may_load = asyncio.Event()
        self.may_scrub = asyncio.Event()

    def middle_block(self, name: str) -> Path:
        """Return the block that ends with the middle frame of `ROOM`."""
        return self.home / name / f"nats/jetstream/CORE/streams/{STREAM}/msgs/{BLOCKS}.blk"

    def conns(self, name: str) -> SystemConnections:
        return self.nodes[name].broker.supervisor.running().conns

    async def start_nodes(self, *names: str) -> None:
        await asyncio.gather(*map(self.start, names or NAMES))
        await self.wait_ready()

    def list_serving(self) -> set[str]:
        histories = {name: node.broker.status().history for name, node in self.nodes.items()}
        return {name for name, history in histories.items() if history and history.served}

    def list_unconfirmed(self) -> set[str]:
        histories = {name: node.broker.status().history for name, node in self.nodes.items()}
        return {name for name, history in histories.items() if history and history.unconfirmed}

    async def wait_serving(self, *names: str) -> None:
        await eventually(lambda: self.list_serving() >= set(names), self.list_serving, RECOVERY_TIMEOUT)

    async def wait_intact(self) -> None:
        def list_states() -> list[str]:
            return [replica.state for node in self.nodes.values() for replica in node.broker.status().replicas]

        await eventually(lambda: list_states() == ["intact"] * 9, list_states, RECOVERY_TIMEOUT)

    async def wait_counted(self, name: str) -> None:
        """Wait until a node has loaded its replica, and has had time to compare its count."""
        keeper = self.nodes[name].broker.supervisor.running().index_keeper
        assert keeper is not None
        await eventually(lambda: keeper.unloaded_bytes == 0)
        await asyncio.sleep(3)

    async def describe(self) -> StreamPlacement:
        stream = await inspection.describe(self.conns(HEALTHY), STREAM, HEALTHY)
        assert stream is not None
        return stream

    async def make_leader(self, name: str) -> None:
        async def leads() -> bool:
            try:
                await rebuild.transfer_leadership(self.conns(HEALTHY), await self.describe(), name)
                return (await self.describe()).cluster.leader == name
            except BrokerUnavailableError:
                return False

        await eventually(leads)

    async def assert_complete_reads(self) -> None:
        """Read often enough that JetStream picks every replica."""
        node = self.nodes[HEALTHY]
        async with node.connect(node.member(ROOM)) as connection:

            async def read() -> bool:
                delivery = await connection.read()
                if "error" in delivery.response:
                    return False
                sequences = [(await delivery.next()).metadata.sequence.stream for _ in range(2)]
                assert sequences == [1, MIDDLE_FRAME]
                return True

            for _ in range(12):
                await eventually(read)


@pytest.fixture
async def cluster(filled: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[HeldCluster]:
    """A stopped cluster with a large store."""
    home = shutil.copytree(filled, tmp_path / "cluster")
    stack = AsyncExitStack()
    cluster = HeldCluster(home, stack)
    run_keeper = IndexKeeper.run

    async def load_when_allowed(keeper: IndexKeeper) -> None:
        await cluster.may_load.wait()
        await run_keeper(keeper)

    async def inspect_when_allowed(
        conns: SystemConnections, stream: StreamPlacement, node: str, on_read: Callable[[int], None]
    ) -> Inspection:
        if not cluster.may_scrub.is_set():
            await cluster.may_scrub.wait()
            raise BrokerUnavailableError("`stream` is out of date")
        return await inspection.inspect(conns, stream, node, on_read)

    monkeypatch.setattr(rooms_stream, "DUPLICATE_WINDOW", 1)
    monkeypatch.setattr(IndexKeeper, "run", load_when_allowed)
    monkeypatch.setattr(scrubber, "inspect", inspect_when_allowed)
    async with stack:
        yield cluster
    shutil.rmtree(home)


def zero_range(path: Path) -> None:
    with path.open("r+b") as file:
        file.seek(path.stat().st_size // 2)
        file.write(bytes(2 << 20))


def empty(path: Path) -> None:
    os.truncate(path, 0)


def overwrite_start(path: Path) -> None:
    with path.open("r+b") as file:
        file.write(b"!" * 4096)


SLOW_DAMAGES = (zero_range, empty, overwrite_start, Path.unlink)


@pytest.mark.parametrize(
    "damage", [truncate, *(pytest.param(damage, marks=pytest.mark.slow) for damage in SLOW_DAMAGES)]
)
async def test_only_whole_replicas_are_served_before_the_scrub(
    cluster: HeldCluster, damage: Callable[[Path], None]
) -> None:
    damage(cluster.middle_block(VICTIM))
    await cluster.start_nodes()
    await cluster.make_leader(VICTIM)

    # Before the loading, every replica counts as many frames, and a reader would make the leader load its blocks.
    node = cluster.nodes[HEALTHY]
    creations = await cluster.conns(HEALTHY).core.subscribe("$JS.API.CONSUMER.CREATE.>")
    await asyncio.sleep(2)
    async with node.connect(node.member(ROOM)) as connection:
        assert "is unverified" in str((await connection.read(after=MIDDLE_FRAME - 1)).response)
        assert creations.pending_msgs == 0
        assert (await connection.read(after=None)).response == {"after": LAST_FRAME}
    history = node.broker.status().history
    assert history is not None
    assert (history.served, history.stage, history.done) == (False, "loading", 0)

    cluster.may_load.set()
    await cluster.wait_serving(HEALTHY, THIRD)
    await cluster.wait_counted(VICTIM)
    await cluster.assert_complete_reads()
    assert cluster.list_serving() == {HEALTHY, THIRD}
    assert (await cluster.describe()).cluster.leader != VICTIM
    assert node.broker.status().reasons == []
    assert "unverified" in str(cluster.nodes[VICTIM].broker.status().reasons)

    cluster.may_scrub.set()
    await cluster.nodes[VICTIM].log.wait_for("replica damaged")
    await cluster.wait_intact()
    await cluster.assert_complete_reads()


@pytest.mark.slow
async def test_cut_in_the_oldest_block_is_noticed_before_the_scrub(cluster: HeldCluster) -> None:
    """A request for an unused subject loads every block but this one."""
    truncate(first_block(cluster.home / VICTIM, "messages"))
    cluster.may_load.set()
    await cluster.start_nodes()
    await cluster.wait_serving(HEALTHY, THIRD)
    await cluster.wait_counted(VICTIM)
    assert cluster.list_serving() == {HEALTHY, THIRD}


async def start_two_with_the_same_cut(cluster: HeldCluster) -> None:
    cluster.may_load.set()
    for name in (VICTIM, HEALTHY):
        truncate(cluster.middle_block(name))
    await cluster.start_nodes(VICTIM, HEALTHY)
    await asyncio.gather(cluster.wait_counted(VICTIM), cluster.wait_counted(HEALTHY))


@pytest.mark.slow
async def test_third_replica_that_returns_in_time_repairs_two_with_the_same_cut(
    cluster: HeldCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(serving, "MAX_WAIT_SECONDS", math.inf)
    await start_two_with_the_same_cut(cluster)
    assert cluster.list_serving() == set()
    cluster.may_scrub.set()
    await cluster.start_nodes(THIRD)
    await cluster.wait_intact()
    await cluster.assert_complete_reads()


@pytest.mark.slow
async def test_replicas_with_the_same_cut_stay_unconfirmed_after_a_restart(cluster: HeldCluster) -> None:
    """The second start counts the cut from the outset, so the replicas do not shrink again."""
    await start_two_with_the_same_cut(cluster)
    await cluster.wait_serving(VICTIM, HEALTHY)
    assert cluster.list_unconfirmed() == {VICTIM, HEALTHY}
    await asyncio.gather(cluster.stop(VICTIM), cluster.stop(HEALTHY))
    cluster.may_scrub.set()
    await cluster.start_nodes(VICTIM, HEALTHY)
    await cluster.wait_serving(VICTIM, HEALTHY)
    assert cluster.list_unconfirmed() == {VICTIM, HEALTHY}


@pytest.mark.slow
async def test_count_of_a_returning_node_confirms_the_history(
    cluster: HeldCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The scrub of a large store would take many minutes."""
    monkeypatch.setattr(serving, "MAX_WAIT_SECONDS", 0)
    for name in (VICTIM, HEALTHY):
        (cluster.home / name / CHECKPOINT_FILE).write_text(StreamCheckpoint(suspect=True).model_dump_json())
    cluster.may_load.set()
    await cluster.start_nodes(VICTIM, HEALTHY)
    await cluster.wait_serving(VICTIM, HEALTHY)
    assert cluster.list_unconfirmed() == {VICTIM, HEALTHY}
    await cluster.start_nodes(THIRD)
    await eventually(lambda: not cluster.list_unconfirmed())


@pytest.mark.slow
async def test_blank_blocks_stay_withheld_after_the_wait(cluster: HeldCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(serving, "MAX_WAIT_SECONDS", 0)
    cluster.may_load.set()
    for name in (VICTIM, HEALTHY):
        empty(cluster.middle_block(name))
    await cluster.start_nodes(VICTIM, HEALTHY)
    await asyncio.gather(cluster.wait_counted(VICTIM), cluster.wait_counted(HEALTHY))
    assert cluster.list_serving() == set()


@pytest.mark.slow
async def test_two_whole_replicas_are_served_and_read_once_while_the_third_is_down(
    cluster: HeldCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    scans = Counter[str]()
    scan = inspection._Replica.scan  # noqa: SLF001

    async def count_scans(replica: inspection._Replica) -> object:
        result = await scan(replica)
        scans[replica.node] += 1
        return result

    monkeypatch.setattr("unibus.server.broker.scrub.inspection._Replica.scan", count_scans)
    cluster.may_load.set()
    await cluster.start_nodes(VICTIM, HEALTHY)
    await cluster.wait_serving(VICTIM, HEALTHY)
    cluster.may_scrub.set()
    await eventually(lambda: len(scans) == 2)
    await asyncio.sleep(5)
    assert scans == {VICTIM: 1, HEALTHY: 1}
    await cluster.start_nodes(THIRD)
    await cluster.wait_intact()


@pytest.mark.slow
async def test_node_whose_keeper_has_a_problem_waits_for_its_scrub(
    cluster: HeldCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("unibus.server.broker.indexes.keeper.estimate_memory", lambda *_: 2**60)
    cluster.may_load.set()
    await cluster.start_nodes()
    await asyncio.gather(
        *(node.log.wait_for("reading old messages can stall the bus") for node in cluster.nodes.values())
    )
    await asyncio.sleep(3)
    assert cluster.list_serving() == set()
    cluster.may_scrub.set()
    await cluster.wait_intact()


@pytest.mark.slow
async def test_only_the_node_with_an_untested_nats_server_waits_for_its_scrub(cluster: HeldCluster) -> None:
    cluster.binaries[VICTIM] = OLDER_NATS_SERVER
    cluster.may_load.set()
    await cluster.start_nodes()
    await cluster.wait_serving(HEALTHY, THIRD)
    await cluster.wait_counted(VICTIM)
    await cluster.assert_complete_reads()
    assert cluster.list_serving() == {HEALTHY, THIRD}
    cluster.may_scrub.set()
    await cluster.wait_intact()
    assert cluster.list_serving() == set(NAMES)


@pytest.mark.slow
async def test_known_damage_is_not_served_after_a_failed_second_reading_or_a_restart(
    cluster: HeldCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A flipped bit leaves the count unchanged."""
    flip_bit(cluster.middle_block(VICTIM), occurrence=3)
    inspect = scrubber.inspect  # type: ignore[attr-defined]
    losses: list[int] = []

    async def fail_after_first_loss(
        conns: SystemConnections, stream: StreamPlacement, node: str, on_read: Callable[[int], None]
    ) -> Inspection:
        if losses and node == VICTIM:
            raise BrokerUnavailableError("the second reading failed")
        result = await inspect(conns, stream, node, on_read)
        if result.lost:
            losses.append(result.lost)
        return result

    monkeypatch.setattr(scrubber, "inspect", fail_after_first_loss)
    cluster.may_load.set()
    await cluster.start_nodes()
    await cluster.wait_serving(*NAMES)
    cluster.may_scrub.set()
    await eventually(lambda: read_checkpoint(cluster.home / VICTIM / CHECKPOINT_FILE).damaged)
    await cluster.wait_counted(VICTIM)
    assert cluster.list_serving() == {HEALTHY, THIRD}

    await cluster.stop(VICTIM)
    await cluster.start_nodes(VICTIM)
    await cluster.wait_counted(VICTIM)
    assert cluster.list_serving() == {HEALTHY, THIRD}
    assert losses == [1]


async def test_deletion_during_a_scrub_conceals_no_flipped_bit(
    cluster: HeldCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The scrub delivers one frame too many and one too few. Without a deletion, equal counts spare the peers."""
    monkeypatch.setattr(inspection, "_MIN_SKIPPED_MESSAGES", 10)
    monkeypatch.setattr(inspection, "_BATCH_SIZE", 10)
    flip_bit(cluster.middle_block(VICTIM), occurrence=3)
    cluster.may_load.set()
    await cluster.start_nodes()
    await cluster.wait_serving(*NAMES)
    conns = cluster.conns(HEALTHY)
    stream = await cluster.describe()
    batches: list[int] = []
    deletions: list[asyncio.Task[bool]] = []

    def delete_behind_the_scan(frames: int) -> None:
        batches.append(frames)
        if not deletions:
            deletions.append(asyncio.create_task(conns.js.delete_message(STREAM, 2)))

    assert await inspection.inspect(conns, stream, VICTIM, delete_behind_the_scan) == Inspection(1, ())
    assert await deletions[0]
    assert LAST_FRAME < sum(batches) < LAST_FRAME + 30, "one peer is read, and only at the gap"

    batches.clear()
    assert (await inspection.inspect(conns, stream, HEALTHY, batches.append)).intact
    assert sum(batches) == LAST_FRAME - 1


@pytest.mark.slow
async def test_replaced_node_is_served_once_it_has_its_copy(cluster: HeldCluster) -> None:
    shutil.rmtree(cluster.home / VICTIM)
    cluster.may_load.set()
    await cluster.start_nodes()
    await cluster.wait_serving(*NAMES)
    await cluster.assert_complete_reads()
    node = cluster.nodes[HEALTHY]
    async with node.connect(node.member(OTHER_ROOM)) as connection:
        assert "error" not in await connection.publish(OTHER_ROOM)
