"""All deliveries, as JetStream lists their consumers, and the end of those whose own daemon cannot end them.

In a cluster a consumer outlives the daemon that made it, and would go on feeding a reader who has lost the room. Must
never end a delivery of a daemon that is up, unless its reader has lost the room.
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
"""Seconds; nats-server itself waits four for servers that do not answer."""
_AT_ONCE = 64
_OVERLAP = 64
"""Names that two pages share: pages go by offset, so each deletion between them would hide a name."""


class Settings(BaseModel):
    """The settings of a delivery's consumer that matter here."""

    metadata: dict[str, str] = {}
    deliver_subject: str = ""
    filter_subject: str = ""


class Consumer(BaseModel):
    """A delivery's consumer."""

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


async def consumer_names(links: SystemConnections) -> set[str]:
    """The names of all consumers, also of those whose deletion a leader has only proposed. Raises BrokerUnavailableError."""
    found: set[str] = set()
    offset = 0
    while True:
        answer = await links.js.request_or_none(f"CONSUMER.NAMES.{STREAM}", {"offset": offset})
        try:
            page = _Names.model_validate(answer or {})
        except ValidationError as error:
            raise BrokerUnavailableError("nats-server's names of consumers are not understood") from error
        names = page.consumers or []  # sorted
        if found and (not names or names[0] > max(found)):
            raise BrokerUnavailableError("too many deliveries have ended while they were listed")
        found.update(names)
        if offset + len(names) >= page.total:
            return found
        offset += max(len(names) - _OVERLAP, 1)


async def consumers(links: SystemConnections) -> tuple[list[Consumer], list[str]]:
    """All deliveries, and the names of those that no server described. Raises BrokerUnavailableError."""
    found: list[Consumer] = []
    silent: set[str] = set()
    seen = 0
    while True:
        # nats.js drops `total` and `missing`.
        answer = await links.js.with_timeout(LISTED_WITHIN).request(f"CONSUMER.LIST.{STREAM}", {"offset": seen})
        try:
            page = _Page.model_validate(answer)
        except ValidationError as error:
            raise BrokerUnavailableError("nats-server's list of consumers is not understood") from error
        there, missing = page.consumers or [], page.missing or []
        found += there
        silent |= {name for name in missing if TOKEN.fullmatch(name)}
        seen += len(there) + len(missing)
        if not (there or missing) or seen >= page.total:
            return found, sorted(silent)


async def end_deliveries(links: SystemConnections, names: Sequence[str]) -> None:
    """End the deliveries with these `names`, if they exist. Raises BrokerUnavailableError."""
    for first in range(0, len(names), _AT_ONCE):
        ending = (links.js.delete_consumer(STREAM, name) for name in names[first : first + _AT_ONCE])
        await asyncio.gather(*ending)


def lost(found: Iterable[Consumer], taken: Collection[Taken]) -> list[str]:
    """The names of those deliveries in `found` whose reader has lost the room, according to `taken`."""
    gone = {
        (subjects.delivery(user, ""), None if room is None else subjects.room_messages(room)) for user, room in taken
    }

    def is_gone(one: Consumer) -> bool:
        reader = one.config.deliver_subject.removesuffix(one.name)
        return (reader, None) in gone or (reader, one.config.filter_subject) in gone

    return [one.name for one in found if is_gone(one)]


async def deliveries_of(links: SystemConnections, taken: Collection[Taken]) -> list[str]:
    """The names of all deliveries of what was `taken`, whichever daemon made them. Raises BrokerUnavailableError."""
    if not taken:
        return []
    found, _ = await consumers(links)
    return lost(found, taken)


def orphans(found: Iterable[Consumer], alive: Collection[str]) -> list[str]:
    """The names of those deliveries in `found` whose server is not in `alive` (ids); others have no server."""
    there = {None, *alive}
    return [one.name for one in found if one.config.metadata.get(SERVER) not in there]


async def end_orphans(links: SystemConnections, alive: Collection[str]) -> list[str]:
    """End all deliveries that were made through other servers than `alive`; their names.

    Those that no server described are ended as well: they deliver nothing, and their readers ask again. Raises
    BrokerUnavailableError when there may be some left.
    """
    found, silent = await consumers(links)
    gone = orphans(found, alive)
    await end_deliveries(links, gone)
    for name in silent:
        with contextlib.suppress(BrokerUnavailableError):  # who would confirm it is the one that is away
            await links.js.with_timeout(1.0).delete_consumer(STREAM, name)
    return gone + silent
