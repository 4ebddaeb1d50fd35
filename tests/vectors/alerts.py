"""Vectors for alerts. Every expectation is written by hand, from the specification."""

from tests.vectors.questions import ADA, BOB, MEMBER, SENT_AT, Json, message_id

REVOKED = BOB  # the id of a user's first device is also the user's
Series = tuple[int, int, int, int | None]  # the first message, the last change, the latest, and the acknowledgement


def alert_vectors() -> Json:
    """Build `alerts.json`."""
    bad: list[object] = [None, "", "Firing", "firing ", "ok", 1, True, ["firing"], {"status": "firing"}]
    return {
        "comment": (
            "Every frame was sent at `sent_at`, unless its message has its own. "
            "`open` lists the series that are open in the end, oldest first."
        ),
        "sent_at": SENT_AT,
        "revoked": [REVOKED],
        "statuses": [
            *({"comment": it, "fields": {"status": it}, "status": it} for it in ("firing", "resolved")),
            *({"comment": f"bad: {it!r}", "fields": {"status": it}, "status": None} for it in bad),
            {"comment": "an application's header", "fields": {"headers": {"status": "firing"}}, "status": None},
        ],
        "conversations": [*_conversations(), *_delayed_conversations()],
    }


def _alert(status: str | None, text: str = "Full", sender: str = ADA, source: object = None, **headers: str) -> Json:
    fields = {"status": status, "source": source, "headers": {"sequence-id": "disk"} | headers}
    return {"sender": sender, "fields": {name: it for name, it in fields.items() if it is not None}, "payload": text}


def _later(message: Json, seconds: int) -> Json:
    return message | {"stored_at": SENT_AT + seconds}


def _reply(target: int, text: str = "ack", **fields: object) -> Json:
    return {"sender": BOB, "fields": {"reply_to": message_id(target), **fields}, "payload": text}


def _conversation(comment: str, messages: list[Json], *series: Series) -> Json:
    names = "first", "change", "latest", "acknowledgement"
    ids = [[None if index is None else message_id(index) for index in indexes] for indexes in series]
    return {
        "comment": comment,
        "messages": [{"id": message_id(index), **message} for index, message in enumerate(messages)],
        "open": [dict(zip(names, values, strict=True)) for values in ids],
    }


