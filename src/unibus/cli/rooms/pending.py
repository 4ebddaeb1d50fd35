"""`unibus pending`: list the questions, alerts and problems that need this user. Also checks the user's replies."""

from collections import Counter
from collections.abc import Iterable
from datetime import UTC, datetime
from functools import partial

import click

import unibus
from unibus._util.durations import parse_time
from unibus._util.files import shell_quote
from unibus._util.tasks import for_each
from unibus._util.text import join, shorten
from unibus._util.times import UNIX_EPOCH
from unibus.cli.context import CliContext, pass_cli
from unibus.cli.output import examples, format_time, print_json, print_line, print_note, sanitize, with_global_options
from unibus.cli.rooms.terminal import print_columns, warn_of_non_ascii
from unibus.model.characters import reveal_question
lazy from unibus.apps._sources.checks import OWN_ROOM_SUFFIX
lazy from unibus.apps.pager.phones.pairing import Pairings
lazy from unibus.apps.pager.system.problems import fetch_problems
lazy from unibus.cli.rooms.pending_state import PendingState
lazy from unibus.client._attention.loading import look_back
lazy from unibus.client._attention.questions import is_late
lazy from unibus.client.room import is_deleted
lazy from unibus.model.questions import normalize_reply

_CONCURRENCY = 8
_RECENT_MESSAGES = 50


@click.command("pending", epilog=examples("unibus pending", "unibus --json pending --since 30d"))
@click.option("--since", help="How far to look back: start, an age (30d) or a local date or time (2026-01-31).")
@pass_cli
def command(cli: CliContext, since: str | None) -> None:
    """List the questions that you may answer, open alerts, missed heartbeats, and problems of the system.

    The search continues from the state saved by the last run, or by this profile's web interface. Without saved state,
    the search looks back seven days. The output says where older messages were left out. Exits with status 1 if a room
    cannot be read.
    """
    start = None if since is None else _parse_since(since)
    state = None if start else PendingState(cli.profile.state_path)
    loaded: dict[str, unibus.OpenItems] = {}
    errors: list[str] = []

    def report(error: unibus.UnibusError) -> None:
        errors.append(error.message)

    async def load(client: unibus.Client, room: unibus.Room) -> None:
        try:
            loaded[room.id] = await (state.read(client, room) if state else room.open_items(start))
        except unibus.UnibusError as error:
            errors.append(f"cannot read {room.name}: {error.message}")

    async def show(client: unibus.Client) -> None:
        rooms = await client.rooms(on_missing=report, on_invalid=lambda _, error: report(error))
        await for_each(partial(load, client), [room for room in rooms if not room.archived], _CONCURRENCY)
        if state:
            state.save(loaded, all_rooms=not errors)
        items_by_room = {room: loaded[room.id] for room in rooms if room.id in loaded}
        names = Counter(room.name for room in rooms)
        count = 0
        for room, items in items_by_room.items():
            name = room.name if names[room.name] == 1 else room.id
            count += _print_room(cli, client.user_id, room, name, items)
        problems = [*await _list_node_problems(client), *list_phone_problems(cli.profile), *errors]
        for text in problems:
            cli.print_result({"type": "problem", "text": text}, f"problem: {sanitize(text)}")
        if not (count or problems or cli.json):
            print_line("found nothing that needs you")
        _note_limits(items_by_room)

    cli.run_with_client(show)
    click.get_current_context().exit(1 if errors else 0)


def _parse_since(text: str) -> datetime:
    if text == "start":
        return UNIX_EPOCH
    start = parse_time(text, datetime.now(UTC))
    if start is None:
        raise click.UsageError(f"invalid --since {text!r}: use start, 1h, 30d or 2026-01-31")
    return start


def _print_room(cli: CliContext, user_id: str, room: unibus.Room, name: str, items: unibus.OpenItems) -> int:
    """Print a room's waiting items, and why the list may be incomplete. Return the number of items."""
    now = datetime.now(UTC)
    waiting = items.waiting(user_id, now, room.retention.max_age)
    for state in waiting:
        if cli.json:
            print_json(_describe_item(name, state))
        else:
            _print_item(name, state, may_reply=room.may_write(user_id))
    for gap in items.gaps(now, room.retention.max_age):
        cli.print_result({"type": "incomplete", "room": name, "text": gap}, f"incomplete: in {name}, {gap}")
    return len(waiting)


async def _list_node_problems(client: unibus.Client) -> list[str]:
    return [f"{notice.title}: {with_global_options(notice.body)}" for notice in await fetch_problems(client)]


def _note_limits(loaded: dict[unibus.Room, unibus.OpenItems]) -> None:
    """Print a note that names the rooms in which an older alert could be open without being listed."""
    starts = {room: items.searched_since for room, items in loaded.items() if items.searched_since}
    if starts:
        names = ", ".join(room.name for room in starts)
        start = format_time(max(starts.values()).timestamp())
        print_note(f"searched back to {start} in {names}: use --since start to find older alerts")
    limited = [room.name for room in loaded if room.retention.max_age or room.retention.max_bytes]
    limited = [name for name in limited if not name.endswith(OWN_ROOM_SUFFIX)]  # a gateway's check needs no message
    if limited:
        print_note(f"retention removes old messages in {', '.join(limited)}, including alerts that are still open")


