"""Reads a replica through JetStream's API and compares it with the other replicas.

nats-server verifies a message's checksum when it reads the message, silently skips one that fails, and treats messages
in a truncated or missing file as deleted. All damage therefore shows up as sequences that a replica cannot deliver.

To tell damage from retention, a peer is read only after it has applied every Raft entry that the inspected replica had
applied. Deletions are Raft entries, so a message that the peer still delivers was not deleted on purpose.
"""

import asyncio
import contextlib
import secrets
import time
from collections import defaultdict
from collections.abc import AsyncIterator
from dataclasses import dataclass

import nats.errors
from nats.aio.msg import Msg
from nats.js.api import AckPolicy, ConsumerConfig, ConsumerInfo
from pydantic import BaseModel

from unibus._errors import BrokerUnavailableError
from unibus._util.tasks import resolve_future
from unibus.crypto.encoding import dump_json
from unibus.server.broker.stream.jsz import ReplicaState, fetch_jsz
from unibus.server.broker.stream.raftz import RaftNode, fetch_raftz
from unibus.server.broker.stream.rooms_stream import is_unfinished_import
from unibus.server.broker.system_connections import SystemConnections

_BATCH_SIZE = 256
_INFO_TIMEOUT = 2.0
_READ_TIMEOUT = 10.0
_CATCH_UP_TIMEOUT = 5.0
_POLL_INTERVAL = 0.05
_PLACEMENT_ATTEMPTS = 60
_CONSUMER_IDLE_TIMEOUT = 30.0
_END_OF_STREAM = {"404", "408"}
_NO_RESPONDERS = "503"
_CHUNK_BITS = 512


class SequenceSet:
    """A sparse bitmap: a million consecutive sequences take about 400 kB."""

    def __init__(self) -> None:
        self.chunks: defaultdict[int, int] = defaultdict(int)

    def add(self, sequence: int) -> None:
        """Add one sequence."""
        index, bit = divmod(sequence, _CHUNK_BITS)
        self.chunks[index] |= 1 << bit

    def count_missing_from(self, other: "SequenceSet") -> int:
        """Count the sequences that are in this set and not in `other`."""
        return sum((bits & ~other.chunks.get(index, 0)).bit_count() for index, bits in self.chunks.items())

    def __len__(self) -> int:
        return sum(bits.bit_count() for bits in self.chunks.values())


class _Follower(BaseModel):
    name: str
    offline: bool = False


class RaftGroup(BaseModel):
    """The nodes that hold a stream. `desired` is set while JetStream is changing them."""

    leader: str = ""
    raft_group: str = ""
    replicas: list[_Follower] = []
    desired: dict[str, object] | None = None


class _StreamConfig(BaseModel):
    name: str
    num_replicas: int


class StreamPlacement(BaseModel):
    """A stream's placement, from STREAM.INFO. nats-py's `StreamInfo` omits membership changes in progress."""

    config: _StreamConfig
    cluster: RaftGroup = RaftGroup()

    @property
    def name(self) -> str:
        """The stream's name."""
        return self.config.name

    @property
    def members(self) -> list[str]:
        """The nodes that hold a replica, leader first."""
        return [self.cluster.leader, *(follower.name for follower in self.cluster.replicas)]

    @property
    def under_replicated(self) -> bool:
        """Whether fewer nodes hold the stream than are configured."""
        return len(self.members) < self.config.num_replicas


@dataclass(frozen=True, slots=True)
class Inspection:
    """The result of reading one replica.

    Attributes:
        lost: A lower bound on the messages that the replica has lost. Zero proves nothing while peers are
            `unreachable`.
        unreachable: The nodes whose replicas were not available for comparison.
    """

    lost: int
    unreachable: tuple[str, ...]

    @property
    def intact(self) -> bool:
        """Whether the replica is known to have everything that any other has."""
        return not self.lost and not self.unreachable

    def __str__(self) -> str:
        if self.lost:
            return f"it has lost at least {self.lost} of its entries"
        return "it could not be compared with every replica" if self.unreachable else ""


