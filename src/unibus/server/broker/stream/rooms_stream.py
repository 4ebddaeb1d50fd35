"""Configures and inspects the JetStream stream that stores all rooms' frames. Never deletes anything."""

import json
from collections.abc import Mapping, Sequence
from typing import Any

from nats.js.api import StreamInfo

from unibus._errors import BrokerUnavailableError
from unibus.model.numbering import Numbering
from unibus.model.subjects import STORED, STREAM
from unibus.server.broker.system_connections import SystemConnections
from unibus.server.services.interfaces import StreamState
from unibus.server.store.jetstream import merge_settings

DUPLICATE_WINDOW = 600
"""Seconds for which JetStream deduplicates messages by id."""
_DISCONTINUITIES_KEY = "unibus-discontinuities"
_LAST_LOSS_KEY = "unibus-last-loss"
_IMPORT_PREFIX = "unfinished-import."
"""During an import, the stream's only subject is this prefix plus the source's digest, so no frame can be added."""
_NANOSECONDS_PER_SECOND = 1_000_000_000
_MAX_CONSUMERS = 1_000_000
"""Must be set: by default nats-server 2.15 allows 1,000 consumers, which one member's deliveries could use up."""


def build_config(
    max_payload: int, replicas: int = 1, *, allow_batches: bool = False, allow_direct: bool = False
) -> dict[str, object]:
    """Return the stream's configuration. `max_payload` is the largest frame, in bytes.

    Every feature is off that lets a header affect other messages (roll-up, TTL, schedules, counters). Deduplication
    lets a client retry after a lost acknowledgement. Only a standalone node may `allow_batches`, because a replicated
    stream already shares its syncs. An embedded nats-server must `allow_direct` gets, with which the daemon keeps its
    indexes. Members and operators cannot send those requests, because they are in other accounts.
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
        "max_consumers": _MAX_CONSUMERS,
        "duplicate_window": DUPLICATE_WINDOW * _NANOSECONDS_PER_SECOND,
        "allow_direct": allow_direct,
        "mirror_direct": False,
        "allow_rollup_hdrs": False,
        "allow_msg_ttl": False,
        "allow_msg_counter": False,
        "allow_atomic": allow_batches,
        "allow_msg_schedules": False,
        "deny_delete": False,
        "deny_purge": False,
        "sealed": False,
    }


def import_subject(source: str) -> str:
    """Return the subject that marks the stream as an unfinished import of the migration with the digest `source`."""
    return _IMPORT_PREFIX + source


def is_unfinished_import(subjects: Sequence[str] | None) -> bool:
    """Return whether a stream with these subjects holds only what an unfinished import has stored."""
    return any(subject.startswith(_IMPORT_PREFIX) for subject in subjects or ())


async def finish_import(conns: SystemConnections, numbering: Numbering) -> None:
    """Let an imported stream accept frames. It is never replaced after this.

    `numbering` is stored again, because a late update from another node has the replaced stream's metadata.
    """
    info = await conns.js.request(f"STREAM.INFO.{STREAM}")
    await conns.js.update_stream(with_numbering({**info["config"], "subjects": [STORED]}, numbering))


def differs(config: Mapping[str, object], settings: Mapping[str, object]) -> bool:
    """Return whether `config` differs from `settings`. JetStream omits false values."""
    return any(config.get(name, False) != value for name, value in settings.items())


async def ensure(
    conns: SystemConnections,
    max_payload: int,
    replicas: int = 1,
    *,
    keep_max_bytes: bool,
    allow_batches: bool = False,
    allow_direct: bool = False,
) -> None:
    """Create the stream, or update its settings. An unfinished import is left as it is.

    Args:
        conns: The daemon's connections to nats-server.
        max_payload: The largest frame, in bytes.
        replicas: The replica count of a new stream. An existing stream keeps its count, which operators can raise.
        keep_max_bytes: Preserve `max_bytes`, which `limits` or an external nats-server's operator manages.
        allow_batches: Accept the atomic batches of group commit.
        allow_direct: Answer direct gets.
    """
    settings = build_config(max_payload, replicas, allow_batches=allow_batches, allow_direct=allow_direct)
    config = await conns.js.stream_config(STREAM)
    if config is None:
        await conns.js.add_stream(settings)
        return
    if is_unfinished_import(config.get("subjects")):
        return
    if keep_max_bytes:
        settings["max_bytes"] = config.get("max_bytes", -1)
    if differs({"metadata": {}, **config}, merged_config := merge_settings(config, settings)):
        await conns.js.update_stream(merged_config)


def with_numbering(config: Mapping[str, Any], numbering: Numbering) -> dict[str, object]:
    """Add `numbering` to a stream configuration, as metadata, so that it stays with the frames that it describes."""
    discontinuities = {_DISCONTINUITIES_KEY: json.dumps(numbering.to_json())} if numbering.discontinuities else {}
    return {**config, "metadata": {**config.get("metadata", {}), **discontinuities}}


async def set_numbering(conns: SystemConnections, numbering: Numbering) -> None:
    """Store `numbering` in the stream's configuration."""
    info = await conns.js.request(f"STREAM.INFO.{STREAM}")
    await conns.js.update_stream(with_numbering(info["config"], numbering))


async def set_last_loss(conns: SystemConnections, number: int) -> None:
    """Store in the stream's configuration that frames up to `number` may be missing."""
    config = (await conns.js.request(f"STREAM.INFO.{STREAM}"))["config"]
    await conns.js.update_stream({**config, "metadata": {**config.get("metadata", {}), _LAST_LOSS_KEY: str(number)}})


def _read_numbering(metadata: Mapping[str, str] | None) -> Numbering:
    try:
        return Numbering.from_json(json.loads((metadata or {}).get(_DISCONTINUITIES_KEY, "[]")))
    except ValueError as error:
        raise BrokerUnavailableError(
            f"the metadata {_DISCONTINUITIES_KEY} of stream {STREAM} is invalid: restore a backup"
        ) from error


async def fetch_state(conns: SystemConnections) -> StreamState:
    """Fetch the stream's state from its leader. A follower's state may be older than what readers have seen.

    An unfinished import counts as an unused stream, because it will be replaced.

    Raises:
        BrokerUnavailableError: The stream is missing or has no leader, or the request failed.
    """
    info = await conns.js.stream_info(STREAM)
    if info is None:
        raise BrokerUnavailableError("the message stream is missing: restore a backup")
    if info.cluster is None or not info.cluster.leader:
        raise BrokerUnavailableError("the message stream is electing a leader: try again")
    if is_unfinished_import(info.config.subjects):
        return StreamState(messages=0, bytes=0, first=1, last=0)
    return state_of(info)


def state_of(info: StreamInfo) -> StreamState:
    """Extract the stream's size and sequence range. An empty stream's first sequence, 0 or 1, becomes 1."""
    counters = info.state
    last_loss = (info.config.metadata or {}).get(_LAST_LOSS_KEY, "")
    return StreamState(
        messages=counters.messages,
        bytes=counters.bytes,
        first=max(1, counters.first_seq),
        last=counters.last_seq,
        numbering=_read_numbering(info.config.metadata),
        last_loss=int(last_loss) if last_loss.isdecimal() else 0,
    )


def parse_snapshot_state(response: Mapping[str, object] | None) -> StreamState:
    """Extract the stream's state from a STREAM.SNAPSHOT response.

    Raises:
        BrokerUnavailableError: The response is malformed.
    """
    match response:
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
