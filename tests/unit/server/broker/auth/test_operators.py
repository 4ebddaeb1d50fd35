"""Validation of operators' JetStream requests."""

from collections.abc import Mapping

import pytest

from tests.support.broker.harness import ROOM
from unibus.crypto.encoding import dump_json
from unibus.model.subjects import STREAM, control, events
from unibus.server.broker.auth.operators import OperatorRequestError, sanitize_request, validate_update
from unibus.server.broker.stream.rooms_stream import build_config

CONFIG = {**build_config(1 << 20), "metadata": {"_nats.ver": "2.15.1"}}
API = "$JS.API."


@pytest.mark.parametrize(
    ("call", "data", "expected"),
    [
        ("INFO", b"", None),
        ("STREAM.INFO.ROOMS", b'{"subjects_filter":">","deleted_details":true}', None),
        ("STREAM.LEADER.STEPDOWN.ROOMS", b'{"placement":{"preferred":"n2"}}', None),
        ("STREAM.LIST", b"", None),
        ("STREAM.LIST", b'{"offset":0,"subject":"room.>"}', None),
        ("STREAM.NAMES", b'{"offset":256,"subject":"room.>"}', {"offset": 256}),
        ("STREAM.NAMES", b'{"offset":true}', None),
    ],
)
def test_allowed_requests_are_sanitized(call: str, data: bytes, expected: object) -> None:
    assert sanitize_request(call, data) == expected


@pytest.mark.parametrize(
    ("call", "data"),
    [
        ("STREAM.UPDATE.ROOMS", b"{}"),
        ("STREAM.PURGE.ROOMS", b""),
        ("STREAM.DELETE.ROOMS", b""),
        ("STREAM.MSG.GET.ROOMS", b'{"seq":1}'),
        ("STREAM.INFO.", b""),
        ("STREAM.INFO.ROOMS.x", b""),
        ("CONSUMER.CREATE.ROOMS", b""),
        ("CONSUMER.LIST.ROOMS", b""),
        ("", b""),
        ("STREAM.NAMES", b"[]"),
        ("STREAM.NAMES", b"\xff"),
        ("STREAM.NAMES", b"[" * 100_000),
    ],
)
def test_other_requests_are_rejected(call: str, data: bytes) -> None:
    with pytest.raises(OperatorRequestError):
        sanitize_request(call, data)


@pytest.mark.parametrize(
    "update",
    [
        {},
        {"name": STREAM, "sealed": False, "max_age": 0, "mirror": None, "sources": [], "republish": None},
        {"metadata": {"_nats.req.level": "0"}, "consumer_limits": {}, "subject_transform": {"src": ""}},
        {"pedantic": True, "allow_direct": None},
        CONFIG,
    ],
)
def test_replicas_are_raised_and_nothing_else_changes(update: Mapping[str, object]) -> None:
    assert validate_update(CONFIG, dump_json({**update, "num_replicas": 3})) == {**CONFIG, "num_replicas": 3}


@pytest.mark.parametrize(
    ("update", "message"),
    [
        ({"subjects": ["room.>"]}, "cannot change subjects"),
        ({"republish": {"src": ">", "dest": "_INBOX.x.>"}}, "republish"),
        ({"sources": [{"name": "KV_unibus"}]}, "sources"),
        ({"mirror": {"name": "KV_unibus"}}, "mirror"),
        ({"max_msgs": 1}, "max_msgs"),
        ({"max_age": 1}, "max_age"),
        ({"max_consumers": 0}, "max_consumers"),
        ({"duplicate_window": 0}, "duplicate_window"),
        ({"discard": "old"}, "discard"),
        ({"sealed": True}, "sealed"),
        ({"allow_rollup_hdrs": True}, "allow_rollup_hdrs"),
        ({"metadata": {"mine": "1"}}, "metadata"),
        ({"placement": {"tags": ["slow"]}}, "placement"),
        ({"unheard_of": {"by": "us"}}, "unheard_of"),
        ({"num_replicas": 2}, "must be 1, 3 or 5, not 2"),
        ({"num_replicas": None}, "or 5, not null"),
        ({"num_replicas": "3"}, "or 5, not"),
        ({"num_replicas": 3.0}, "or 5, not"),
        ({"num_replicas": True}, "or 5, not true"),
    ],
)
def test_other_changes_are_rejected(update: Mapping[str, object], message: str) -> None:
    with pytest.raises(OperatorRequestError, match=message):
        validate_update(CONFIG, dump_json({"num_replicas": 3, **update}))


def test_replicas_are_not_lowered() -> None:
    with pytest.raises(OperatorRequestError, match="cannot lower the replica count from 3"):
        validate_update({**CONFIG, "num_replicas": 3}, dump_json({"num_replicas": 1}))


FORBIDDEN = (
    *(f"{API}STREAM.{call}.{STREAM}" for call in ("CREATE", "DELETE", "PURGE", "SNAPSHOT", "RESTORE")),
    *(f"{API}STREAM.{call}.{STREAM}" for call in ("MSG.GET", "MSG.DELETE", "PEER.REMOVE")),
    *(f"{API}{call}.{STREAM}" for call in ("DIRECT.GET", "CONSUMER.CREATE", "CONSUMER.LIST", "CONSUMER.NAMES")),
    f"{API}CONSUMER.MSG.NEXT.{STREAM}.x",
    f"{API}META.LEADER.STEPDOWN",
    f"room.{ROOM}.msg.UX",
    control("UX", "deliver"),
    events("UX"),
    "ops.standalone.STREAM.UPDATE.ROOMS",
    "$KV.unibus.x",
    "$SYS.REQ.SERVER.PING",
    "$SYS.REQ.USER.AUTH",
    "_INBOX.x",
)
