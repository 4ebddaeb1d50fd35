"""However a program ends, the messages of `send_nowait` are stored, or the program learns of their loss."""

import asyncio
import os
import subprocess
import sys
import textwrap
from contextlib import closing

import pytest

import unibus
from tests.support.builders import identity
from tests.support.bus import run_bus
from unibus import sync
from unibus.errors import ForbiddenError, InvalidInputError, TooLargeError, UnavailableError

NUMBERS = [str(number) for number in range(100)]
PROGRAMS = {
    "async with": """
        async def main():
            async with unibus.connect() as client:
                send(await client.room(ROOM))
        asyncio.run(main())
    """,
    "sys.exit(0) in async with": """
        async def main():
            async with unibus.connect() as client:
                send(await client.room(ROOM))
                sys.exit(0)
        asyncio.run(main())
    """,
    "a lazy client's close": """
        async def main():
            bus = unibus.connect_lazily()
            send(await bus.room(ROOM))
            await bus.close()
        asyncio.run(main())
    """,
    "the end of asyncio.run": """
        async def main():
            send(await unibus.connect_lazily().room(ROOM))
        asyncio.run(main())
    """,
    "the end of asyncio.run with a frame in flight": """
        async def main():
            room = await unibus.connect_lazily().room(ROOM)
            await room.send("0")
            room.send_nowait("1")
            await asyncio.sleep(0)
            for number in range(2, 100):
                room.send_nowait(str(number))
        asyncio.run(main())
    """,
    "with": """
        with unibus.sync.connect() as client:
            send(client.room(ROOM))
    """,
    "close": """
        client = unibus.sync.connect()
        send(client.room(ROOM))
        client.close()
        os._exit(0)
    """,
    "an open client": "send(unibus.sync.connect().room(ROOM))",
    "an open lazy client": "send(unibus.sync.connect_lazily().room(ROOM))",
    "a child of multiprocessing": """
        bus = unibus.sync.connect_lazily()
        child = multiprocessing.get_context("fork").Process(target=lambda: send(bus.room(ROOM)))
        child.start()
        child.join()
    """,
}

FAILING_PROGRAMS = {
    "sys.exit(1) in async with": """
        async def main():
            async with unibus.connect() as client:
                send(await client.room(ROOM))
                sys.exit(1)
        asyncio.run(main())
    """,
    "an exception that ends asyncio.run": """
        async def main():
            send(await unibus.connect_lazily().room(ROOM))
            raise ValueError
        asyncio.run(main())
    """,
    "an exception with an open client": "send(unibus.sync.connect().room(ROOM)); raise ValueError",
}


def run_program(environment, room, body):
    source = f"""
import asyncio, multiprocessing, os, signal, sys, unibus.sync
ROOM = {room!r}
def limit_wait_after_failure(seconds):
    sys.modules["unibus.client.client"].SEND_TIMEOUT_AFTER_FAILURE = seconds
def send(room):
    for number in range(100):
        room.send_nowait(str(number))
{textwrap.dedent(body)}"""
    command = [sys.executable, "-c", source]
    return subprocess.run(
        command, env=os.environ | environment, capture_output=True, text=True, timeout=50, check=False
    )


@pytest.fixture
def environment(bus, handle):
    return {"UNIBUS_URL": bus.url, "UNIBUS_IDENTITY": str(bus.profile(handle).identity), "HOME": "/dev/null"}


@pytest.mark.parametrize("ending", PROGRAMS)
def test_a_normal_end_stores_them(environment, room, ending):
    result = run_program(environment, room.name, PROGRAMS[ending])
    assert (result.returncode, result.stderr) == (0, "")
    assert [message.text for message in room.messages("start", follow=False)] == NUMBERS


@pytest.mark.parametrize("ending", FAILING_PROGRAMS)
def test_a_failing_program_stores_them(environment, room, ending):
    result = run_program(environment, room.name, FAILING_PROGRAMS[ending])
    assert result.returncode == 1
    assert "may not have been stored" not in result.stderr
    assert [message.text for message in room.messages("start", follow=False)] == NUMBERS


@pytest.mark.parametrize("error", [ValueError("backup failed"), SystemExit(1)])
@pytest.mark.parametrize("kind", ["with", "lazy"])
def test_the_blocking_client_stores_them_and_lets_the_exception_continue(bus, room, handle, error, kind):
    profile = bus.profile(handle)
    block = sync.connect(profile=profile) if kind == "with" else closing(sync.connect_lazily(profile=profile))
    with pytest.raises(type(error)) as raised, block as client:  # noqa: PT012 - the block's end is the subject
        client.room(room.name).send_nowait("last words")
        raise error
    assert raised.value is error
    assert [message.text for message in room.history()] == ["last words"]


async def test_a_message_that_fails_too_does_not_replace_the_exception(bus, room, handle, caplog):
    room.set_role(handle, "reader")
    with pytest.raises(ValueError, match="backup failed"):  # noqa: PT012 - the block's end is the subject
        async with unibus.connect(profile=bus.profile(handle)) as client:
            (await client.room(room.name)).send_nowait("last words")
            raise ValueError("backup failed")
    assert "may not have been stored: cannot send" in caplog.text


