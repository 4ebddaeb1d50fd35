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
            "`open` lists the series that are open in the end, oldest first. "
            "In `deadlines`, the reader has caught up at `now`, and `news_at` and `unacknowledged_since` are times."
        ),
        "sent_at": SENT_AT,
        "revoked": [REVOKED],
        "statuses": [
            *({"comment": it, "fields": {"status": it}, "status": it} for it in ("firing", "resolved")),
            *({"comment": f"bad: {it!r}", "fields": {"status": it}, "status": None} for it in bad),
            {"comment": "an application's header", "fields": {"headers": {"status": "firing"}}, "status": None},
        ],
        "conversations": [*_conversations(), *_delayed_conversations(), *_grouped_conversations()],
        "deadlines": [*_flapping_conversations(), *_heartbeat_conversations()],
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
    left: Json = {"former_members": [BOB]}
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
        _conversation("acknowledged by a former member", [firing, ack], untouched) | left,
        _conversation("acknowledged after a former member", [firing, ack, ack | {"sender": ADA}], (0, 0, 0, 2)) | left,
        _conversation("closed by a former member", [firing, _reply(0, "resolved"), urgent, _reply(2)]) | left,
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


def _with(message: Json, **fields: object) -> Json:
    earlier = message["fields"]
    assert isinstance(earlier, dict)
    return message | {"fields": earlier | fields}


def _group(hosts: str, text: str = "Down", priority: str = "4") -> Json:
    parts = {"count": len(hosts), "latest": 1000, "digests": [host * 12 for host in hosts]}
    return _with(_alert("firing", text, priority=priority), parts=parts)


def _large_group(count: int, latest: int) -> Json:
    return _with(_alert("firing", f"{count} down", priority="4"), parts={"count": count, "latest": latest})


def _grouped_conversations() -> list[Json]:
    both = _group("ab")
    large = _large_group(200, 1000)
    ack = _reply(0)
    quiet = (0, 0, 2, 1)
    news = (0, 2, 2, None)
    valid = {"count": 2, "latest": 1000, "digests": ["a" * 12, "b" * 12]}
    bad: list[object] = [
        [],
        "a",
        {},
        {"count": 0, "latest": 0},
        {"count": True, "latest": 0},
        {"count": 1, "latest": -1},
        {"count": 1},
        valid | {"count": 1},
        valid | {"digests": ["a" * 12, "B" * 12]},
        valid | {"digests": ["a" * 12, ["b" * 12]]},
        valid | {"digests": "ab"},
    ]
    return [
        _conversation("the same parts with another text", [both, ack, _group("ba", "96.2%")], quiet),
        _conversation("a part recovers", [both, ack, _group("a")], quiet),
        _conversation("a new part with the same text", [both, ack, _group("ac")], news),
        _conversation("a part returns", [both, ack, _group("a"), both], (0, 3, 3, None)),
        _conversation("a higher priority", [both, ack, _group("ab", priority="5")], news),
        _conversation("a lower priority", [both, ack, _group("ab", priority="3")], quiet),
        _conversation("parts without a status", [both, ack, _with(both, status=None)], news),
        _conversation("the same parts after 20 hours", [both, ack, _later(both, 20 * 3600)], news),
        _conversation("the first parts", [_with(both, parts=None), ack, both], news),
        _conversation("no more parts, and the same text", [both, ack, _with(both, parts=None)], quiet),
        _conversation("an acknowledgement races a quiet update", [both, _group("a"), ack], (0, 0, 1, 2)),
        _conversation("an acknowledgement races a new part", [both, _group("abc"), ack], (0, 1, 1, None)),
        _conversation("a large group shrinks", [large, ack, _large_group(199, 999)], quiet),
        _conversation("a large group grows", [large, ack, _large_group(201, 1000)], news),
        _conversation("a large group has a later start", [large, ack, _large_group(150, 1001)], news),
        _conversation("a large group becomes small", [large, ack, both], quiet),
        *(
            _conversation(f"bad parts: {value!r}", [both, ack, _with(_group("ab", "Other"), parts=value)], news)
            for value in bad
        ),
    ]


def _at(minute: int, message: Json) -> Json:
    return message | {"sent_at": SENT_AT + minute * 60, "stored_at": SENT_AT + minute * 60}


def _postdated(minute: int, message: Json) -> Json:
    return _at(minute, message) | {"sent_at": SENT_AT + 86400}


def _open(latest: int, news: int, since: int | None, *, overdue: bool = False, flapping: bool = False) -> Json:
    """Describe an open series, with times in minutes. `since` is None if it is acknowledged."""
    return {
        "latest": message_id(latest),
        "news_at": SENT_AT + news * 60,
        "unacknowledged_since": None if since is None else SENT_AT + since * 60,
        "overdue": overdue,
        "flapping": flapping,
    }


def _until(comment: str, messages: list[Json], minute: int, *series: Json) -> Json:
    return _conversation(comment, messages) | {"now": SENT_AT + minute * 60, "open": list(series)}


