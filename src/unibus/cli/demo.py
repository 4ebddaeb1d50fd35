"""`unibus demo`: show three users, an encrypted room and a member's removal on a temporary daemon.

Every step is checked, and the first failure exits with status 1. All processes and files are cleaned up.
"""

import asyncio
import contextlib
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable
from contextlib import AsyncExitStack, aclosing, asynccontextmanager
from pathlib import Path
from typing import TYPE_CHECKING

import click

from unibus.cli.context import Shared, pass_shared, run
from unibus.cli.output import emit, say
from unibus.errors import NotFoundError, StartupError, UnibusError
from unibus.tasks import end_tasks

if TYPE_CHECKING:
    from unibus.client.messages import Message
    from unibus.client.room import Room

SECONDS = 30.0
SECRET = "the vault code is 4711"  # noqa: S105 - sample text that must not appear on the server's disk


class StepFailedError(UnibusError):
    """A demo step did not have the expected result."""

    code, title = "demo-failed", "the demo failed"


class Story:
    """Prints numbered demo steps with their durations."""

    def __init__(self, *, as_json: bool) -> None:
        self._json = as_json
        self._last = time.perf_counter()
        self._number = 0

    def tell(self, text: str, *, held: bool = True) -> None:
        """Print one step.

        Raises:
            StepFailedError: `ok` is false.
        """
        now = time.perf_counter()
        self._number += 1
        took, self._last = (now - self._last) * 1000, now
        if self._json:
            emit({"step": self._number, "text": text, "ok": held, "ms": round(took, 1)})
        else:
            say(f"{self._number:2}  {'ok  ' if held else 'FAIL'}  {took:5.0f} ms  {text}")
        if not held:
            raise StepFailedError(f"step {self._number} failed: {text}")


@click.command("demo")
@pass_shared
def command(cli: Shared) -> None:
    """Run a short demo on a temporary daemon.

    Three users share an encrypted room, then one is removed. Takes a few seconds and cleans up after itself.
    """
    run(_tell(Story(as_json=cli.json)))


async def _tell(story: Story) -> None:
    with tempfile.TemporaryDirectory(prefix="unibus-demo-") as name:
        async with within(SECONDS), _daemon(Path(name) / "data") as url:
            await _play(story, url, Path(name))
        story.tell("the daemon and its nats-server have stopped")


@asynccontextmanager
async def within(seconds: float) -> AsyncIterator[None]:
    """Fail the demo if the block takes longer than `seconds`."""
    try:
        async with asyncio.timeout(seconds):
            yield
    except TimeoutError:
        raise StepFailedError(f"the demo timed out after {seconds:.0f} s") from None


@asynccontextmanager
async def _daemon(data_dir: Path) -> AsyncIterator[str]:
    from unibus.server.broker.process import launch

    process = await asyncio.create_subprocess_exec(
        *launch.command_prefix(),
        sys.executable,
        "-m",
        "unibus.server.daemon",
        "--data-dir",
        str(data_dir),
        "--http-bind",
        "127.0.0.1:0",
        "--nats-bind",
        "127.0.0.1:0",
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
    )
    assert process.stdout is not None  # noqa: S101 - narrows the type
    assert process.stderr is not None  # noqa: S101 - narrows the type
    log = asyncio.create_task(process.stderr.read(), name="demo daemon log")
    try:
        while line := (await process.stdout.readline()).decode():
            if line.split()[:1] == ["http"]:
                yield f"http://{line.split()[1]}"
                break
        else:
            raise StartupError(f"the daemon did not start: {(await log).decode().strip()[-400:]}")
    finally:
        with contextlib.suppress(ProcessLookupError):
            process.terminate()
        await process.communicate() if log.done() else await asyncio.gather(process.wait(), log)


async def _play(story: Story, url: str, home: Path) -> None:
    from unibus.client._http.health import fetch_health
    from unibus.client.client import connect
    from unibus.client.identities.bootstrap import create_bus
    from unibus.client.identities.identity_file import new_identity

    health = await fetch_health(url, 5)
    story.tell(
        f"a daemon is running: nats-server {health.broker.version}, bus-auth {health.bus_auth}",
        held=health.status == "ok" and health.acl,
    )
    alice, bob, carol = (new_identity(home / f"{name}.nk") for name in ("alice", "bob", "carol"))
    token = (home / "data" / "bootstrap-token").read_text().strip()
    bus_id = await create_bus(url, alice, token, "alice")
    story.tell(f"alice creates bus {bus_id[:12]}… with the bootstrap token")
    async with AsyncExitStack() as stack:
        a = await stack.enter_async_context(connect(url, alice, bus=bus_id))
        await a.add_user("bob", bob.card())
        await a.add_user("carol", carol.card())
        story.tell("alice adds bob and carol to the bus", held=len(await a.users()) == 3)
        room = await a.create_room("ops")
        await room.add("bob")
        await room.add("carol")
        story.tell("alice creates the room ops and adds both", held=set(room.members) == {"alice", "bob", "carol"})
        b = await stack.enter_async_context(connect(url, bob, bus=bus_id))
        c = await stack.enter_async_context(connect(url, carol, bus=bus_id))
        bobs, carols = await b.room("ops"), await c.room("ops")
        await _talk(story, home, room, bobs, carols)
        await _part(story, room, bobs, carols)


async def _talk(story: Story, home: Path, room: "Room", bobs: "Room", carols: "Room") -> None:
    await room.send(SECRET)
    got = [*await take(bobs, 1), *await take(carols, 1)]
    story.tell(f"alice writes, bob and carol read: {got[0].text!r}", held=all(m.text == SECRET for m in got))
    at = await bobs.send("got it")
    back = await take(room, 2)
    story.tell(f"bob replies at {at}, alice reads: {back[1].text!r}", held=back[1].handle == "bob")
    files = [path for path in (home / "data").rglob("*") if path.is_file()]
    found = [path for path in files if SECRET.encode() in path.read_bytes()]
    story.tell(f"the plaintext is in none of the server's {len(files)} files", held=bool(files) and not found)


async def _part(story: Story, room: "Room", bobs: "Room", carols: "Room") -> None:
    reading = asyncio.create_task(take(carols), name="demo reader")
    try:
        await asyncio.sleep(0.1)
        await room.remove("carol")
        story.tell("alice removes carol: the room has a new key", held=room.state.epoch.number == 2)
        ended = await _refusal(asyncio.wait_for(reading, 5))
        story.tell("carol is disconnected from the room immediately", held=ended is not None)
    finally:
        await end_tasks(reading)
    await room.send("carol is gone")
    last = (await take(bobs, 3))[-1]
    story.tell(f"alice writes, bob reads: {last.text!r}", held=last.text == "carol is gone")
    refused = await _refusal(take(carols))
    story.tell(f"carol cannot read: {refused}", held=refused is not None)
    refused = await _refusal(carols.send("am I still here?"))
    story.tell(f"carol cannot write: {refused}", held=refused is not None)


async def _refusal(attempt: Awaitable[object]) -> NotFoundError | None:
    try:
        await attempt
    except NotFoundError as error:
        return error
    except TimeoutError:
        return None
    return None


async def take(room: "Room", count: int | None = None) -> "list[Message]":
    """Return the room's first `count` messages. Without a count, read until cancelled or removed from the room."""
    taken: list[Message] = []
    async with aclosing(room.messages("start")) as messages:
        async for message in messages:
            taken.append(message)
            if len(taken) == count:
                break
    return taken
