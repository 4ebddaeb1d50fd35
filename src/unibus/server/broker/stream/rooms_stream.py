"""Configures and inspects the JetStream stream that stores all rooms' frames. Never deletes anything."""

import json
from collections.abc import Mapping
from typing import Any

from nats.js.api import StreamInfo

from unibus.errors import BrokerUnavailableError
from unibus.model.numbering import Numbering
from unibus.model.subjects import STORED, STREAM
from unibus.server.broker.system_connections import SystemConnections
from unibus.server.services.interfaces import StreamState

IDS_KEPT = 600
"""Seconds for which JetStream deduplicates messages by id."""
_JUMPS_KEY = "unibus-jumps"
_SECOND = 1_000_000_000
_MOST_CONSUMERS = 1_000_000
"""Must be set: by default nats-server 2.15 allows 1,000, which one member's deliveries could use up."""


def wanted(max_payload: int, replicas: int = 1) -> dict[str, object]:
    """Return the stream's configuration. `max_payload` is the largest frame, in bytes.

    Members read only through the daemon's consumers, so direct reads are off. So is every feature that lets a header
    affect other messages (roll-up, TTL, schedules, counters). Deduplication lets a client retry after a lost
    acknowledgement.
    """
    return {
        "name": STREAM,
        "subjects": [STORED],
        "retention": "limits",
        "storage": "file",
        "discard": "new",
        "num_replicas": replicas,
        "max_msgs": -1,
        "max_bytes": -1,
        "max_age": 0,
        "max_msg_size": max_payload,
        "max_msgs_per_subject": -1,
        "max_consumers": _MOST_CONSUMERS,
        "duplicate_window": IDS_KEPT * _SECOND,
        "allow_direct": False,
        "mirror_direct": False,
        "allow_rollup_hdrs": False,
        "allow_msg_ttl": False,
        "allow_msg_counter": False,
        "allow_atomic": False,
        "allow_msg_schedules": False,
        "deny_delete": False,
        "deny_purge": False,
        "sealed": False,
    }


def differs(found: Mapping[str, object], settings: Mapping[str, object]) -> bool:
    """Return whether `config` differs from `settings`. JetStream omits false values."""
    return any(found.get(name, False) != value for name, value in settings.items())


async def ensure(links: SystemConnections, max_payload: int, replicas: int = 1, *, bounded: bool) -> None:
    """Create the stream, or update its settings.

    Args:
        conns: The daemon's connections to the server.
        max_payload: The largest frame, in bytes.
        replicas: Applies only to a new stream, because operators may have raised it since.
        bounded: Preserve `max_bytes`, which `reserve` or an external server's operator manages.

    Raises:
        BrokerUnavailableError: The request to nats-server failed.
    """
    found = await links.js.stream_config(STREAM)
    if found is None:
        await links.js.add_stream(wanted(max_payload, replicas))
        return
    settings = wanted(max_payload, found.get("num_replicas", 1))
    if bounded:
        settings["max_bytes"] = found.get("max_bytes", -1)
    if differs(found, settings):
        await links.js.update_stream({**settings, "metadata": found.get("metadata")})


def with_numbering(config: Mapping[str, Any], numbering: Numbering) -> dict[str, object]:
    """Add `numbering` to a stream configuration, as metadata, so that it stays with the frames that it describes."""
    jumps = {_JUMPS_KEY: json.dumps(numbering.to_json())} if numbering.jumps else {}
    return {**config, "metadata": {**config.get("metadata", {}), **jumps}}


async def set_numbering(links: SystemConnections, numbering: Numbering) -> None:
    """Store `numbering` in the stream's configuration.

    Raises:
        BrokerUnavailableError: The request to nats-server failed.
    """
    info = await links.js.request(f"STREAM.INFO.{STREAM}")
    await links.js.update_stream(with_numbering(info["config"], numbering))


def _read_numbering(metadata: Mapping[str, str] | None) -> Numbering:
    try:
        return Numbering.from_json(json.loads((metadata or {}).get(_JUMPS_KEY, "[]")))
    except ValueError as error:
        raise BrokerUnavailableError(
            f"the metadata {_JUMPS_KEY} of stream {STREAM} is invalid: restore a backup"
        ) from error


async def state(links: SystemConnections) -> StreamState:
    """Fetch the stream's state from its leader. A follower's may be older than what readers have seen.

    Raises:
        BrokerUnavailableError: The stream is missing or has no leader, or the request failed.
    """
    info = await links.js.stream_info(STREAM)
    if info is None:
        raise BrokerUnavailableError("the message stream is missing: restore a backup")
    if info.cluster is None or not info.cluster.leader:
        raise BrokerUnavailableError("the message stream is electing a leader: try again")
    return state_of(info)


def state_of(info: StreamInfo) -> StreamState:
    """Extract the stream's size and sequence range. An empty stream's first sequence, 0 or 1, becomes 1."""
    held = info.state
    return StreamState(
        messages=held.messages,
        bytes=held.bytes,
        first=max(1, held.first_seq),
        last=held.last_seq,
        numbering=_read_numbering(info.config.metadata),
    )


def read_state(answer: Mapping[str, object] | None) -> StreamState:
    """Extract the stream's state from a STREAM.SNAPSHOT response.

    Raises:
        BrokerUnavailableError: The response is malformed.
    """
    match answer:
        case {
            "state": {"messages": int(count), "bytes": int(size), "first_seq": int(first), "last_seq": int(last)},
            "config": dict(config),
        }:
            # An unused stream reports either 0 or 1 as its first sequence.
            return StreamState(
                messages=count,
                bytes=size,
                first=max(1, first),
                last=last,
                numbering=_read_numbering(config.get("metadata")),
            )
        case _:
            raise BrokerUnavailableError("invalid STREAM.SNAPSHOT response from nats-server")