def _conversations() -> list[Json]:
    firing, resolved, urgent = _alert("firing"), _alert("resolved"), _alert(None, priority="5")
    unnamed: Json = {"sender": ADA, "fields": {"status": "firing", "headers": {"sequence-id": ""}}, "payload": ""}
    question: Json = {"sender": ADA, "fields": {"status": "firing", "question": MEMBER}, "payload": "Deploy?"}
    stolen: Json = {"device": REVOKED}
    ack, untouched, changed = _reply(0), (0, 0, 0, None), (0, 2, 2, None)
    hour = 3600
    return [
        _conversation("firing", [firing], untouched),
        _conversation("urgent without a status", [urgent], untouched),
        _conversation("a priority by name", [_alert(None, priority="max")], untouched),
        _conversation("not urgent", [_alert(None, priority="4"), _alert(None, priority="URGENT")]),
        _conversation("resolved, while nothing is open", [_alert("resolved", priority="5")]),
        _conversation("a question", [question]),
        _conversation("no sequence id", [unnamed, unnamed], untouched, (1, 1, 1, None)),
        _conversation("resolved", [firing, resolved]),
        _conversation("resolved by another sender", [firing, _alert("resolved", sender=BOB)], untouched),
        _conversation("resolved by another source", [_alert("firing", source="a"), resolved], untouched),
        _conversation("resolved by a bad source", [firing, _alert("resolved", source=1)], untouched),
        _conversation("reopened", [firing, ack, resolved, firing, ack], (3, 3, 3, None)),
        _conversation("the first acknowledgement", [firing, _reply(0, " Acknowledged! "), ack], (0, 0, 0, 1)),
        _conversation("acknowledged without a status", [urgent, ack]),
        _conversation("and then repeated", [urgent, ack, urgent], (2, 2, 2, None)),
        _conversation("a repeat", [firing, ack, _alert("firing", priority="default", tags="x")], (0, 0, 2, 1)),
        _conversation("a reply to an earlier repeat", [firing, firing, firing, _reply(1)], (0, 0, 2, 3)),
        _conversation("another text", [firing, ack, _alert("firing", "Fuller")], changed),
        _conversation("another title", [firing, ack, _alert("firing", title="db2")], changed),
        _conversation("another priority", [firing, ack, _alert("firing", priority="4")], changed),
        _conversation("another status", [firing, ack, _alert(None)], changed),
        _conversation("replies from before a change", [firing, urgent, firing, ack, _reply(1, "resolved")], changed),
        _conversation("resolved by a person", [firing, _reply(0, "Resolved.")]),
        _conversation("other words", [firing, _reply(0, "ack, but later")], untouched),
        _conversation("a bot", [firing, _reply(0, bot_depth=1), _reply(0, "resolved", bot_depth=1)], untouched),
        _conversation("relayed", [firing, _reply(0, source="ci"), _reply(0, "resolved", source=False)], untouched),
        _conversation("a revoked device", [firing, ack | stolen, _reply(0, "resolved") | stolen], untouched),
        _conversation("acknowledged after a revoked device", [firing, ack | stolen, ack], (0, 0, 0, 2)),
        _conversation("a repeat just within 20 hours", [firing, ack, _later(firing, 20 * hour - 1)], (0, 0, 2, 1)),
        _conversation("a recurrence after 20 hours", [firing, ack, _later(firing, 20 * hour)], changed),
        _conversation(
            "repeats do not delay a recurrence",
            [firing, _later(firing, 19 * hour), _later(firing, 21 * hour), _later(ack, 21 * hour)],
            changed,
        ),
        _conversation(
            "a recurrence starts the next 20 hours",
            [firing, _later(firing, 24 * hour), _later(firing, 43 * hour)],
            (0, 1, 2, None),
        ),
    ]


def _started(status: str, started_at: object, sent_at: int = SENT_AT) -> Json:
    fields = {"status": status, "headers": {"sequence-id": "disk"}, "started_at": started_at}
    return _alert(status) | {"fields": fields, "sent_at": sent_at}


def _delayed_conversations() -> list[Json]:
    now = SENT_AT * 1000
    first, second, third = now - 3, now - 2, now - 1
    success = _started("resolved", second)
    early_failure = _started("firing", first)
    late_failure = _started("firing", third)
    hour_ahead = _started("firing", now + 3_600_000, SENT_AT + 3600)
    far_ahead = _started("firing", now + 3_600_001, SENT_AT + 3601)
    untouched = (0, 0, 0, None)
    bad: list[object] = [None, -1, now + 1, 2**53 - 1, str(first), True, [first], {}]
    return [
        _conversation("resolved after it started", [early_failure, success]),
        _conversation("resolved before it started", [late_failure, success], untouched),
        _conversation("resolved as it started", [_started("firing", second), success], untouched),
        _conversation("resolved too early, and then again", [late_failure, success, _started("resolved", now)]),
        _conversation("a repeat started later", [early_failure, late_failure, success], (0, 1, 1, None)),
        _conversation("and is a new failure", [early_failure, _reply(0), late_failure, success], (0, 2, 2, None)),
        _conversation("an overtaken repeat", [late_failure, early_failure, success], (0, 0, 1, None)),
        _conversation("a failure without a start", [_alert("firing"), success], untouched),
        _conversation("a resolution without a start", [hour_ahead, _alert("resolved")]),
        _conversation("a clock that was an hour ahead", [hour_ahead, success], untouched),
        _conversation("a clock that was further ahead", [far_ahead, success]),
        _conversation("and then failed again", [far_ahead, late_failure, success], (0, 0, 1, None)),
        *(
            _conversation(f"a resolution's bad start: {value!r}", [hour_ahead, _started("resolved", value)])
            for value in bad
        ),
        *(
            _conversation(f"a failure's bad start: {value!r}", [_started("firing", value), success], untouched)
            for value in bad
        ),
    ]