def list_phone_problems(profile: unibus.Profile) -> list[str]:
    """Return a warning for each paired phone that does not get its pushes."""
    try:
        browsers = Pairings(profile).browsers().values()
    except unibus.UnibusError as error:
        return [error.message]
    advice = with_global_options("run unibus ui unpair")
    return [
        f"{browser.name} gets no notifications: {browser.problem}. This stops any pings to an outside monitor. "
        f"If you no longer use the device, {advice} {shell_quote(browser.name)}"
        for browser in browsers
        if browser.problem
    ]


async def check_reply(room: unibus.Room, receipt: unibus.Receipt, user_ids: Iterable[str]) -> None:
    """Warn if a stored reply to a question or an alert has no effect. The reply was sent, so this is not an error."""
    try:
        recent = await room.history(_RECENT_MESSAGES, unibus.Position(receipt.sequence, receipt.offset + 1))
        messages = {message.id: message for message in recent}
        reply = messages.get(receipt.id)
        if reply is None:
            return
        target = messages.get(reply.reply_to or "")
        if target is not None and not (target.question or target.alert):
            return  # most replies are to a recent, ordinary message, and need no search
        if reply.reply_to and any(is_deleted(room, user, reply.reply_to) for user in user_ids):
            print_note("this reply was sent, but to a deleted message")
            return
        may_be_check = target is None or unibus.OpenItems.is_ping(target)
        items = await look_back(room, find_old_checks=may_be_check)
        if reason := _explain_ignored(items, reply, datetime.now(UTC)):
            print_note(with_global_options(f"this reply was sent, but has no effect: {sanitize(reason)}"))
    except unibus.UnibusError as error:
        print_note(f"this reply was sent, but its effect is unknown: {sanitize(error.message)}")


def _explain_ignored(items: unibus.OpenItems, reply: unibus.Message, now: datetime) -> str | None:
    state = items.questions.get(reply.reply_to or "")
    if state is not None:
        return _explain_ignored_answer(state, reply, now)
    if normalize_reply(reply.text) in {"approve", "deny"}:
        return "it matches no question of the last week (see `unibus pending`)"
    counts = any(reply in (alert.acknowledgement, alert.resolution) for alert in items.alerts.values())
    retires = any(check.message.id == reply.reply_to and not check.is_active for check in items.checks.values())
    if items.is_command(reply) and not (counts or retires):
        return "it matches no alert of the last week that still needs this reply (see `unibus pending`)"
    return None


def _explain_ignored_answer(state: unibus.QuestionState, reply: unibus.Message, now: datetime) -> str | None:
    question = state.question
    answer = state.answer
    status = state.status(now)
    if reply.sender_id not in question.approvers:
        return "you are not among those who may answer the question"
    if status in {"expired", "withdrawn"}:
        return f"the question is {status}"
    if answer != reply and is_late(question, reply):
        return "it came after the question's deadline"
    if answer is None:
        return f"the question needs one of these answers: {_list_choices(question) or 'any text'}"
    return None if answer == reply else f"{answer.handle} has already answered {shorten(answer.text, 80)!r}"


def _list_choices(question: unibus.Question) -> str:
    return " | ".join(map(reveal_question, question.choices))


def _describe_item(room: str, state: unibus.QuestionState | unibus.AlertState) -> dict[str, object]:
    """Return an item as `--json` prints it."""
    message = state.message
    fields: dict[str, object]
    if isinstance(state, unibus.QuestionState):
        question = state.question
        fields = {
            "type": "question",
            "text": question.text,
            "choices": question.choices,
            "deadline": question.deadline.isoformat(),
        }
    else:
        alert = message.alert or unibus.Alert("")
        fields = {
            "type": "alert",
            "title": alert.title,
            "text": message.text,
            "priority": alert.priority,
            "opened_at": state.first.sent_at.isoformat(),
            "acknowledged_by": state.acknowledgement.handle if state.acknowledgement else None,
            "overdue": state.overdue,
            "flapping": state.flapping,
        }
    return fields | {
        "room": room,
        "id": message.id,
        "sent_at": message.sent_at.isoformat(),
        "handle": message.handle,
        "source": message.source,
        "revoked": message.device_revoked,
    }


def _print_item(room: str, state: unibus.QuestionState | unibus.AlertState, *, may_reply: bool) -> None:
    """Print a question or an alert, and the command that replies to it.

    The sender's words all stay to the right of the vertical rule, and never appear in the line with the command.
    """
    message = state.message
    alert = message.alert or unibus.Alert("")
    if isinstance(state, unibus.QuestionState):
        question = state.question
        choices = f"({_list_choices(question)})" if question.choices else ""
        title = ""
        text = join([question.reveal_text(), choices])
        status = f"answer by {format_time(question.deadline.timestamp())}"
        reply = "ANSWER"
    else:
        acknowledgement = state.acknowledgement
        title = shorten(alert.title, 80)
        text = shorten(" ".join(message.text.split()), 80)
        status = f"acknowledged by {acknowledgement.handle}" if acknowledgement else "open"
        if state.flapping:
            status += ", flapping"
        reply = "resolved" if acknowledgement else "ack"
    sender = f"{message.handle} (revoked device)" if message.device_revoked else message.handle
    heading = join([message.source and f"[{message.source}]", title], " ")
    print_columns(format_time(message.sent_at.timestamp()), alert.priority, sender, heading, text)
    if isinstance(state, unibus.QuestionState):
        warn_of_non_ascii(state.question)
    advice = with_global_options(f": unibus send {shell_quote(room)} --reply-to {message.id} {reply}")
    print_line(f"  in {room}, {status}{advice if may_reply else ''}")
