"""Validation of operators' JetStream requests."""

from collections.abc import Mapping

import pytest

from tests.integration.server.broker.stage import ROOM
from unibus.crypto.encoding import dump_json
from unibus.model.subjects import STREAM, control, events
from unibus.server.broker.auth.operators import Refused, passed_on, raised
from unibus.server.broker.stream.rooms_stream import wanted

FOUND = {**wanted(1 << 20), "metadata": {"_nats.ver": "2.15.1"}}
API = "$JS.API."


@pytest.mark.parametrize(
    ("call", "data", "asked"),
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
def test_what_is_asked_of_jetstream_for_an_operator(call: str, data: bytes, asked: object) -> None:
    assert passed_on(call, data) == asked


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
def test_what_is_not(call: str, data: bytes) -> None:
    with pytest.raises(Refused):
        passed_on(call, data)


@pytest.mark.parametrize(
    "said",
    [
        {},
        {"name": STREAM, "sealed": False, "max_age": 0, "mirror": None, "sources": [], "republish": None},
        {"metadata": {"_nats.req.level": "0"}, "consumer_limits": {}, "subject_transform": {"src": ""}},
        {"pedantic": True, "allow_direct": None},
        FOUND,
    ],
)
def test_replicas_are_raised_and_nothing_else_changes(said: Mapping[str, object]) -> None:
    assert raised(FOUND, dump_json({**said, "num_replicas": 3})) == {**FOUND, "num_replicas": 3}


@pytest.mark.parametrize(
    ("said", "told"),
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
def test_any_other_change_is_refused(said: Mapping[str, object], told: str) -> None:
    with pytest.raises(Refused, match=told):
        raised(FOUND, dump_json({"num_replicas": 3, **said}))


def test_replicas_are_not_lowered() -> None:
    with pytest.raises(Refused, match="cannot lower the replica count from 3"):
        raised({**FOUND, "num_replicas": 3}, dump_json({"num_replicas": 1}))


FORBIDDEN = (
    *(f"{API}STREAM.{call}.{STREAM}" for call in ("CREATE", "DELETE", "PURGE", "SNAPSHOT", "RESTORE")),
    *(f"{API}STREAM.{call}.{STREAM}" for call in ("MSG.GET", "MSG.DELETE", "PEER.REMOVE")),
    *(f"{API}{call}.{STREAM}" for call in ("DIRECT.GET", "CONSUMER.CREATE", "CONSUMER.LIST", "CONSUMER.NAMES")),
    f"{API}CONSUMER.MSG.NEXT.{STREAM}.x",
    f"{API}META.LEADER.STEPDOWN",
    f"room.{ROOM}.msg.UX",
    control("UX", "deliver"),
    events("UX"),
    "ops.alone.STREAM.UPDATE.ROOMS",
    "$KV.unibus.x",
    "$SYS.REQ.SERVER.PING",
    "$SYS.REQ.USER.AUTH",
    "_INBOX.x",
)
