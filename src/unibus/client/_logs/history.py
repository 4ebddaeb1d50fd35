"""Reads a log's past records. The replica keeps only record hashes, so the records are fetched again."""

from contextlib import aclosing
from dataclasses import dataclass
from datetime import datetime

from unibus._errors import LogForkedError
from unibus.client._http.api import ControlApi
from unibus.client._http.pages import read_pages
from unibus.client.messages import from_unix_ms
from unibus.model.directory import Directory
from unibus.model.records import DIRECTORY, Record, room_log
from unibus.model.room import VerifiedRoom


@dataclass(frozen=True, slots=True)
class RoomChange:
    """One verified record of a room's log, as returned by `Room.changes`.

    Attributes:
        sequence: The record's number, from 1.
        kind: "create", "add", "invite", "accept", "remove", "leave", "role", "rotate", "retention", "topic",
            "delete", "archive", or "note" for data that only later versions use.
        at: When the record was signed, by the signer's clock.
        actor: The signer's handle.
        handle: The affected member. For "leave", the new owner, if any.
        role: The member's new role, for "add", "invite" and "role".
        name: The room's name, for "create".
        device_name: The name of the actor's device that signed the record.
    """

    sequence: int
    kind: str
    at: datetime
    actor: str
    handle: str | None
    role: str | None
    name: str | None
    device_name: str


async def fetch_changes(api: ControlApi, room: VerifiedRoom, directory: Directory, after: int) -> list[RoomChange]:
    """Fetch and describe the room's records after number `after`."""
    return [_to_change(record, room, directory) for record in await fetch_records(api, room, after)]


async def fetch_records(api: ControlApi, state: Directory | VerifiedRoom, after: int = 0) -> list[Record]:
    """Fetch the records between `after` and the verified head, and check each against its verified hash."""
    if isinstance(state, Directory):
        log = DIRECTORY
        label = "the bus"
    else:
        log = room_log(state.id)
        label = f"room {state.name!r}"
    end = state.head.sequence
    if after >= end:
        return []
    records: list[Record] = []
    mismatch = LogForkedError(
        f"the node's history of {label} differs from the verified log; tell the operator and the other members"
    )
    async with aclosing(read_pages(lambda start: api.get_records(log, start, end), after)) as pages:
        async for page in pages:
            for record in page.records:
                if not isinstance(record, Record) or record.head != state.head_at(after + len(records) + 1):
                    raise mismatch
                records.append(record)
                if record.sequence == end:
                    return records
    raise mismatch


def _to_change(record: Record, room: VerifiedRoom, directory: Directory) -> RoomChange:
    body = dict(record.body)
    user = body.get("user") or body.get("successor")
    return RoomChange(
        record.sequence,
        "invite" if record.sequence > 1 and room.needs_consent(record, directory) else record.type.partition(".")[2],
        from_unix_ms(record.at * 1000),
        directory.handle_of(directory.user_of(record.device)),
        directory.handle_of(user) if user else None,
        body.get("role"),
        room.name if record.sequence == 1 else None,
        directory.devices[record.device].name,
    )
