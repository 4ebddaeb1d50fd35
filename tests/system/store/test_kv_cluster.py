"""The KV engine on three nats-servers: races, failover and loss of quorum."""

import asyncio
import signal
import time
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path
from uuid import uuid4

import pytest
import structlog
from nats.aio.client import Client

from tests.support.store.kv_servers import TIMEOUT, JetStreamServer, jetstream, open_kv_store
from unibus._errors import NoQuorumError, StorageUnavailableError
from unibus.model.api.health import StoreStatus
from unibus.server.store.interface import Append, Entry, PositionConflictError
from unibus.server.store.kv.bucket import NO_QUORUM, stream_config
from unibus.server.store.kv.engine import LEASE_SECONDS, KvStore

pytestmark = pytest.mark.slow


@pytest.fixture
async def bucket(servers: list[JetStreamServer]) -> AsyncIterator[str]:
    name = uuid4().hex
    yield name
    await jetstream(servers[0], f"STREAM.DELETE.KV_{name}")


@pytest.fixture
async def stores(servers: list[JetStreamServer], bucket: str, tmp_path: Path) -> AsyncIterator[list[KvStore]]:
    """One store per server."""
    async with AsyncExitStack() as stack:
        yield [
            await stack.enter_async_context(open_kv_store(server, tmp_path / server.name, bucket, replicas=3))
            for server in servers
        ]


async def leader(servers: list[JetStreamServer], bucket: str) -> JetStreamServer:
    info = await jetstream(servers[0], f"STREAM.INFO.KV_{bucket}")
    return next(server for server in servers if server.name == info["cluster"]["leader"])


async def keep_appending(store: KvStore, label: str, stop: asyncio.Event) -> list[bytes]:
    """Append until `stop` is set, retrying each value, and return the acknowledged values."""
    acknowledged: list[bytes] = []
    while not stop.is_set():
        value = f"{label} {len(acknowledged)}".encode()
        since: int | None = None
        async with asyncio.timeout(2 * TIMEOUT):
            while True:
                try:
                    last = await store.last("log")
                    length = last.position if last else 0
                    since = length if since is None else since
                    if value in [entry.value for entry in await store.entries("log", since, length)]:
                        break  # an attempt with an unknown outcome succeeded
                    await store.append(Append("log", length + 1, value))
                    break
                except PositionConflictError:
                    pass
                except StorageUnavailableError:
                    await asyncio.sleep(0.02)
        acknowledged.append(value)
    return acknowledged


async def read_log_after_outage(store: KvStore) -> list[Entry]:
    """Return all acknowledged entries, retrying while the cluster has no leader.

    A resumed nats-server can confirm the old leader's writes and then start an election, because its election timer
    has expired. A store that is current again can therefore still lose its leader.
    """
    async with asyncio.timeout(TIMEOUT):
        while True:
            try:
                await store.sync()
                return await store.entries("log", 0, 100_000)
            except StorageUnavailableError:
                await asyncio.sleep(0.02)


async def test_racing_appends_have_one_winner(stores: list[KvStore]) -> None:
    for position in range(1, 11):
        outcomes = await asyncio.gather(
            *(store.append(Append("log", position, f"{n}".encode())) for n, store in enumerate(stores)),
            return_exceptions=True,
        )
        (winner,) = [n for n, outcome in enumerate(outcomes) if outcome is None]
        for store in stores:
            await store.sync()
            assert await store.last("log") == Entry(position, f"{winner}".encode())


async def test_racing_claims_have_one_winner(stores: list[KvStore]) -> None:
    for n in range(50):
        claimed = await asyncio.gather(*(store.claim(f"nonce {n}", int(time.time()) + 60) for store in stores))
        assert sum(claimed) == 1


def record(entries: list[tuple[str, int]], log: str, position: int, _value: bytes) -> None:
    entries.append((log, position))


async def test_all_nodes_see_entries_and_heartbeats(stores: list[KvStore]) -> None:
    per_node: list[list[tuple[str, int]]] = [[] for _ in stores]
    for store, entries in zip(stores, per_node, strict=True):
        store.on_entry(partial(record, entries))
    for position in range(1, 7):
        await stores[position % 3].sync()
        await stores[position % 3].append(Append("log", position, b"v"))
    for store in stores:
        await store.sync()
    assert per_node == [[("log", position) for position in range(1, 7)]] * 3
    nodes = stores[0].nodes()
    assert {name: heartbeat.value for name, heartbeat in nodes.items()} == {
        f"n{n}": f"heartbeat of n{n}".encode() for n in range(3)
    }
    assert all(abs(heartbeat.timestamp - time.time()) < TIMEOUT for heartbeat in nodes.values())


