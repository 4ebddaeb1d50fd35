"""Lists consumers across the cluster, and deletes those that their own daemon cannot.

In a cluster a consumer outlives the daemon that created it, and would keep delivering to a removed member. A live
daemon's consumer is deleted only if its reader has lost access to the room.
"""

import asyncio
import contextlib
from collections.abc import Collection, Iterable, Sequence

from pydantic import BaseModel, ValidationError

from unibus.errors import BrokerUnavailableError
from unibus.model import subjects
from unibus.model.names import TOKEN
from unibus.model.subjects import STREAM
from unibus.server.broker.consumers.registry import SERVER
from unibus.server.broker.system_connections import SystemConnections
from unibus.server.services.interfaces import Taken

LISTED_WITHIN = 10.0
"""nats-server itself waits four seconds for unresponsive servers."""
_AT_ONCE = 64
_OVERLAP = 64
"""Pages are addressed by offset, so without an overlap a deletion between two requests would hide a name."""


class Settings(BaseModel):
    """The relevant part of a consumer's configuration."""

    metadata: dict[str, str] = {}
    deliver_subject: str = ""
    filter_subject: str = ""


class Consumer(BaseModel):
    """An entry of a CONSUMER.LIST response."""

    name: str
    config: Settings = Settings()
    cluster: dict[str, object] = {}


class _Page(BaseModel):
    total: int
    consumers: list[Consumer] | None = None
    missing: list[str] | None = None


class _Names(BaseModel):
    total: int = 0
    consumers: list[str] | None = None


def consumer_host(consumer_info: dict[str, object]) -> str:
    """Return the name of the server whose replica feeds a consumer, or "" on a standalone server."""
    cluster = consumer_info.get("cluster")
    return str(cluster.get("leader", "")) if isinstance(cluster, dict) else ""


async def consumer_names(links: SystemConnections) -> set[str]:
    """Return all consumer names, including those whose deletion is proposed but not committed.

    Raises:
        BrokerUnavailableError: The request failed, or the list may be incomplete.
    """
    found: set[str] = set()
    offset = 0
    while True:
        answer = await links.js.request_or_none(f"CONSUMER.NAMES.{STREAM}", {"offset": offset})
        try:
            page = _Names.model_validate(answer or {})
        except ValidationError as error:
            raise BrokerUnavailableError("invalid CONSUMER.NAMES response from nats-server") from error
        names = page.consumers or []  # sorted
        if found and (not names or names[0] > max(found)):
            raise BrokerUnavailableError("too many consumers were deleted during the listing")
        found.update(names)
        if offset + len(names) >= page.total:
            return found
        offset += max(len(names) - _OVERLAP, 1)


async def consumers(links: SystemConnections) -> tuple[list[Consumer], list[str]]:
    """Return all consumers, and the names of those whose server did not respond.

    Raises:
        BrokerUnavailableError: The request to nats-server failed.
    """
    found: list[Consumer] = []
    silent: set[str] = set()
    seen = 0
    while True:
        # nats.js drops `total` and `missing`.
        answer = await links.js.with_timeout(LISTED_WITHIN).request(f"CONSUMER.LIST.{STREAM}", {"offset": seen})
        try:
            page = _Page.model_validate(answer)
        except ValidationError as error:
            raise BrokerUnavailableError("invalid CONSUMER.LIST response from nats-server") from error
        there, missing = page.consumers or [], page.missing or []
        found += there
        silent |= {name for name in missing if TOKEN.fullmatch(name)}
        seen += len(there) + len(missing)
        if not (there or missing) or seen >= page.total:
            return found, sorted(silent)


async def end_deliveries(links: SystemConnections, names: Sequence[str]) -> None:
    """Delete the named consumers, if they exist.

    Raises:
        BrokerUnavailableError: The request to nats-server failed.
    """
    for first in range(0, len(names), _AT_ONCE):
        ending = (links.js.delete_consumer(STREAM, name) for name in names[first : first + _AT_ONCE])
        await asyncio.gather(*ending)


def lost(found: Iterable[Consumer], taken: Collection[Taken]) -> list[str]:
    """Return the names of the consumers that `revocations` affect."""
    gone = {
        (subjects.delivery(user, ""), None if room is None else subjects.room_messages(room)) for user, room in taken
    }

    def is_gone(one: Consumer) -> bool:
        reader = one.config.deliver_subject.removesuffix(one.name)
        return (reader, None) in gone or (reader, one.config.filter_subject) in gone

    return [one.name for one in found if is_gone(one)]


async def deliveries_of(links: SystemConnections, taken: Collection[Taken]) -> list[str]:
    """Fetch the names of the consumers that `revocations` affect, on all nodes.

    Raises:
        BrokerUnavailableError: The request to nats-server failed.
    """
    if not taken:
        return []
    found, _ = await consumers(links)
    return lost(found, taken)


def orphans(found: Iterable[Consumer], alive: Collection[str]) -> list[str]:
    """Return the names of the consumers whose server id is set and not in `live_servers`."""
    there = {None, *alive}
    return [one.name for one in found if one.config.metadata.get(SERVER) not in there]


async def end_orphans(links: SystemConnections, alive: Collection[str]) -> list[str]:
    """Delete the consumers created through servers other than `live_servers`, and return their names.

    Consumers whose server did not respond are deleted too: they deliver nothing, and their readers request new ones.

    Raises:
        BrokerUnavailableError: Some orphans may remain.
    """
    found, silent = await consumers(links)
    gone = orphans(found, alive)
    await end_deliveries(links, gone)
    for name in silent:
        with contextlib.suppress(BrokerUnavailableError):  # only the offline server could confirm it
            await links.js.with_timeout(1.0).delete_consumer(STREAM, name)
    return gone + silent
