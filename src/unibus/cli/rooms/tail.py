"""`unibus tail`: read and follow a room's messages."""

from collections.abc import AsyncGenerator
from contextlib import aclosing
from datetime import datetime
from typing import TYPE_CHECKING

import click

from unibus.cli.context import CliContext, pass_cli, run, run_until_stdout_closes
from unibus.cli.output import examples, print_json, print_line, print_note, sanitize, text_or_base64

if TYPE_CHECKING:
    from unibus.client._signals.rules import EphemeralMessage
    from unibus.client.messages import Message, RejectedFrame


@click.command(
    "tail",
    epilog=examples(
        "unibus tail ops",
        "unibus tail ops --since start --no-follow | tail -n 20",
        "unibus --json tail ops --since 17.0 --count 100",
    ),
)
@click.argument("room")
@click.option(
    "--since", default="now", show_default=True, help="Where to begin: start, now, or after a position such as 17.0."
)
@click.option("--count", type=click.IntRange(min=1), help="Exit after this many messages.")
@click.option("--no-follow", is_flag=True, help="Exit after the last stored message.")
@click.option("--signals", is_flag=True, help="Show signals (see `unibus signal`) instead of stored messages.")
@pass_cli
def command(cli: CliContext, room: str, since: str, count: int | None, no_follow: bool, signals: bool) -> None:
    """Verify and print the messages of ROOM as they arrive, until Ctrl-C."""
    if signals and (since != "now" or no_follow):
        raise click.UsageError(f"signals are not stored, so {'--no-follow' if no_follow else '--since'} does not apply")
    if no_follow and since == "now":
        raise click.UsageError("--no-follow requires a starting point, such as --since start")

    async def print_messages() -> None:
        from unibus.client.messages import parse_position

        start = since if since in {"start", "now"} else parse_position(since)
        printed_count, day = 0, datetime.now().astimezone().date()
        async with cli.connect() as client:
            target = await client.room(room)
            stream: AsyncGenerator[Message | EphemeralMessage, None] = (
                target.signals(on_rejected=_report_rejected)
                if signals
                else target.messages(start, follow=not no_follow, on_rejected=_report_rejected)
            )
            async with aclosing(stream) as messages:
                async for message in messages:
                    if not cli.json and (sent_day := message.sent_at.astimezone().date()) != day:
                        print_line(str(day := sent_day))
                    print_message(message, as_json=cli.json)
                    printed_count += 1
                    if printed_count == count:
                        return

    run(run_until_stdout_closes(print_messages))


def print_message(message: "Message | EphemeralMessage", *, as_json: bool) -> None:
    """Print a message or signal as one line."""
    if not as_json:
        print_line(f"{message.sent_at.astimezone():%H:%M:%S}  {message.handle}  {sanitize(message.text)}")
        return
    position = getattr(message, "position", None)  # signals have no position
    print_json(
        {
            "position": position and str(position),
            "sent_at": message.sent_at.isoformat(),
            "handle": message.handle,
            "sender": message.sender,
            **text_or_base64(message.data),
        }
    )


def _report_rejected(rejection: "RejectedFrame") -> None:
    summary = rejection.summary if rejection.sequence else "rejected a signal"
    print_note(f"{summary}: {sanitize(rejection.error.message)} ({rejection.error.code})")
