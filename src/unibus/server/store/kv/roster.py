"""The nodes that are registered in the bucket, and their latest heartbeats.

Only the bucket adds and removes nodes. A heartbeat that arrives directly just refreshes its node's entry.
"""

from collections.abc import Callable, Collection
from typing import NamedTuple

from unibus.server.store.jetstream import StreamMessage
from unibus.server.store.kv.entry import parse_node_key

LINK_TIMEOUT = 5.0
"""Seconds without a direct heartbeat after which a link counts as broken. nats-server closes a silent route in 20."""


class LatestHeartbeat(NamedTuple):
    """A node's latest heartbeat, and when it arrived in Unix seconds on this node's clock."""

    value: bytes
    timestamp: float


class Roster:
    """One node's list of all nodes. `clock` returns Unix seconds; ages use `monotonic`, because a clock can be set."""

    def __init__(self, clock: Callable[[], float], monotonic: Callable[[], float]) -> None:
        self._clock = clock
        self._now = monotonic
        self._latest: dict[str, tuple[bytes, float]] = {}
        self._direct_at: dict[str, float] = {}
        self._loaded_at = monotonic()

    def heartbeats(self) -> dict[str, LatestHeartbeat]:
        """Return the latest heartbeat of each node."""
        offset = self._clock() - self._now()
        return {name: LatestHeartbeat(value, at + offset) for name, (value, at) in self._latest.items()}

    def receiving_from(self) -> tuple[str, ...] | None:
        """Return the nodes whose heartbeats arrive directly, or None if it is too early to tell.

        NATS never forwards a message over a second route, so these are the nodes whose route to this one works.
        """
        since = self._now() - LINK_TIMEOUT
        if self._loaded_at > since:
            return None
        return tuple(sorted(name for name, at in self._direct_at.items() if at > since))

    def load(self, messages: Collection[StreamMessage]) -> None:
        """Replace the list with the bucket's. Newer heartbeats of the remaining nodes are kept."""
        names = {parse_node_key(message.key) for message in messages}
        self._latest = {name: latest for name, latest in self._latest.items() if name in names}
        self._loaded_at = self._now()
        for message in messages:
            self.apply(message)

    def apply(self, message: StreamMessage) -> None:
        """Add or remove the node of a stored heartbeat, which may be old. Other messages are ignored."""
        if (name := parse_node_key(message.key)) is None:
            return
        stored_at = self._now() - max(0.0, self._clock() - message.timestamp)
        if message.deleted:
            self._latest.pop(name, None)
        elif name not in self._latest or self._latest[name][1] < stored_at:
            self._latest[name] = message.data, stored_at

    def refresh(self, key: str, value: bytes, *, direct: bool) -> None:
        """Record a heartbeat that has just been sent or stored under `key`."""
        name = parse_node_key(key)
        if name is not None and name in self._latest:
            self._latest[name] = value, self._now()
            if direct:
                self._direct_at[name] = self._now()
