"""`unibus pending`: list what needs this user, in all rooms, and check their replies to it."""

from collections.abc import Iterable
from datetime import UTC, datetime
from pathlib import Path

import click

import unibus
from unibus import _facade
from unibus._util.characters import reveal_question
from unibus._util.files import shell_quote
from unibus._util.tasks import for_each
from unibus._util.text import join, shorten
from unibus.cli.context import CliContext, pass_cli
from unibus.cli.output import examples, format_time, print_json, print_line, print_note, sanitize, with_global_options
from unibus.cli.rooms.terminal import print_columns
from unibus.cli.users.invite import parse_time

_CONCURRENCY = 8
_RECENT_MESSAGES = 50


@click.command("pending", epilog=examples("unibus pending", "unibus --json pending --since 30d"))
@click.option("--since", help="How far to look back: start, an age (30d) or a local date or time (2026-01-31).")
@pass_cli
def command(cli: CliContext, since: str | None) -> None:
    """List the questions that you may answer, the open alerts, and problems of the system.

    It looks back seven days, or continues from what this profile's web interface has saved, and says where it left
    out older messages. Exits with status 1 if a room cannot be read.
    """
    from unibus.apps.ui.preferences import Preferences
    from unibus.apps.ui.problems import fetch_problems

    now, errors, loaded = datetime.now(UTC), list[str](), dict[str, unibus.OpenItems]()
    start = datetime.fromtimestamp(0, UTC) if since == "start" else parse_time(since or "", now)
    if since is not None and start is None:
        raise click.UsageError(f"invalid --since {since!r}: use start, 1h, 30d or 2026-01-31")
    saved = {} if start else Preferences.load(Path(f"{cli.profile.state_path}.ui")).open_items

    async def load(room: unibus.Room) -> None:
        try:
            loaded[room.id] = await room.open_items(saved.get(room.id, start))
        except unibus.UnibusError as error:
            errors.append(f"cannot read {room.name}: {error.message}")

    async def show(client: unibus.Client) -> None:
        rooms = await client.rooms(
            on_missing=lambda error: errors.append(error.message),
            on_invalid=lambda _, error: errors.append(error.message),
        )
        await for_each(load, (room for room in rooms if not room.archived), _CONCURRENCY)
        names, count = [room.name for room in rooms], 0
        for room in (room for room in rooms if room.id in loaded):
            name = room.name if names.count(room.name) == 1 else room.id
            for state in loaded[room.id].waiting(client.user_id, now, room.retention.max_age):
                _print_item(name, state, as_json=cli.json, may_reply=room.may_write(client.user_id))
                count += 1
            for gap in loaded[room.id].gaps(now, room.retention.max_age):
                cli.print_result({"type": "incomplete", "room": name, "text": gap}, f"incomplete: in {name}, {gap}")
        notices = await fetch_problems(client) if client.user_id in client.admin.directory.admins else []
        problems = [f"{notice.title}: {with_global_options(notice.body)}" for notice in notices]
        for text in (problems := [*problems, *list_phone_problems(cli.profile), *errors]):
            cli.print_result({"type": "problem", "text": text}, f"problem: {sanitize(text)}")
        if not (count or problems or cli.json):
            print_line("found nothing that needs you")
        _note_limits({room: loaded[room.id] for room in rooms if room.id in loaded})

    cli.run_with_client(show)
    click.get_current_context().exit(1 if errors else 0)


def _note_limits(loaded: dict[unibus.Room, unibus.OpenItems]) -> None:
    """Say in which rooms an older alert could be open without being listed."""
    starts = {room: items.searched_since for room, items in loaded.items() if items.searched_since}
    if starts:
        names = ", ".join(room.name for room in starts)
        start = format_time(max(starts.values()).timestamp())
        print_note(f"searched back to {start} in {names}: use --since start to find older alerts")
    limited = [room.name for room in loaded if room.retention.max_age or room.retention.max_bytes]
    if limited:
        print_note(f"retention removes old messages in {', '.join(limited)}, including alerts that are still open")


