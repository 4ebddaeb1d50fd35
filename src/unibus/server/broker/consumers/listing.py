"""Lists consumers across the cluster, and deletes consumers on behalf of daemons that are down or unresponsive.

In a cluster a consumer outlives the daemon that created it, and would keep delivering to a removed member. A live
daemon's consumer is deleted only if its reader has lost access to the room, or is in the way of a purge.
"""

import asyncio
import contextlib
import time
from collections.abc import Collection, Iterable, Sequence
from datetime import datetime

from pydantic import BaseModel, ValidationError

from unibus._errors import BrokerUnavailableError
from unibus.model import subjects
from unibus.model.names import DELIVERY_TOKEN
from unibus.model.subjects import STREAM
from unibus.server.broker.consumers.registry import SERVER_ID_KEY
from unibus.server.broker.system_connections import SystemConnections
from unibus.server.services.interfaces import RevokedAccess

LIST_TIMEOUT = 10.0
"""Seconds to wait for a listing. Must exceed the four seconds that nats-server waits for unresponsive nodes."""
STALLED_SECONDS = 10.0
STALLED_FRAMES = 100
"""A consumer is stalled if this many frames wait for it, and it has delivered nothing for `STALLED_SECONDS`."""
_MAX_CONCURRENT_DELETES = 64
_PAGE_OVERLAP = 64
"""Pages are addressed by offset, so without an overlap a deletion between two requests would hide a name."""


class ConsumerSettings(BaseModel):
    """The relevant part of a consumer's configuration."""

    metadata: dict[str, str] = {}
    deliver_subject: str = ""
    filter_subject: str = ""


class ConsumerProgress(BaseModel):
    """The last sequence that a consumer has delivered or started after, and when it last delivered a frame."""

    stream_seq: int = 0
    last_active: datetime | None = None


class ListedConsumer(BaseModel):
    """An entry of a CONSUMER.LIST response."""

    name: str
    config: ConsumerSettings = ConsumerSettings()
    cluster: dict[str, object] = {}
    delivered: ConsumerProgress = ConsumerProgress()
    created: datetime | None = None
    num_pending: int = 0


class _ListPage(BaseModel):
    total: int
    consumers: list[ListedConsumer] | None = None
    missing: list[str] | None = None


class _NamesPage(BaseModel):
    total: int = 0
    consumers: list[str] | None = None


def consumer_host(consumer_info: dict[str, object]) -> str:
    """Return the name of the node whose replica feeds a consumer, or "" outside a cluster."""
    cluster = consumer_info.get("cluster")
    return str(cluster.get("leader", "")) if isinstance(cluster, dict) else ""


async def list_consumer_names(conns: SystemConnections) -> set[str]:
    """Return all consumer names, including those whose deletion is proposed but not committed.

    Raises:
        BrokerUnavailableError: The request failed, or the list may be incomplete.
    """
    all_names: set[str] = set()
    offset = 0
    while True:
        response = await conns.js.request_or_none(f"CONSUMER.NAMES.{STREAM}", {"offset": offset})
        try:
            page = _NamesPage.model_validate(response or {})
        except ValidationError as error:
            raise BrokerUnavailableError("invalid CONSUMER.NAMES response from nats-server") from error
        names = page.consumers or []  # sorted
        if all_names and (not names or names[0] > max(all_names)):
            raise BrokerUnavailableError("too many consumers were deleted during the listing")
        all_names.update(names)
        if offset + len(names) >= page.total:
            return all_names
        offset += max(len(names) - _PAGE_OVERLAP, 1)


async def list_consumers(conns: SystemConnections) -> tuple[list[ListedConsumer], list[str]]:
    """Return all consumers, and the names of the consumers whose node did not respond."""
    consumers: list[ListedConsumer] = []
    unresponsive: set[str] = set()
    offset = 0
    while True:
        # nats.js drops `total` and `missing`.
        response = await conns.js.with_timeout(LIST_TIMEOUT).request(f"CONSUMER.LIST.{STREAM}", {"offset": offset})
        try:
            page = _ListPage.model_validate(response)
        except ValidationError as error:
            raise BrokerUnavailableError("invalid CONSUMER.LIST response from nats-server") from error
        entries = page.consumers or []
        missing = page.missing or []
        consumers += entries
        unresponsive |= {name for name in missing if DELIVERY_TOKEN.fullmatch(name)}
        offset += len(entries) + len(missing)
        if not (entries or missing) or offset >= page.total:
            return consumers, sorted(unresponsive)