async def describe(conns: SystemConnections, name: str, local_node: str) -> StreamPlacement | None:
    """Return a stream's placement, or None if it does not exist.

    An unfinished import counts as missing. nats-server lists no followers while it restores a stream, so the stream
    would look damaged or under-replicated, and a repair would make the import fail.

    Raises:
        BrokerUnavailableError: The stream has no leader.
    """
    response = await conns.js.with_timeout(_INFO_TIMEOUT).request_or_none(f"STREAM.INFO.{name}")
    if response is None or is_unfinished_import(response["config"].get("subjects")):
        return None
    if "name" not in response.get("cluster", {}):  # a standalone nats-server
        response["cluster"] = {"leader": local_node}
    stream = StreamPlacement.model_validate(response)
    if not stream.cluster.leader:
        raise BrokerUnavailableError(f"the stream {name} has no leader")
    return stream


async def inspect(conns: SystemConnections, stream: StreamPlacement, node: str) -> Inspection:
    """Check every message in the replica of `stream` on `node`.

    Raises:
        BrokerUnavailableError: The result would be inconclusive, for example because the replica is catching up.
    """
    offline = {follower.name for follower in stream.cluster.replicas if follower.offline}
    replica = _Replica(conns, stream, node)
    end = (await replica.fetch_counters()).last_seq
    peers = []
    for name in set(stream.members) - offline - {node}:
        with contextlib.suppress(BrokerUnavailableError):
            peer = _Replica(conns, stream, name)
            await peer.catch_up_with(replica)  # a lagging peer would understate where the stream ends
            last = (await peer.fetch_counters()).last_seq
            await replica.catch_up_with(peer)
            peers.append(peer)
            end = max(end, last)
    readable, lost = await replica.scan(end)
    compared = set()
    for peer in peers:
        with contextlib.suppress(BrokerUnavailableError):
            if len(readable) < end:  # without gaps there is nothing a peer could add
                await peer.catch_up_with(replica)
                expected, _ = await peer.scan(end)
                lost = max(lost, expected.count_missing_from(readable))
            compared.add(peer.node)
    if stream.cluster.replicas and not compared:
        raise BrokerUnavailableError(f"{stream.name} on {node} cannot be compared with another replica yet")
    if lost and stream.cluster.desired is not None:
        raise BrokerUnavailableError(f"{stream.name} is being copied between servers")
    return Inspection(lost, tuple(sorted(set(stream.members) - compared - {node})))


