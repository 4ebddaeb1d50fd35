"""Reports what is left to do after a user or devices were revoked."""

from dataclasses import asdict
from typing import TYPE_CHECKING

import click

from unibus.cli.output import format_table, print_note, sanitize, with_global_options

if TYPE_CHECKING:
    from unibus import AffectedRoom, Revocation


def review_fields(result: "Revocation") -> dict[str, object]:
    """Return the JSON fields for the affected rooms and the users to review."""
    return {"rooms": [asdict(room) for room in result.rooms], "added": result.added, "errors": result.errors}


def format_review(result: "Revocation", *, of_devices: bool = False) -> list[str]:
    """Return the lines for the same. `of_devices` means that the user stays."""
    actor = "a revoked device" if of_devices else result.handle
    read_only = "it rotates before its next message" if of_devices else "ask a member who can write to run this command"
    rows = [[room.name, room.status, "; ".join(_remaining_steps(room, actor, read_only))] for room in result.rooms]
    lines = ["", *format_table(["room", "key", "to do"], rows)] if rows else []
    if result.added:
        lines += ["", f"review {', '.join(result.added)}, whom {actor} may have added to the bus"]
    return lines


def exit_if_incomplete(result: "Revocation", repeat_command: str) -> None:
    """Exit with status 1 if a room could not be updated."""
    if not result.complete:
        for error in result.errors:
            print_note(sanitize(error))
        print_note(with_global_options(f"some rooms were not updated: run `{repeat_command}` again"))
        raise click.exceptions.Exit(1)


def _remaining_steps(room: "AffectedRoom", actor: str, read_only: str) -> list[str]:
    steps = [room.error] if room.error else []
    if room.status == "read-only":
        steps.append(read_only)
    if room.added:
        steps.append(f"review {', '.join(room.added)}, whom {actor} added or gave a role")
    if room.ownerless:
        steps.append("no owner is left: a member can take over with unibus room role")
    return steps