def _flapping_conversations() -> list[Json]:
    firing = _alert("firing")
    resolved = _alert("resolved")
    urgent = _alert("firing", priority="5")
    other = _alert("firing", "Fuller")

    def flaps(count: int, step: int = 1) -> list[Json]:
        return [_at(index * step, resolved if index % 2 else firing) for index in range(2 * count + 1)]

    three = flaps(3)
    again = [_at(8, resolved), _at(9, firing)]
    by_person = [firing, _reply(0, "resolved"), firing, _reply(2, "resolved"), firing, _reply(4, "resolved")]
    return [
        _until("further news", [firing, _at(3, other)], 4, _open(1, 3, 0)),
        _until("news after an acknowledgement", [firing, _reply(0), _at(3, other)], 4, _open(2, 3, 3)),
        _until("it becomes urgent", [firing, _at(1, urgent), _at(2, firing), _at(3, urgent)], 4, _open(3, 3, 1)),
        _until("reopened much later", [firing, resolved, _at(15, firing)], 16, _open(2, 15, 15)),
        _until("two flaps", flaps(2), 5, _open(4, 4, 0)),
        _until("three flaps", three, 7, _open(6, 6, 0, flapping=True)),
        _until("three slow flaps", flaps(3, 4), 25, _open(6, 24, 0)),
        _until("fifteen flaps", flaps(15), 44, _open(30, 6, 0, flapping=True)),
        _until("then steady and open", flaps(15), 45, _open(30, 45, 0)),
        _until("then steady and closed", [*three, _at(7, resolved)], 60),
        _until("and open again later", [*three, _at(7, resolved), _at(22, firing)], 23, _open(8, 22, 22)),
        _until("a worse flap", [*three, _at(7, resolved), _at(8, urgent)], 9, _open(8, 8, 8, flapping=True)),
        _until("an acknowledged flap", [*three, _at(7, _reply(6)), *again], 10, _open(9, 6, None, flapping=True)),
        _until("and then steady", [*three, _at(7, _reply(6)), *again], 24, _open(9, 24, 24)),
        _until(
            "acknowledged between two flaps",
            [*three, _at(7, resolved), _at(8, _reply(6)), _at(9, firing)],
            10,
            _open(9, 6, None, flapping=True),
        ),
        _until("acknowledged once steady", [*three, _at(21, _reply(6))], 22, _open(6, 21, None)),
        _until("a postdated acknowledgement of a flap", [*three, _postdated(7, _reply(6))], 22, _open(6, 21, 21)),
        _until("a person's closing is no flap", [*by_person, _at(1, firing)], 2, _open(6, 1, 1)),
    ]


def _heartbeat_conversations() -> list[Json]:
    ping = _with(_alert("resolved"), expect=3600)
    firing = _alert("firing")
    missed = _open(0, 60, 60, overdue=True)
    tomorrow = SENT_AT + 86400
    bad: list[object] = [-1, 366 * 86400 + 1, "3600", True, [3600], {}]
    return [
        _until("a ping that is not due", [ping], 59),
        _until("overdue", [ping], 60, missed),
        _until("the next ping", [ping, _at(50, ping)], 109),
        _until("a late ping", [ping, _at(70, _reply(0)), _at(80, ping)], 139),
        _until("overdue again", [ping, _at(70, _reply(0)), _at(80, ping)], 140, _open(2, 140, 140, overdue=True)),
        _until("the server postdates a ping", [ping | {"stored_at": tomorrow}], 60, missed),
        _until("the sender postdates a ping", [ping | {"sent_at": tomorrow, "stored_at": SENT_AT}], 60, missed),
        _until("another sender's ping", [ping, _at(50, ping) | {"sender": BOB}], 60, missed),
        _until("another source's ping", [ping, _at(50, _with(ping, source="ci"))], 60, missed),
        _until("acknowledged when overdue", [ping, _at(60, _reply(0))], 61, _open(0, 60, None, overdue=True)),
        _until("acknowledged in advance", [ping, _at(59, _reply(0))], 61, missed),
        _until("a postdated acknowledgement", [ping, _postdated(59, _reply(0))], 61, missed),
        _until("and one when overdue", [ping, _postdated(60, _reply(0))], 61, _open(0, 60, None, overdue=True)),
        _until(
            "a postdated resolution of a failure retires nothing",
            [ping, _at(30, firing), _postdated(31, _reply(1, "resolved"))],
            90,
            _open(1, 90, 90, overdue=True),
        ),
        _until("retired when overdue", [ping, _at(61, _reply(0, "resolved"))], 999),
        _until("retired in advance", [ping, _at(1, _reply(0, "resolved"))], 999),
        _until("retired by a bot", [ping, _at(61, _reply(0, "resolved", bot_depth=1))], 62, missed),
        _until("retired by a revoked device", [ping, _at(61, _reply(0, "resolved")) | {"device": REVOKED}], 62, missed),
        _until("a ping after retirement", [ping, _reply(0, "resolved"), ping], 60, _open(2, 60, 60, overdue=True)),
        _until("a retirement races a ping", [ping, ping, _reply(0, "resolved")], 60, _open(1, 60, 60, overdue=True)),
        _until("ended by its sender", [ping, _with(ping, expect=0)], 999),
        _until("a plain resolution", [ping, _at(30, _alert("resolved"))], 90, _open(1, 90, 90, overdue=True)),
        _until("a failure", [ping, _at(30, firing)], 89, _open(1, 30, 30)),
        _until("and then silence", [ping, _at(30, firing), _at(31, _reply(1))], 90, _open(1, 90, 90, overdue=True)),
        _until(
            "resolving a failure retires nothing",
            [ping, _at(30, firing), _at(31, _reply(1, "resolved"))],
            90,
            _open(1, 90, 90, overdue=True),
        ),
        _until("a failure is no ping", [_with(firing, expect=60)], 9, _open(0, 0, 0)),
        _until("a long name", [_with(_alert("resolved", **{"sequence-id": "n" * 201}), expect=60)], 9),
        *(_until(f"a bad period: {value!r}", [_with(ping, expect=value)], 600_000) for value in bad),
    ]
