"""The delivery state machine: ordering, gaps, flow control and malformed input."""

import pytest

from unibus.client._reading.delivery import DeliveredFrame, DeliveryState, FlowControlReply, Idle, Reopen
from unibus.errors import UpgradeRequiredError

SUBJECT = "room.plans.msg.UABC"
STORED_AT = 1700000000000000


def ack(sequence: int | str, consumer_sequence: int | str, pending: int | str = 0) -> str:
    """Build the reply subject of a JetStream message."""
    return f"$JS.ACK.ROOMS.consumer.1.{sequence}.{consumer_sequence}.1700000000000000000.{pending}"


def test_frames_carry_stream_sequence() -> None:
    state = DeliveryState(4)
    assert state.step(SUBJECT, ack(5, 1), None, b"one") == DeliveredFrame(5, SUBJECT, b"one", 0, STORED_AT)
    assert state.step(SUBJECT, ack(9, 2, 17), {}, b"two") == DeliveredFrame(9, SUBJECT, b"two", 17, STORED_AT)
    assert state.last_sequence == 9


def test_consumer_sequence_gap_reopens() -> None:
    state = DeliveryState(0)
    assert state.step(SUBJECT, ack(1, 1), None, b"one") == DeliveredFrame(1, SUBJECT, b"one", 0, STORED_AT)
    assert state.step(SUBJECT, ack(3, 3), None, b"three") == Reopen()
    assert state.last_sequence == 1


def test_consumer_restart_reopens() -> None:
    state = DeliveryState(0)
    state.step(SUBJECT, ack(1, 1), None, b"one")
    assert state.step(SUBJECT, ack(1, 1), None, b"one") == Reopen()


def test_processed_frame_is_skipped() -> None:
    state = DeliveryState(7)
    assert state.step(SUBJECT, ack(7, 1), None, b"old") is None
    assert state.step(SUBJECT, ack(8, 2), None, b"new") == DeliveredFrame(8, SUBJECT, b"new", 0, STORED_AT)


@pytest.mark.parametrize(
    "reply",
    [
        "$JS.ACK.ROOMS.consumer.1.5.1.0",
        "$JS.ACK._.account.ROOMS.consumer.1.5.1.0",
        "$JS.ACK.ROOMS.consumer.1.5.1.0.0.0",
        ack("-1", 1),
        ack("", 1),
        ack("²", 1),
        ack(1, "٣"),
        ack("9" * 5000, 1),
        ack(1, "9" * 5000),
        ack(1, 1, "9" * 5000),
    ],
)
def test_frame_with_an_unknown_reply_subject_is_an_error(reply: str) -> None:
    with pytest.raises(UpgradeRequiredError, match="unknown format: upgrade unibus"):
        DeliveryState(0).step(SUBJECT, reply, None, b"what?")


@pytest.mark.parametrize("suffix", ["", ".later.tokens"])
@pytest.mark.parametrize("domain", ["_", "hub", "7"])
def test_reply_subject_with_a_domain_and_an_account(domain: str, suffix: str) -> None:
    reply = ack(5, 1, 3).replace("ACK.", f"ACK.{domain}.account.") + suffix
    assert DeliveryState(0).step(SUBJECT, reply, None, b"five") == DeliveredFrame(5, SUBJECT, b"five", 3, STORED_AT)


@pytest.mark.parametrize("reply", ["", "elsewhere", "$JS.NAK.ROOMS.consumer.1.5.1.0.0"])
def test_message_that_is_no_frame_is_ignored(reply: str) -> None:
    state = DeliveryState(0)
    assert state.step(SUBJECT, reply, None, b"what?") is None
    assert state.step(SUBJECT, ack(1, 1), None, b"one") == DeliveredFrame(1, SUBJECT, b"one", 0, STORED_AT)


HEARTBEAT = {"Status": "100", "Description": "Idle Heartbeat"}


@pytest.mark.parametrize(
    ("headers", "reply", "action"),
    [
        (HEARTBEAT, "", None),
        (HEARTBEAT | {"Nats-Last-Consumer": "1"}, "", Idle(0)),
        (HEARTBEAT | {"Nats-Last-Consumer": "1", "Nats-Last-Stream": "17"}, "", Idle(17)),
        (HEARTBEAT | {"Nats-Last-Consumer": "0"}, "", None),
        (HEARTBEAT | {"Nats-Last-Consumer": "2"}, "", Reopen()),
        (HEARTBEAT | {"Nats-Last-Consumer": "²"}, "", None),
        (HEARTBEAT | {"Nats-Last-Consumer": "9" * 5000}, "", None),
        (HEARTBEAT | {"Nats-Consumer-Stalled": "$JS.FC.ROOMS.a.b"}, "", FlowControlReply("$JS.FC.ROOMS.a.b")),
        (
            HEARTBEAT | {"Nats-Last-Consumer": "1", "Nats-Consumer-Stalled": "$JS.FC.a"},
            "",
            FlowControlReply("$JS.FC.a"),
        ),
        (
            {"Status": "100", "Description": "FlowControl Request"},
            "$JS.FC.ROOMS.a.b",
            FlowControlReply("$JS.FC.ROOMS.a.b"),
        ),
        ({"Status": "100"}, "room.aaaa.msg.UABC", None),
        (HEARTBEAT | {"Nats-Consumer-Stalled": "ctl.UABC.deliver"}, "", None),
        ({"Status": "409", "Description": "Consumer Deleted"}, "", Reopen()),
        ({"Status": "503"}, "", Reopen()),
        ({"Nats-Last-Consumer": "9"}, "", None),
    ],
    ids=lambda value: str(value)[:60],
)
def test_status_message_actions(headers: dict[str, str], reply: str, action: object) -> None:
    state = DeliveryState(0)
    state.step(SUBJECT, ack(1, 1), None, b"one")
    assert state.step(SUBJECT, reply, headers, b"") == action
    assert state.last_sequence == 1


@pytest.mark.parametrize("headers", [{"Status": "503"}, HEARTBEAT | {"Nats-Last-Consumer": "9"}], ids=str)
def test_status_headers_on_stored_frame_are_ignored(headers: dict[str, str]) -> None:
    state = DeliveryState(0)
    assert state.step(SUBJECT, ack(1, 1), headers, b"one") == DeliveredFrame(1, SUBJECT, b"one", 0, STORED_AT)