async def test_claim_acts_as_read_barrier(stores: list[KvStore]) -> None:
    for position in range(1, 21):
        await stores[0].append(Append("log", position, b"v"))
        assert await stores[1].claim(f"read {position}", int(time.time()) + 60)
        last = await stores[1].last("log")
        assert last is not None
        assert last.position == position


@pytest.mark.parametrize("fault", [signal.SIGKILL, signal.SIGSTOP])
async def test_acknowledged_writes_survive_leader_loss(
    servers: list[JetStreamServer], bucket: str, stores: list[KvStore], fault: signal.Signals
) -> None:
    stop = asyncio.Event()
    victim = await leader(servers, bucket)
    writers = [
        asyncio.create_task(keep_appending(store, server.name, stop))
        for store, server in zip(stores, servers, strict=True)
    ]
    await asyncio.sleep(0.3)
    victim.send_signal(fault)
    survivor = stores[(servers.index(victim) + 1) % 3]
    progress = asyncio.Event()
    after = await survivor.last("log")
    assert after is not None
    survivor.on_entry(lambda _log, position, _value: progress.set() if position > after.position + 20 else None)
    async with asyncio.timeout(TIMEOUT):
        await progress.wait()
    if fault == signal.SIGKILL:
        victim.start()
    else:
        victim.send_signal(signal.SIGCONT)  # it still considers itself the leader
    async with asyncio.timeout(TIMEOUT):
        await stores[servers.index(victim)].wait_current()
    stop.set()
    acknowledged = await asyncio.gather(*writers)
    logs = [await read_log_after_outage(store) for store in stores]
    assert logs[0] == logs[1] == logs[2]
    assert [entry.position for entry in logs[0]] == [*range(1, len(logs[0]) + 1)]
    for server, values in zip(servers, acknowledged, strict=True):
        assert [entry.value for entry in logs[0] if entry.value.startswith(server.name.encode())] == values


async def test_requests_fail_without_quorum(servers: list[JetStreamServer], bucket: str, tmp_path: Path) -> None:
    async with open_kv_store(servers[0], tmp_path / "replica", bucket, replicas=3, lease=1.0) as store:
        await store.append(Append("log", 1, b"v"))
        try:
            for server in servers[1:]:
                server.send_signal(signal.SIGSTOP)
            with pytest.raises(StorageUnavailableError):
                await store.append(Append("log", 2, b"w"))
            with pytest.raises(StorageUnavailableError):
                await store.claim("nonce", 2**40)
            with pytest.raises(StorageUnavailableError):
                await store.sync()
            assert "cluster" in str(store.stale_reason())
            with pytest.raises(NoQuorumError):
                store.check_current()
            for attempt in (store.last("log"), store.logs("", "", 1), store.counts(""), store.index_entries("", "", 1)):
                with pytest.raises(NoQuorumError):
                    await attempt
            posture = await store.status()
            assert posture.quorum is False
            assert posture.reasons
        finally:
            for server in servers[1:]:
                server.send_signal(signal.SIGCONT)
        async with asyncio.timeout(TIMEOUT):
            await store.wait_current()
        entries = await read_log_after_outage(store)
        assert entries[0] == Entry(1, b"v")


async def last_sequence(server: JetStreamServer, bucket: str) -> int:
    return int((await jetstream(server, f"STREAM.INFO.KV_{bucket}"))["state"]["last_seq"])


async def wait_idle(server: JetStreamServer, bucket: str, seconds: float) -> None:
    """Wait until nothing has been written for `seconds`."""
    previous = None
    async with asyncio.timeout(TIMEOUT):
        while previous != (previous := await last_sequence(server, bucket)):  # noqa: ASYNC110 - no event to wait for
            await asyncio.sleep(seconds)


async def test_idle_nodes_stay_current_and_alive_without_writing(
    servers: list[JetStreamServer], bucket: str, stores: list[KvStore]
) -> None:
    await wait_idle(servers[0], bucket, LEASE_SECONDS + 1)
    for store in stores:
        store.check_current()
        assert store.receiving_from() == ("n0", "n1", "n2")
        assert all(time.time() - heartbeat.timestamp < LEASE_SECONDS for heartbeat in store.nodes().values())