@dataclass(frozen=True, slots=True)
class _Replica:
    conns: SystemConnections
    stream: StreamPlacement
    node: str

    def _unavailable(self, problem: str) -> BrokerUnavailableError:
        return BrokerUnavailableError(f"{self.stream.name} on {self.node} {problem}")

    async def fetch_counters(self) -> ReplicaState:
        state = (await fetch_jsz(self.conns, self.node)).replicas.get(self.stream.name)
        if state is None:
            raise self._unavailable("is not loaded")
        return state

    async def fetch_raft_node(self) -> RaftNode:
        raft_node = await fetch_raftz(self.conns, self.node, self.stream.cluster.raft_group)
        if raft_node is None or not raft_node.committed:
            raise self._unavailable("is not replicating")
        return raft_node

    async def catch_up_with(self, other: "_Replica") -> None:
        target = (await other.fetch_raft_node()).committed
        try:
            async with asyncio.timeout(_CATCH_UP_TIMEOUT):
                while (await self.fetch_raft_node()).applied < target:  # noqa: ASYNC110 - there is no event for this
                    await asyncio.sleep(_POLL_INTERVAL)
        except TimeoutError as error:
            raise self._unavailable("is catching up") from error

    async def scan(self, end: int) -> tuple[SequenceSet, int]:
        """Return the readable sequences up to `end`, and how many messages nats-server counts but cannot read."""
        readable = SequenceSet()
        delivered = 0
        before = await self.fetch_counters()
        if not before.messages:
            return readable, 0
        async with self._consumer() as consumer:
            done = False
            while not done:
                batch = await self._fetch(consumer)
                done = not batch
                for message in batch:
                    sequence = message.metadata.sequence
                    done = sequence.stream >= before.last_seq
                    if sequence.stream > before.last_seq:
                        break
                    delivered += 1
                    if sequence.consumer != delivered:
                        raise self._unavailable("dropped a delivery during the scrub")
                    # Each node expires messages by its own clock, so replicas may disagree about messages with a TTL.
                    if sequence.stream <= end and "Nats-TTL" not in (message.headers or {}):
                        readable.add(sequence.stream)
        deleted_meanwhile = (await self.fetch_counters()).deleted - before.deleted
        return readable, max(0, before.messages - deleted_meanwhile - delivered)

    async def _fetch(self, consumer: str) -> list[Msg]:
        retry_until = time.monotonic() + _READ_TIMEOUT
        try:
            async with self.conns.scan_deadline(_READ_TIMEOUT):
                while True:
                    batch, status = await self._request_batch(consumer)
                    if status is None or status in _END_OF_STREAM:
                        return batch
                    if status != _NO_RESPONDERS or time.monotonic() > retry_until:
                        raise self._unavailable(f"interrupted the scrub with status {status}")
                    # A new consumer's subscription reaches the other nodes after its creation is confirmed.
                    await asyncio.sleep(_POLL_INTERVAL)
        except (OSError, nats.errors.Error) as error:
            raise self._unavailable("stopped responding during the scrub") from error

    async def _request_batch(self, consumer: str) -> tuple[list[Msg], str | None]:
        """Return the next messages, and the status that ended the batch unless it is full."""
        # nats.js's fetch reports the end of the stream and a silent nats-server with the same timeout.
        client = self.conns.core
        batch = list[Msg]()
        status: asyncio.Future[str | None] = asyncio.Future()

        async def collect(message: Msg) -> None:
            if not message.reply:
                resolve_future(status, (message.headers or {}).get("Status", ""))
                return
            batch.append(message)
            if len(batch) == _BATCH_SIZE:
                resolve_future(status, None)

        inbox = await client.subscribe(client.new_inbox(), cb=collect)
        try:
            subject = f"$JS.API.CONSUMER.MSG.NEXT.{self.stream.name}.{consumer}"
            await client.publish(subject, dump_json({"batch": _BATCH_SIZE, "no_wait": True}), inbox.subject)
            return batch, await status
        finally:
            with contextlib.suppress(nats.errors.Error):
                await inbox.unsubscribe()

    @contextlib.asynccontextmanager
    async def _consumer(self) -> AsyncIterator[str]:
        """Create a consumer on this replica. JetStream picks a replica at random, so this may take several attempts."""
        js = self.conns.js
        stream = self.stream.name
        for _ in range(_PLACEMENT_ATTEMPTS):
            name = f"scrub-{secrets.token_hex(6)}"
            config = ConsumerConfig(
                name=name,
                ack_policy=AckPolicy.NONE,
                headers_only=True,
                mem_storage=True,
                num_replicas=1,
                inactive_threshold=self.conns.scan_timeout(_CONSUMER_IDLE_TIMEOUT),
            )
            placed_here = self._is_host_of(await js.add_consumer(stream, config))
            if placed_here:
                yield name  # after an error the consumer expires by itself
                if not self._is_host_of(await js.consumer_info(stream, name)):
                    raise self._unavailable("was moved during the scrub")
            await js.delete_consumer(stream, name)
            if placed_here:
                return
        raise self._unavailable("accepts no consumer")

    def _is_host_of(self, consumer: ConsumerInfo) -> bool:
        return not self.stream.cluster.replicas or (
            consumer.cluster is not None and consumer.cluster.leader == self.node
        )
