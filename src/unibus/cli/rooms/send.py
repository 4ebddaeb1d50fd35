"""`unibus send`: messages into a room, from the command line or one a line from standard input.

Bytes go out as they came in: a line that is not text is a message too.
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

UNCONFIRMED = 50_000  # messages on their way before more is read
CHUNK = 2**16
LONGEST = 2**20  # more than a message may have: such a line is refused without reading it to its end
LOOK_SECONDS = 2.0  # a message that waits from one look to the next needs an explanation


@click.command(
    "send",
    cls=TakesText,
    short_help="send messages into a room",
    epilog=examples(
        'unibus send ops "the door is open"',
        'unibus send ops -- "$TEXT"',
        "tail -f app.log | unibus send ops",
    ),
)
@click.argument("room")
@click.argument("text", nargs=-1)
@pass_shared
def command(shared: Shared, room: str, text: tuple[str, ...]) -> None:
    """Send TEXT into ROOM; without TEXT, every line of standard input.

    After --, TEXT may also look like an option. Returns when the bus has stored it all, or at the first line that it
    does not store.
    """

    async def send(found: "Room") -> "tuple[int, Position | None]":
        messages = one(os.fsencode(" ".join(text))) if text else lines(sys.stdin.fileno())
        return await send_all(found, messages, lambda: hindrance(shared))

    count, position = shared.in_room(room, send)
    if shared.json:
        emit({"room": room, "sent": count, "position": str(position) if position else None})
    elif count == 1:
        say(f"sent {position}")
    else:
        say(f"sent {count} messages, the last at {position}" if count else "nothing to send")


async def send_all(
    room: "Room", messages: AsyncIterator[bytes], why: Callable[[], Awaitable[str]]
) -> "tuple[int, Position | None]":
    """Send all in their order; how many, and the last one's position.

    Nothing more is taken once one has failed, however many there would be. `why` is asked, and the answer said, when
    nothing is stored for long.
    """
    stored = 0
    position: Position | None = None
    waiting: deque[PublishFuture] = deque()
    changed = asyncio.Event()  # a queue of asyncio's would cost as much as all else here

    async def post_all() -> None:
        async for message in messages:
            await room.wait_writable()
            waiting.append(room.send_nowait(message))
            changed.set()
            while len(waiting) > UNCONFIRMED:
                changed.clear()
                await changed.wait()

    explaining = asyncio.create_task(explain(waiting, why), name="explain")
    posting = asyncio.create_task(post_all(), name="post")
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
            async with asyncio.timeout(0):  # the others that have failed, too: why is said once, and nothing waited for
                await room.flush()
        if stored:
            note(f"messages stored before this: {stored}")
        raise
    finally:
        await end_tasks(posting, explaining)
    return stored, position


async def explain(waiting: "deque[PublishFuture]", why: Callable[[], Awaitable[str]]) -> None:
    """Say why the first of `waiting` is still not stored, each time that the reason changes, and when it goes on."""
    told = ""
    while True:
        first = waiting[0] if waiting else None
        await asyncio.sleep(LOOK_SECONDS)
        stands = first is not None and bool(waiting) and waiting[0] is first
        reason = await why() if stands else ""
        if reason != told:
            note(f"not stored yet, still trying: {reason}" if reason else "messages are being stored again")
        told = reason


async def hindrance(shared: Shared) -> str:
    """What the node itself says is amiss."""
    from unibus.client._http.health import fetch_health

    try:
        found = await fetch_health(shared.url, DEADLINE, shared.tls)
    except UnibusError as error:
        return printable(error.message)
    return printable("; ".join(found.reasons)) or "the bus does not answer"


async def one(message: bytes) -> AsyncIterator[bytes]:
    """Just this message."""
    yield message


async def lines(descriptor: int) -> AsyncIterator[bytes]:
    """Every line that can be read from `descriptor`, as it comes, without its newline."""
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
        return  # a plain file: epoll does not take it, and it never keeps anybody waiting
    try:
        await ready.wait()
    finally:
        loop.remove_reader(descriptor)