@pytest.mark.parametrize("peers", [2, 0], ids=["silent peers", "unknown peers"])
async def test_isolated_leader_does_not_renew_a_lease(
    servers: list[JetStreamServer], bucket: str, tmp_path: Path, peers: int
) -> None:
    """It answers reads for ten seconds or more, while the others could elect a new leader and revoke a user."""
    await jetstream(servers[0], f"STREAM.CREATE.KV_{bucket}", stream_config(bucket, 3))
    isolated = await leader(servers, bucket)
    others = [server for server in servers if server is not isolated]
    async with AsyncExitStack() as stack:
        store, *_ = [
            await stack.enter_async_context(open_kv_store(server, tmp_path / server.name, bucket, replicas=3, lease=2))
            for server in (isolated, *others[:peers])
        ]
        if peers:
            await wait_idle(isolated, bucket, 1.5)
        for server in others:
            server.send_signal(signal.SIGSTOP)
            stack.callback(server.send_signal, signal.SIGCONT)
        await asyncio.sleep(2.1)
        with pytest.raises(StorageUnavailableError):
            store.check_current()
        assert (await jetstream(isolated, f"STREAM.INFO.KV_{bucket}"))["cluster"]["leader"] == isolated.name


async def test_isolated_node_backs_off_and_logs_once(servers: list[JetStreamServer], tmp_path: Path) -> None:
    reasons: list[str] = []
    dial_times: list[float] = []

    def record(_logger: object, _level: str, event: structlog.typing.EventDict) -> structlog.typing.EventDict:
        reasons.append(event["reason"])
        raise structlog.DropEvent

    async def dial() -> Client:
        dial_times.append(time.monotonic())
        return await servers[0].dial()

    log = structlog.wrap_logger(
        structlog.PrintLogger(), [record], wrapper_class=structlog.make_filtering_bound_logger(0)
    )
    try:
        for server in servers[1:]:
            server.send_signal(signal.SIGKILL)
        async with open_kv_store(servers[0], tmp_path / "replica", uuid4().hex, dial=dial, log=log, wait_current=False):
            await asyncio.sleep(6)
    finally:
        for server in servers[1:]:
            server.start()
        await jetstream(servers[0], "INFO")
    assert reasons.count(NO_QUORUM) == 1
    assert 2 < len(dial_times) < 15


async def test_isolated_leader_receives_few_writes(
    servers: list[JetStreamServer], bucket: str, stores: list[KvStore]
) -> None:
    """nats-server rolls back uncommitted entries one by one, taking up to 2 s each."""
    isolated = await leader(servers, bucket)
    before = await last_sequence(isolated, bucket)
    others = [server for server in servers if server is not isolated]
    store = stores[servers.index(isolated)]
    try:
        for server in others:
            server.send_signal(signal.SIGSTOP)
        tasks = []
        for number in range(200):
            tasks.append(asyncio.create_task(store.claim(f"alone {number}", 2**40)))
            await asyncio.sleep(0.005)
        outcomes = await asyncio.gather(*tasks, return_exceptions=True)
    finally:
        for server in others:
            server.send_signal(signal.SIGCONT)
    assert {type(outcome) for outcome in outcomes} <= {StorageUnavailableError, NoQuorumError}
    async with asyncio.timeout(TIMEOUT):
        await asyncio.gather(*(instance.wait_current() for instance in stores))
    written = await last_sequence(isolated, bucket) - before
    assert written < 60  # the rest were rejected without being sent


async def test_replica_increase_under_load(servers: list[JetStreamServer], bucket: str, tmp_path: Path) -> None:
    async with open_kv_store(servers[0], tmp_path / "first", bucket) as store:
        assert (await store.status()).ha is False
        stop = asyncio.Event()
        writer = asyncio.create_task(keep_appending(store, "w", stop))
        await asyncio.sleep(0.2)
        config = (await jetstream(servers[0], f"STREAM.INFO.KV_{bucket}"))["config"]
        response = await jetstream(servers[0], f"STREAM.UPDATE.KV_{bucket}", {**config, "num_replicas": 3})
        assert response["config"]["num_replicas"] == 3
        await wait_all_current(store)
        async with open_kv_store(servers[1], tmp_path / "second", bucket, replicas=1) as other:
            stop.set()
            values = await writer
            await other.sync()
            assert [entry.value for entry in await other.entries("log", 0, 100_000)] == values
            posture = await wait_all_current(other)
            assert (posture.replicas, posture.ha, posture.quorum, posture.reasons) == (3, True, True, [])


async def wait_all_current(store: KvStore) -> StoreStatus:
    """Wait until all three replicas are current and return the status."""
    async with asyncio.timeout(TIMEOUT):
        while (posture := await store.status()).current_replicas != 3:  # noqa: ASYNC110 - no event to wait for
            await asyncio.sleep(0.05)
    return posture
