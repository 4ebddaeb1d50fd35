"""`unibus send`: send arguments or lines of standard input as messages.

Bytes are sent unchanged and need not be valid text.
"""

import asyncio
import contextlib
import os
import sys
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import TYPE_CHECKING

import click

from unibus.cli.context import DEADLINE, Shared, pass_shared
from unibus.cli.dashes import TakesText
from unibus.cli.output import emit, examples, note, printable, say
from unibus.errors import UnibusError
from unibus.tasks import end_tasks

if TYPE_CHECKING:
    from unibus.client._sending.batching import PublishFuture
    from unibus.client.messages import Position
    from unibus.client.room import Room

UNCONFIRMED = 50_000  # unacknowledged messages at which reading pauses
CHUNK = 2**16
LONGEST = 2**20  # above the message size limit, so a longer line is rejected without being read in full
LOOK_SECONDS = 2.0  # a message that is pending for a whole interval is reported as stalled


@click.command(
    "send",
    cls=TakesText,
    epilog=examples(
        'unibus send ops "the door is open"',
        'unibus send ops -- "$TEXT"',
        "tail -f app.log | unibus send ops",
    ),
)
@click.argument("room")
@click.argument("text", nargs=-1)
@pass_shared
def command(cli: Shared, room: str, text: tuple[str, ...]) -> None:
    """Send TEXT to ROOM. Without TEXT, send each line of standard input.

    Put -- before TEXT that looks like an option. Exits when all messages are stored, or at the first failure.
    """

    async def send(found: "Room") -> "tuple[int, Position | None]":
        messages = one(os.fsencode(" ".join(text))) if text else lines(sys.stdin.fileno())
        return await send_all(found, messages, lambda: hindrance(cli))

    count, position = cli.in_room(room, send)
    if cli.json:
        emit({"room": room, "sent": count, "position": str(position) if position else None})
    elif count == 1:
        say(f"sent {position}")
    else:
        say(f"sent {count} messages, the last at {position}" if count else "nothing to send")


async def send_all(
    room: "Room", messages: AsyncIterator[bytes], why: Callable[[], Awaitable[str]]
) -> "tuple[int, Position | None]":
    """Send messages in order, stopping at the first failure.

    Args:
        room: The destination.
        messages: The payloads.
        diagnose: Returns the reason to print when sending stalls.

    Returns:
        The number of stored messages and the position of the last one.
    """
    stored = 0
    position: Position | None = None
    waiting: deque[PublishFuture] = deque()
    changed = asyncio.Event()  # an asyncio.Queue would double the cost per message

    async def post_all() -> None:
        async for message in messages:
            await room.wait_writable()
            waiting.append(room.send_nowait(message))
            changed.set()
            while len(waiting) > UNCONFIRMED:
                changed.clear()
                await changed.wait()

    explaining = asyncio.create_task(explain(waiting, why), name="report stalls")
    posting = asyncio.create_task(post_all(), name="publish messages")
    posting.add_done_callback(lambda _: changed.set())
    try:
        while waiting or not posting.done():
            if waiting:
                position, stored = await waiting[0], stored + 1
                waiting.popleft()
                changed.set()
            else:
                changed.clear()
                await changed.wait()
        await posting
    except UnibusError:
        with contextlib.suppress(UnibusError, TimeoutError):
            async with asyncio.timeout(0):  # collect the other failures without waiting, so only one is reported
                await room.flush()
        if stored:
            note(f"messages stored before the error: {stored}")
        raise
    finally:
        await end_tasks(posting, explaining)
    return stored, position


async def explain(waiting: "deque[PublishFuture]", why: Callable[[], Awaitable[str]]) -> None:
    """Print a note when sending stalls, when the reason changes and when it resumes."""
    told = ""
    while True:
        first = waiting[0] if waiting else None
        await asyncio.sleep(LOOK_SECONDS)
        stands = first is not None and bool(waiting) and waiting[0] is first
        reason = await why() if stands else ""
        if reason != told:
            note(f"not stored yet, retrying: {reason}" if reason else "messages are being stored again")
        told = reason


async def hindrance(cli: Shared) -> str:
    """Return the problems that the node's health endpoint reports."""
    from unibus.client._http.health import fetch_health

    try:
        found = await fetch_health(cli.url, DEADLINE, cli.tls)
    except UnibusError as error:
        return printable(error.message)
    return printable("; ".join(found.reasons)) or "the bus is not responding"


async def one(message: bytes) -> AsyncIterator[bytes]:
    yield message


async def lines(descriptor: int) -> AsyncIterator[bytes]:
    """Yield lines from a file descriptor as they arrive, without the newline."""
    rest = b""
    while True:
        await _readable(descriptor)
        chunk = os.read(descriptor, CHUNK)
        if not chunk:
            break
        *whole, rest = (rest + chunk).split(b"\n")
        for line in whole:
            yield line
        if len(rest) > LONGEST:
            break
    if rest:
        yield rest


async def _readable(descriptor: int) -> None:
    loop = asyncio.get_running_loop()
    ready = asyncio.Event()
    try:
        loop.add_reader(descriptor, ready.set)
    except PermissionError:
        return  # epoll rejects regular files, which never block
    try:
        await ready.wait()
    finally:
        loop.remove_reader(descriptor)
