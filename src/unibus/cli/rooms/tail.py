"""`unibus tail`: read and follow a room's messages."""

from collections.abc import AsyncGenerator
from contextlib import aclosing
from datetime import datetime
from typing import TYPE_CHECKING

import click

from unibus.cli.context import Shared, pass_shared, run, while_read
from unibus.cli.output import emit, examples, note, printable, say, text_or_base64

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
@pass_shared
def command(cli: Shared, room: str, since: str, count: int | None, no_follow: bool, signals: bool) -> None:
    """Verify and print the messages of ROOM as they arrive, until Ctrl-C."""
    if signals and (since != "now" or no_follow):
        raise click.UsageError(f"signals are not stored, so {'--no-follow' if no_follow else '--since'} does not apply")
    if no_follow and since == "now":
        raise click.UsageError("--no-follow requires a starting point, such as --since start")

    async def work() -> None:
        from unibus.client.messages import parse_position

        begin = since if since in {"start", "now"} else parse_position(since)
        seen, day = 0, datetime.now().astimezone().date()
        async with cli.bus() as bus:
            found = await bus.room(room)
            coming: AsyncGenerator[Message | EphemeralMessage, None] = (
                found.signals(on_rejected=_refused)
                if signals
                else found.messages(begin, follow=not no_follow, on_rejected=_refused)
            )
            async with aclosing(coming) as messages:
                async for message in messages:
                    if not cli.json and (sent := message.sent_at.astimezone().date()) != day:
                        say(str(day := sent))
                    show(message, as_json=cli.json)
                    seen += 1
                    if seen == count:
                        return

    run(while_read(work))


def show(message: "Message | EphemeralMessage", *, as_json: bool) -> None:
    """Print a message or signal as one line."""
    if not as_json:
        say(f"{message.sent_at.astimezone():%H:%M:%S}  {message.handle}  {printable(message.text)}")
        return
    position = getattr(message, "position", None)  # signals have no position
    emit(
        {
            "position": position and str(position),
            "sent_at": message.sent_at.isoformat(),
            "handle": message.handle,
            "sender": message.sender,
            **text_or_base64(message.data),
        }
    )


def _refused(refusal: "RejectedFrame") -> None:
    what = refusal.what if refusal.sequence else "rejected a signal"
    note(f"{what}: {printable(refusal.error.message)} ({refusal.error.code})")
