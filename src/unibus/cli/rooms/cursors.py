"""`unibus room cursors`: show how far behind this machine's durable readers are."""

import math
import time

import click

from unibus._util.durations import format_duration, spell_period
from unibus.cli.context import CliContext, pass_cli
from unibus.cli.output import examples, local_time, print_note, sanitize
from unibus.errors import UnibusError
lazy from unibus import Client, Room
lazy from unibus.client._reading.lag import Lag
lazy from unibus.client._state.cursors import SavedCursor, list_cursors
lazy from unibus.client.room import fetch_lag


@click.command("cursors", epilog=examples("unibus room cursors", "unibus --profile collector --json room cursors"))
@pass_cli
@click.pass_context
def cursors(context: click.Context, cli: CliContext) -> None:
    """Show how far behind this machine's durable readers are.

    Lists the cursors of this profile's bots and durable readers, such as `unibus tail --durable`. A reader's lag is the
    age of its first unread message. A reader is marked once its lag exceeds half of its room's age limit, or it has
    been stopped for the whole limit, because the node deletes expired messages even if they are unread.

    The command does not disturb running readers. It exits with status 1 if a cursor's file is unreadable.
    """
    errors: list[UnibusError] = []

    async def measure(client: Client) -> list[tuple[SavedCursor, Room | None, Lag | None]]:
        rooms = {room.id: room for room in await client.rooms()}
        saved, unreadable = list_cursors(cli.state_path)  # after connecting, during which readers move on
        errors.extend(unreadable)
        readers = []
        for cursor in saved:
            room = rooms.get(cursor.room)
            readers.append((cursor, room, await fetch_lag(room, cursor) if room else None))
        return readers

    readers = cli.run_with_client(measure)
    values = [_to_json(*reader) for reader in readers]
    rows = sorted(_to_row(*reader) for reader in readers)
    cli.print_table(values, ["room", "cursor", "lag", "age limit", ""], rows)
    for error in errors:
        print_note(sanitize(error.message))
    context.exit(1 if errors else 0)


def _to_json(cursor: SavedCursor, room: Room | None, lag: Lag | None) -> dict[str, object]:
    return {
        "room": cursor.room,
        "name": room.name if room else None,
        "cursor": cursor.name,
        "caught_up_at": local_time(time.time() - lag.seconds).isoformat() if lag else None,
        "lag_seconds": math.ceil(lag.seconds) if lag else None,
        "age_limit_seconds": room.retention.max_age if room else None,
        "behind": lag.is_behind if lag else False,
    }


def _to_row(cursor: SavedCursor, room: Room | None, lag: Lag | None) -> list[str]:
    if room is None or lag is None:
        return [cursor.room, cursor.name, "-", "-", "not one of your rooms"]
    max_age = room.retention.max_age
    return [
        room.name,
        cursor.name,
        format_duration(math.ceil(lag.seconds)) if lag.seconds else "none",
        spell_period(max_age) if max_age else "-",
        "behind: unread messages can expire" if lag.is_behind else "",
    ]