async def delete_consumers(conns: SystemConnections, names: Sequence[str]) -> None:
    """Delete the named consumers, if they exist."""
    for start in range(0, len(names), _MAX_CONCURRENT_DELETES):
        deletions = (conns.js.delete_consumer(STREAM, name) for name in names[start : start + _MAX_CONCURRENT_DELETES])
        await asyncio.gather(*deletions)


def select_revoked(consumers: Iterable[ListedConsumer], revocations: Collection[RevokedAccess]) -> list[str]:
    """Return the names of the consumers that `revocations` affect."""
    revoked_subjects = {
        (subjects.delivery(user, ""), None if room is None else subjects.room_messages(room))
        for user, room in revocations
    }

    def is_revoked(consumer: ListedConsumer) -> bool:
        reader = consumer.config.deliver_subject.removesuffix(consumer.name)
        return (reader, None) in revoked_subjects or (reader, consumer.config.filter_subject) in revoked_subjects

    return [consumer.name for consumer in consumers if is_revoked(consumer)]


async def list_revoked(conns: SystemConnections, revocations: Collection[RevokedAccess]) -> list[str]:
    """Fetch the names of the consumers that `revocations` affect, on all nodes."""
    if not revocations:
        return []
    consumers, _ = await list_consumers(conns)
    return select_revoked(consumers, revocations)


async def count_lagging(conns: SystemConnections) -> int:
    """Return the number of consumers, in all rooms, that have frames left to deliver."""
    consumers, _ = await list_consumers(conns)
    return sum(consumer.num_pending > 0 for consumer in consumers)


async def delete_lagging(conns: SystemConnections, room: str, end: int) -> None:
    """Close the deliveries, on all nodes, that are stalled or may still deliver frames of `room` up to `end`.

    Raises:
        BrokerUnavailableError: Such a delivery may still be open.
    """
    names = await list_consumer_names(conns)
    consumers, _ = await list_consumers(conns)  # omits the consumers of a node that does not respond
    now = time.time()
    for consumer in consumers:
        is_lagging = (
            consumer.config.filter_subject == subjects.room_messages(room) and consumer.delivered.stream_seq < end
        )
        if not is_lagging and not is_stalled(consumer, now):
            names.discard(consumer.name)
    await delete_consumers(conns, [name for name in names if DELIVERY_TOKEN.fullmatch(name)])


def is_stalled(consumer: ListedConsumer, now: float) -> bool:
    """Return whether a consumer's reader has stopped reading. `now` is in Unix seconds."""
    active_at = consumer.delivered.last_active or consumer.created
    is_idle = active_at is not None and now - active_at.timestamp() > STALLED_SECONDS
    return is_idle and consumer.num_pending >= STALLED_FRAMES


def select_orphans(consumers: Iterable[ListedConsumer], live_server_ids: Collection[str]) -> list[str]:
    """Return the names of the consumers whose `server_id` is set and not in `live_server_ids`."""
    valid_ids = {None, *live_server_ids}
    return [consumer.name for consumer in consumers if consumer.config.metadata.get(SERVER_ID_KEY) not in valid_ids]


async def delete_orphans(conns: SystemConnections, live_server_ids: Collection[str]) -> list[str]:
    """Delete the consumers created through a nats-server that is not in `live_server_ids`, and return their names.

    Consumers whose node did not respond are deleted too: they deliver nothing, and their readers request new ones.

    Raises:
        BrokerUnavailableError: Some orphans may remain.
    """
    consumers, unresponsive = await list_consumers(conns)
    orphan_names = select_orphans(consumers, live_server_ids)
    await delete_consumers(conns, orphan_names)
    for name in unresponsive:
        with contextlib.suppress(BrokerUnavailableError):  # only the offline node could confirm the deletion
            await conns.js.with_timeout(1.0).delete_consumer(STREAM, name)
    return orphan_names + unresponsive