async def test_a_cancellation_does_not_wait(bus, room, handle, caplog):
    with pytest.raises(asyncio.CancelledError):  # noqa: PT012 - the block's end is the subject
        async with unibus.connect(profile=bus.profile(handle)) as client:
            (await client.room(room.name)).send_nowait("lost")
            raise asyncio.CancelledError
    assert "may not have been stored: the connection to the bus is closed" in caplog.text


async def test_a_failure_that_nobody_has_seen_is_raised(bus, room, handle):
    room.set_role(handle, "reader")
    with pytest.raises(ForbiddenError, match="you are a reader"):  # noqa: PT012 - the block's end raises
        async with unibus.connect(profile=bus.profile(handle)) as client:
            opened = await client.room(room.name)
            first = opened.send_nowait("seen")
            opened.send_nowait("unseen")
            await asyncio.gather(first, return_exceptions=True)


async def test_a_failure_that_was_handled_is_not_raised_again(bus, room, handle, caplog):
    room.set_role(handle, "reader")
    async with unibus.connect(profile=bus.profile(handle)) as client:
        opened = await client.room(room.name)
        for future in [opened.send_nowait(text) for text in NUMBERS]:
            with pytest.raises(ForbiddenError):
                await future
    assert "may not have been stored" not in caplog.text


def test_the_blocking_client_raises_too(bus, room, handle):
    room.set_role(handle, "reader")
    with pytest.raises(ForbiddenError), sync.connect(profile=bus.profile(handle)) as client:
        client.room(room.name).send_nowait("unseen")
    assert client.closed


async def test_an_outage_raises_after_the_send_timeout(tmp_path):
    async with run_bus(tmp_path / "data", users=["ada"]) as node:
        with pytest.raises(UnavailableError):  # noqa: PT012 - the block's end raises
            async with unibus.connect(node.url, identity("ada"), send_timeout=0.5) as client:
                room = await client.create_room("ops")
                await node.stop()
                room.send_nowait("lost")


async def test_a_send_that_has_timed_out_is_not_waited_for(tmp_path):
    async with (
        run_bus(tmp_path / "data", users=["ada"]) as node,
        unibus.connect(node.url, identity("ada"), send_timeout=3600) as client,
    ):
        room = await client.create_room("ops")
        await room.send("stored")
        await node.stop()
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(room.send("given up"), 0.2)


@pytest.mark.parametrize(
    ("send_timeout", "after_failure", "ending", "status"),
    [
        (0.5, 3600, "", 0),
        (3600, 0.2, "raise ValueError", 1),
        (3600, 3600, "os.kill(os.getpid(), signal.SIGINT); signal.pause()", -2),
        (3600, 0.2, "with client: raise ValueError", 1),
        (3600, 3600, "with client: raise KeyboardInterrupt", -2),
    ],
    ids=["normal end", "exception", "Ctrl-C", "exception in a block", "Ctrl-C in a block"],
)
def test_the_end_of_a_program_logs_the_loss(environment, room, send_timeout, after_failure, ending, status):
    body = f"""
        client = unibus.sync.connect(send_timeout={send_timeout})
        limit_wait_after_failure({after_failure})
        room = client.room(ROOM)
        async def never(*_, **__):
            await asyncio.Event().wait()
        client.aio._context.connections.acquire = never
        send(room)
        {ending}
    """
    result = run_program(environment, room.name, body)
    assert result.returncode == status
    assert f"100 messages to room {room.id} may not have been stored" in result.stderr


@pytest.mark.parametrize(
    ("after_failure", "ending"),
    [(0.2, "raise ValueError"), (3600, "signal.raise_signal(signal.SIGINT); await asyncio.sleep(60)")],
)
def test_a_failing_asyncio_run_logs_the_loss_of_a_lazy_client(environment, room, after_failure, ending):
    body = f"""
        async def never(*_, **__):
            await asyncio.Event().wait()
        async def main():
            bus = unibus.connect_lazily(send_timeout=3600)
            limit_wait_after_failure({after_failure})
            (await bus.client())._context.connections.acquire = never
            send(await bus.room(ROOM))
            {ending}
        asyncio.run(main())
    """
    result = run_program(environment, room.name, body)
    assert result.returncode != 0
    assert f"100 messages to room {room.id} may not have been stored" in result.stderr


def test_the_blocking_send_nowait_keeps_order_and_refuses_at_once(room):
    futures = [room.send_nowait(str(number)) for number in range(2000)]
    room.send("last")
    with pytest.raises(TooLargeError):
        room.send_nowait(bytes(2**20))
    with pytest.raises(InvalidInputError):
        room.send_nowait(None)
    messages = list(room.messages("start", follow=False))
    assert [message.text for message in messages] == [*map(str, range(2000)), "last"]
    assert futures[1234].result().id == messages[1234].id
    assert not futures[0].withdraw()


def test_a_slow_blocking_reader_skips_what_was_deleted_meanwhile(room):
    for text in "abc":
        room.send_nowait(text)
    room.flush()
    messages = room.messages("start", follow=False)
    assert next(messages).text == "a"
    room.history()[1].delete()
    assert [message.text for message in messages] == ["c"]
