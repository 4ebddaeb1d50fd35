"""Limits messages and blobs to fixed shares of the store, so that a revocation can be stored when both are full.

Each nats-server announces its node's limits in its metadata. The largest limits that fit on a majority of replicas
apply. nats-server enforces the limit for messages, as the stream's `max_bytes`. The daemon enforces the limit for
blobs, because their stream must accept a write before it can be listed, backed up or cleaned.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Mapping
from dataclasses import dataclass

from nats.js.api import StreamInfo
from pydantic import BaseModel
from structlog.typing import FilteringBoundLogger

from unibus._errors import BrokerUnavailableError
from unibus.model.api.health import HealthReason
from unibus.model.sizes import format_size
from unibus.model.subjects import STREAM
from unibus.server.broker.stream.rooms_stream import is_unfinished_import
from unibus.server.broker.system_connections import SystemConnections

BLOBS_STREAM = "OBJ_unibus-blobs"
"""The stream behind the object store of blobs, which the blob store creates for the first blob."""
BLOBS_NEARLY_FULL = "blob storage is nearly full"
MIN_RESERVE_BYTES = 64 << 20
POLL_INTERVAL = 1.0
_MAX_IDLE_DELAY = 60.0
_WARNING_RATIO = 0.9


@dataclass(frozen=True, slots=True)
class Sizes:
    """Bytes of messages and of blobs."""

    messages: int
    blobs: int

    @property
    def total(self) -> int:
        """Their sum."""
        return self.messages + self.blobs

    def to_metadata(self) -> dict[str, str]:
        """Return the `server_metadata` that announces these limits."""
        return {"messages": str(self.messages), "blobs": str(self.blobs)}


class _Varz(BaseModel):
    metadata: Sizes


def split_store(capacity: int, blob_percent: int) -> Sizes:
    """Reserve a tenth of `capacity` bytes for records (at least 64 MiB, at most half), and split the rest."""
    usable = capacity - min(max(capacity // 10, MIN_RESERVE_BYTES), capacity // 2)
    blobs = usable * blob_percent // 100
    return Sizes(usable - blobs, blobs)


def majority_limits(announced: Collection[Sizes], replicas: int) -> Sizes | None:
    """Return the largest limits that fit on a majority of `replicas`, or None if too few nodes announced limits."""
    largest_first = sorted(announced, key=lambda limits: (limits.total, limits.messages), reverse=True)
    return largest_first[replicas // 2] if len(announced) > replicas // 2 else None


def deduct_excess(limits: Sizes, used: Sizes) -> Sizes:
    """Reduce the message limit by what blobs store beyond their limit, and vice versa.

    Either stream can exceed its limit after the limits have changed.
    """
    messages = min(limits.messages, limits.total - used.blobs)
    blobs = min(limits.blobs, limits.total - used.messages)
    return Sizes(max(messages, 1), max(blobs, 0))  # to nats-server, 0 means unlimited


class StreamLimits:
    """Applies the limits and tracks the usage.

    `name` is this node's `server_name`, and `server_ids` returns the `server_id` of each node that is up, by name.

    Attributes:
        current: The limits in force; None until they are known.
        used: The sizes of the two streams.
    """

    def __init__(
        self,
        conns: SystemConnections,
        name: str,
        server_ids: Callable[[], Mapping[str, str]],
        log: FilteringBoundLogger,
    ) -> None:
        self._conns = conns
        self._name = name
        self._server_ids = server_ids
        self._log = log
        self._announced: dict[str, Sizes] = {}  # by `server_id`, which changes at each restart
        self.current: Sizes | None = None
        self.used = Sizes(0, 0)

    @property
    def blobs_full(self) -> bool:
        """Whether uploads must pause."""
        return self.current is not None and self.used.blobs >= self.current.blobs

    @property
    def problems(self) -> list[HealthReason]:
        """The reasons for degraded health."""
        if self.current is None or self.used.blobs <= self.current.blobs * _WARNING_RATIO:
            return []
        usage = f"{format_size(self.used.blobs)} of {format_size(self.current.blobs)}"
        advice = "delete blobs (see `unibus room list --all`), or raise --nats-max-store or --nats-blob-percent"
        return [HealthReason(f"{BLOBS_NEARLY_FULL} ({usage}): {advice}", "blobs-nearly-full")]

    async def run(self, wait_active: Callable[[float], Awaitable[None]]) -> None:
        """Poll until cancelled. `wait_active` waits up to a number of seconds while the cluster is idle."""
        while True:
            try:
                await self.refresh()
            except BrokerUnavailableError as error:
                self._log.debug("cannot check the storage limits", reason=error.message)
            await asyncio.sleep(POLL_INTERVAL)
            await wait_active(_MAX_IDLE_DELAY)

    async def refresh(self) -> Sizes:
        """Read the usage and return the limits. The stream's leader also updates `max_bytes` if it differs."""
        messages = await self._conns.js.stream_info(STREAM)
        blobs = await self._conns.js.stream_info(BLOBS_STREAM)
        if messages is None:
            raise BrokerUnavailableError(f"the message stream {STREAM} does not exist yet: try again")
        self.used = Sizes(messages.state.bytes, blobs.state.bytes if blobs else 0)
        self.current = limits = deduct_excess(await self._fetch_limits(messages), self.used)
        is_leader = messages.cluster is None or messages.cluster.leader == self._name
        if is_leader and messages.config.max_bytes != limits.messages:
            config = await self._conns.js.stream_config(STREAM)  # an update replaces all settings
            if config is not None and not is_unfinished_import(config.get("subjects")):
                await self._conns.js.update_stream({**config, "max_bytes": limits.messages})
        return limits

    async def _fetch_limits(self, stream: StreamInfo) -> Sizes:
        group = stream.cluster
        names = {group.leader, *(peer.name for peer in group.replicas or ())} if group else {self._name}
        ids = [server_id for name, server_id in self._server_ids().items() if name in names]
        for server_id in ids:
            if server_id not in self._announced:
                self._announced[server_id] = (await self._conns.query(_Varz, f"{server_id}.VARZ")).metadata
        limits = majority_limits([self._announced[server_id] for server_id in ids], stream.config.num_replicas or 1)
        if limits is None:
            raise BrokerUnavailableError("most replicas of the message stream are down: try again")
        return limits
