"""`unibus room cursors`: show how far behind this machine's durable readers are."""

import time

import click

from unibus._util.durations import format_duration, spell_period
from unibus.cli.context import CliContext, pass_cli
from unibus.cli.output import examples, local_time, print_note, sanitize
lazy from unibus import Room
lazy from unibus.client._reading.lag import Lag, measure_lag, save_interval
lazy from unibus.client._state.cursors import list_cursors


@click.command("cursors", epilog=examples("unibus room cursors", "unibus --profile collector --json room cursors"))
@pass_cli
@click.pass_context
def cursors(context: click.Context, cli: CliContext) -> None:
    """Show how far behind this machine's durable readers are.

    Lists the cursors of this profile's bots and durable readers, such as `unibus tail --durable`. A reader is marked
    once it is behind by over half of its room's age limit, because the node deletes expired messages even if they are
    unread.

    An idle reader saves its cursor once an hour, or ten times in each age limit if that is more often. A shorter lag
    is not shown. The command does not disturb running readers. It exits with status 1 if a cursor's file is unreadable.
    """
    rooms = {room.id: room for room in cli.run_with_client(lambda client: client.rooms())}
    saved, errors = list_cursors(cli.state_path)
    now = time.time()
    values = []
    rows = []
    for cursor in saved:
        room = rooms.get(cursor.room)
        max_age = room.retention.max_age if room else None
        lag = measure_lag(cursor.read_until, max_age, now)
        values.append(
            {
                "room": cursor.room,
                "name": room.name if room else None,
                "cursor": cursor.name,
                "caught_up_at": None if cursor.read_until is None else local_time(cursor.read_until).isoformat(),
                "lag_seconds": None if lag.seconds is None else round(lag.seconds),
                "age_limit_seconds": max_age,
                "behind": lag.is_behind,
            }
        )
        age_limit = spell_period(max_age) if max_age else "-"
        room_name = room.name if room else cursor.room
        rows.append([room_name, cursor.name, _describe_lag(lag, max_age), age_limit, _describe_problem(lag, room)])
    cli.print_table(values, ["room", "cursor", "caught up", "age limit", ""], sorted(rows))
    for error in errors:
        print_note(sanitize(error.message))
    context.exit(1 if errors else 0)


def _describe_lag(lag: Lag, max_age: int | None) -> str:
    if lag.seconds is None:
        return "not yet"
    if lag.seconds == 0:
        return f"within {format_duration(save_interval(max_age))}"
    return f"{format_duration(lag.seconds)} ago"


def _describe_problem(lag: Lag, room: Room | None) -> str:
    if room is None:
        return "not one of your rooms"
    return "behind: unread messages can expire" if lag.is_behind else ""