def list_phone_problems(profile: unibus.Profile) -> list[str]:
    """Return a sentence for each paired phone that does not get its pushes."""
    from unibus.apps.ui.phones.pairing import Pairings

    try:
        browsers = Pairings(profile).browsers().values()
    except unibus.UnibusError as error:
        return [error.message]
    return [f"{browser.name} gets no notifications: {browser.problem}" for browser in browsers if browser.problem]


async def check_reply(room: unibus.Room, receipt: unibus.Receipt, user_ids: Iterable[str]) -> None:
    """Warn if a stored reply to a question or an alert has no effect. It is still a message, so this is no error."""
    try:
        recent = await room.history(_RECENT_MESSAGES, unibus.Position(receipt.sequence, receipt.offset + 1))
        reply = next((message for message in recent if message.id == receipt.id), None)
        # Most replies are to a recent, ordinary message, and need no search.
        if reply is None or any(other.id == reply.reply_to and not (other.question or other.alert) for other in recent):
            return
        if reply.reply_to and any(_facade.is_deleted(room, user, reply.reply_to) for user in user_ids):
            print_note("this reply was sent, but to a deleted message")
        elif reason := _explain_ignored(await room.open_items(), reply, datetime.now(UTC)):
            print_note(with_global_options(f"this reply was sent, but has no effect: {sanitize(reason)}"))
    except unibus.UnibusError as error:
        print_note(f"this reply was sent, but its effect is unknown: {sanitize(error.message)}")


def _explain_ignored(items: unibus.OpenItems, reply: unibus.Message, now: datetime) -> str | None:
    if (state := items.questions.get(reply.reply_to or "")) is None:
        if _facade.normalize_reply(reply.text) in {"approve", "deny"}:
            return "it fits no question of the last week (see `unibus pending`)"
        counts = any(reply in (alert.acknowledgement, alert.resolution) for alert in items.alerts.values())
        is_ignored = items.is_command(reply) and not counts
        return "it fits no alert of the last week that still needs it (see `unibus pending`)" if is_ignored else None
    question, answer, status = state.question, state.answer, state.status(now)
    if reply.sender_id not in question.approvers:
        return "you are not among those who may answer the question"
    if status in {"expired", "withdrawn"}:
        return f"the question is {status}"
    if answer is None:
        return f"the question needs one of these answers: {_list_choices(question) or 'any text'}"
    return None if answer == reply else f"{answer.handle} has already answered {shorten(answer.text, 80)!r}"


def _list_choices(question: "unibus.Question") -> str:
    return " | ".join(map(reveal_question, question.choices))


def _print_item(
    room: str, state: "unibus.QuestionState | unibus.AlertState", *, as_json: bool, may_reply: bool
) -> None:
    """Print an item. The line with the command has none of the sender's words, which all stay right of the rule."""
    message, alert = state.message, state.message.alert or unibus.Alert("")
    if isinstance(state, unibus.QuestionState):
        question, title, reply = state.question, "", "ANSWER"
        fields: dict[str, object] = {"type": "question", "text": question.text, "choices": question.choices}
        fields["deadline"] = question.deadline.isoformat()
        text = join([reveal_question(question.text), f"({_list_choices(question)})" if question.choices else ""])
        status = f"answer by {format_time(question.deadline.timestamp())}"
    else:
        owner, title = state.acknowledgement and state.acknowledgement.handle, shorten(alert.title, 80)
        fields = {"type": "alert", "title": alert.title, "text": message.text, "priority": alert.priority}
        fields |= {"opened_at": state.first.sent_at.isoformat(), "acknowledged_by": owner}
        text = shorten(" ".join(message.text.split()), 80)
        status, reply = (f"acknowledged by {owner}", "resolved") if owner else ("open", "ack")
    if as_json:
        origin = {"handle": message.handle, "source": message.source, "revoked": message.device_revoked}
        print_json({**fields, "room": room, "id": message.id, "sent_at": message.sent_at.isoformat(), **origin})
        return
    sender = f"{message.handle} (revoked device)" if message.device_revoked else message.handle
    title = join([message.source and f"[{message.source}]", title], " ")
    print_columns(format_time(message.sent_at.timestamp()), alert.priority, sender, title, text)
    advice = with_global_options(f": unibus send {shell_quote(room)} --reply-to {message.id} {reply}")
    print_line(f"  in {room}, {status}{advice if may_reply else ''}")
