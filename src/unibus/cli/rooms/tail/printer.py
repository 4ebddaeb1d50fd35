"""Prints the messages of `unibus tail`, with notes about deletions, questions and web hosts."""

import asyncio
from collections import defaultdict, deque
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import TextIO

import unibus
from unibus._util.files import shell_quote
from unibus.cli.output import (
    describe_hosts,
    format_time,
    note_hosts,
    print_json,
    print_line,
    print_note,
    sanitize,
    with_global_options,
)
from unibus.cli.rooms.tail.formats import print_message, split_local_time, time_to_show
from unibus.cli.rooms.tail.selection import RoomSelection
from unibus.errors import (
    UnibusError,
)
from unibus.model.characters import reveal_question
lazy from unibus import Client, Message, Position, RejectedFrame, Room, Signal
lazy from unibus.client.room import is_deleted

WATCHED_MESSAGES = 10_000
"""How many of the last printed messages are watched, to report their deletion."""
_CLOCK_SLACK = timedelta(minutes=1)  # between a sender's time and the node's
_WATCH_INTERVAL = 0.5  # seconds


class Printer:
    """Prints messages, and a notice when a printed one is deleted or a web host can read the room."""

    def __init__(
        self,
        selection: RoomSelection,
        output: TextIO,
        *,
        as_json: bool,
        with_position: bool,
        raw: bool,
        is_durable: bool,
    ) -> None:
        self._selection = selection
        self._output = output
        self._as_json = as_json
        self._with_position = with_position
        self._raw = raw
        self._is_durable = is_durable
        self._is_text = not (as_json or raw)
        self._has_output = asyncio.Event()
        self._day = datetime.now().astimezone().date()
        self._printed: dict[Room, deque[tuple[str, str, Position]]]  # each message's sender, id and position
        self._printed = defaultdict(lambda: deque(maxlen=WATCHED_MESSAGES))
        self._items: dict[Room, unibus.OpenItems] = {}
        self._hosts: dict[Room, list[str]] = {}

    def note_new_hosts(self, room: Room) -> None:
        """Say which web hosts can read a room, if that is news."""
        known = self._hosts.get(room)
        self._hosts[room] = describe_hosts(room)
        if self._hosts[room] != known:
            note_hosts(room)

    async def print(self, client: Client, room: Room, message: Message | Signal) -> None:
        """Print a message. Only for a durable cursor has the message left the buffer when this returns."""
        if self._is_text:
            day, _ = split_local_time(time_to_show(message))
            if day != self._day:
                self._day = day
                self._output.write(f"{day}\n")
        self._write(room, message)
        if self._is_durable:
            self._output.flush()
        else:
            self._has_output.set()
        if isinstance(message, unibus.Message):
            self._printed[room].append((message.sender_id, message.id, message.position))
            if self._is_text and message.question and await self._is_open(room, message, message.question):
                _explain_question(message.id, message.question, client, self._selection.names[room])

    async def flush_when_idle(self) -> None:
        """Flush the output whenever reading pauses, so that messages which arrive together share a write."""
        while True:
            await self._has_output.wait()
            self._has_output.clear()
            self._output.flush()

    async def print_latest(self, room: Room) -> None:
        """Print each member's latest message, and then the members who can send but have no message."""
        prefix = self._selection.prefix(room)
        self.note_new_hosts(room)
        unknown: set[str] = set()
        latest = await room.latest(on_rejected=partial(report_rejected, prefix), on_unknown=unknown.add)
        for message in latest.values():
            self._write(room, message, with_date=True)
        origin = {"room": room.name, "room_id": room.id} if self._selection.is_several else {}
        print_text = print_note if self._raw else print_line
        writers = {handle for handle, role in room.members.items() if role != "reader"}
        for handle in sorted(writers - latest.keys()):
            if self._as_json:
                mark = {"unknown": True} if handle in unknown else {}
                print_json({**origin, "position": None, "sent_at": None, "handle": handle, **mark})
            elif handle in unknown:
                print_text(f"{prefix}unknown for {handle}: any message is too far back to search")
            else:
                print_text(f"{prefix}no message found from {handle}")

    def _write(self, room: Room, message: Message | Signal, *, with_date: bool = False) -> None:
        revoked = isinstance(message, unibus.Message) and message.device_revoked
        if self._raw:
            if isinstance(message, unibus.Message) and revoked:
                prefix = self._selection.prefix(room)
                print_note(f"{prefix}message {message.position} is from a revoked device of {message.handle}")
            self._output.buffer.write(message.data + b"\n")
            return
        origin = None
        if self._selection.is_several:
            # Unquoted, a name with spaces could pass for another room and a sender.
            origin = room, shell_quote(self._selection.names[room]).ljust(self._selection.width)
        print_message(
            message,
            self._output,
            as_json=self._as_json,
            with_position=self._with_position,
            with_date=with_date,
            revoked=revoked,
            room=origin,
        )

    async def _is_open(self, room: Room, message: Message, question: unibus.Question) -> bool:
        """Return whether a question is still open. Read ahead once per room, because answers are printed later."""
        now = datetime.now(UTC)
        if question.deadline <= now:
            return False
        if room not in self._items:
            try:
                self._items[room] = await room.open_items(message.sent_at - _CLOCK_SLACK)
            except UnibusError:  # the stream reports it, if it lasts
                return True
        state = self._items[room].questions.get(message.id)
        return state is None or state.status(now) == "open"

    async def watch_changes(self) -> None:
        """Report deletions and new web hosts, until cancelled.

        This polls the local state, which announcements keep current. `Client.events` would fetch every room's log.
        """
        seen: dict[Room, int] = {}
        while True:
            await asyncio.sleep(_WATCH_INTERVAL)
            for room in self._hosts:
                if seen.get(room) == room.change_count:
                    continue
                seen[room] = room.change_count
                hides = partial(is_deleted, room)
                self.note_new_hosts(room)
                printed = self._printed[room]
                for sender, message_id, position in printed:
                    if hides(sender, message_id):
                        print_note(f"{self._selection.prefix(room)}message {position} was deleted")
                self._printed[room] = deque((item for item in printed if not hides(*item[:2])), WATCHED_MESSAGES)


def _explain_question(question_id: str, question: unibus.Question, client: Client, room: str) -> None:
    """Say how to answer. This goes to standard error and starts in the first column, so no sender can imitate it."""
    until = format_time(question.deadline.timestamp())
    users = client.admin.directory.users
    if client.user_id in question.approvers:
        choices = sanitize("|".join(map(reveal_question, question.choices))) or "TEXT"
        command = with_global_options(f"unibus send {shell_quote(room)} --reply-to {question_id}")
        print_note(f"answer by {until} ({choices}): {command} ANSWER")
    else:
        handles = ", ".join(users[user].handle for user in question.approvers if user in users)
        print_note(f"waiting until {until} for {handles}")


def report_rejected(prefix: str, rejection: RejectedFrame) -> None:
    """Print a note about a rejected or missing frame."""
    summary = rejection.summary if rejection.sequence else "rejected a signal"
    print_note(f"{prefix}{summary}: {sanitize(rejection.error.message)} ({rejection.error.code})")
