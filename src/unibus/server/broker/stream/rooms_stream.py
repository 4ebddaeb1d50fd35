"""The JetStream stream that stores the frames of all rooms. Must never delete anything."""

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
"""Seconds during which a message with the id of another one is a duplicate."""
_JUMPS_KEY = "unibus-jumps"
_SECOND = 1_000_000_000
_MOST_CONSUMERS = 1_000_000
"""Must be set: by default nats-server 2.15 allows 1,000, which one member's deliveries could use up."""


def wanted(max_payload: int, replicas: int = 1) -> dict[str, object]:
    """The stream's configuration for JetStream's API; `max_payload` is the largest frame in bytes.

    Members read only through consumers that the daemon makes, so direct reads are off, and so is everything that would
    let a message's header affect other messages (roll-up, time to live, schedules, counters). Two frames with the same
    id within ten minutes are one: a client that missed an acknowledgement sends again.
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
    """Whether a stream's configuration differs from `settings`; JetStream leaves out what is false."""
    return any(found.get(name, False) != value for name, value in settings.items())


async def ensure(links: SystemConnections, max_payload: int, replicas: int = 1, *, bounded: bool) -> None:
    """Create the stream, or update an existing one to these settings. Raises BrokerUnavailableError.

    `replicas` counts only for a new one, because operators may have raised it. `bounded` says that something else sets
    how many bytes it may hold: `reserve`, or the operator of an external server.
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
    """Store `numbering` in the stream's configuration. Raises BrokerUnavailableError."""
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
    """What the stream holds, as its leader says. Raises BrokerUnavailableError.

    Without a leader a server answers from what it has itself, which may be less than what readers have seen.
    """
    info = await links.js.stream_info(STREAM)
    if info is None:
        raise BrokerUnavailableError("the stream of messages is gone: restore the data directory")
    if info.cluster is None or not info.cluster.leader:
        raise BrokerUnavailableError("the cluster is choosing who leads the messages' stream: try again")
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
    """What a stream holds according to a STREAM.SNAPSHOT response. Raises BrokerUnavailableError."""
    match answer:
        case {
            "state": {"messages": int(m), "bytes": int(b), "first_seq": int(first), "last_seq": int(last)},
            "config": dict(config),
        }:
            # A stream that never held a message begins at 0 or at 1, as it likes.
            return StreamState(
                messages=m, bytes=b, first=max(1, first), last=last, numbering=_read_numbering(config.get("metadata"))
            )
        case _:
            raise BrokerUnavailableError("nats-server's description of the stream is not understood")
