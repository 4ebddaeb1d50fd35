"""Long-running programs that start while the bus is unreachable, or with a wrong configuration."""

import asyncio
import json
from collections.abc import AsyncIterator, Callable
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from typing import IO, Any

import pytest
from aiohttp import web

from tests.support.cli import UNIBUS, CliUser
from tests.support.polling import eventually
from unibus import Bot, Message, connect, sync
from unibus.apps._web import serve
from unibus.client._http.session import SignedSession
from unibus.crypto.nkeys import SigningKey
from unibus.errors import AccessError, UnibusError
from unibus.testing import TemporaryBus

pytestmark = pytest.mark.changes_bus

COMMANDS = [("tail", "ops"), ("audit", "--follow"), ("mcp", "--room", "ops"), ("gateway", "--port", "0")]


def cli_user(bus: TemporaryBus, handle: str, home: Path) -> CliUser:
    user = CliUser(home, bus.url)
    user.environment["UNIBUS_IDENTITY"] = str(bus.profile(handle).identity)
    return user


async def read_until(stream: IO[bytes] | None, text: str) -> str:
    assert stream is not None
    line = await asyncio.to_thread(lambda: next((line for line in stream if text.encode() in line), None))
    assert line is not None, f"the program ended before it printed {text!r}"
    return line.decode()


@pytest.mark.timeout(180)
async def test_programs_wait_and_miss_nothing(bus: TemporaryBus, room: sync.Room, handle: str, tmp_path: Path) -> None:
    from mcp import Client, StdioServerParameters

    user, admin = cli_user(bus, handle, tmp_path / "user"), cli_user(bus, "alice", tmp_path / "admin")
    mcp = StdioServerParameters(command=str(UNIBUS), args=["mcp", "--room", room.name], env=user.environment)
    bot, handled = Bot(), asyncio.Queue[str]()

    @bot.on_message
    async def record(message: Message) -> None:
        handled.put_nowait(message.text)

    room.send("too early")
    bus.stop()
    with ExitStack() as stack:
        tail, audit = user.start("tail", room.name, "--limit", "1"), admin.start("audit", "--follow")
        gateway, ui = user.start("--json", "gateway", "--port", "0"), user.start("--json", "ui", "--no-browser")
        for process in (tail, audit, gateway, ui):
            stack.enter_context(process)
            stack.callback(process.kill)
        stack.callback(asyncio.create_task(bot.serve(bus.profile(handle))).cancel)
        async with Client(mcp) as agent:
            try:
                for process in (tail, audit):
                    assert bus.url in await read_until(process.stderr, "retrying: ")
                for process in (gateway, ui):
                    assert json.loads(await read_until(process.stdout, "url"))
                assert "not connected to the bus" in str((await agent.call_tool("list_rooms")).content)
            finally:
                bus.start()
            room.send("first")
            assert (await read_until(tail.stdout, "alice")).endswith("first\n")
            await read_until(audit.stdout, "bus.create")
            assert await handled.get() == "first"
            while (result := await agent.call_tool("wait_for_message", {"room": room.name})).is_error:
                assert "not connected to the bus" in str(result.content)
            assert [message["text"] for message in result.structured_content["messages"]] == ["first"]


async def test_wrong_clock_after_a_restart_ends_nothing_and_is_logged_once(
    bus: TemporaryBus, room: sync.Room, handle: str, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    bot, ready, events, finish = Bot(queue="q"), asyncio.Event(), asyncio.Queue[str](), asyncio.Event()

    @bot.on_message
    async def run_job(message: Message) -> None:
        events.put_nowait(f"began {message.text}")
        await finish.wait()
        await message.reply("done")

    def read_log() -> str:  # the fixtures' client logs too, from a thread of its own
        return "\n".join(record.getMessage() for record in caplog.records if record.threadName == "MainThread")

    skew = {"seconds": 0}

    def open_skewed_session(key: SigningKey, clock: Callable[[], float], *arguments: Any) -> SignedSession:
        return SignedSession(key, lambda: clock() + skew["seconds"], *arguments)

    monkeypatch.setattr("unibus.client._http.api.SignedSession", open_skewed_session)
    rooms = [room, *(bus.room.client.create_room(f"{handle}-{number}") for number in range(3))]
    for other in rooms[1:]:
        other.add(handle)
    async with connect(profile=bus.profile("alice")) as client, asyncio.TaskGroup() as tasks:
        serving = tasks.create_task(bot.serve(bus.profile(handle), on_ready=ready.set))
        await ready.wait()
        alices = await client.room(room.id)
        reply = tasks.create_task(alices.queue("q", workers=[handle]).submit("job"))
        assert await events.get() == "began job"
        with monkeypatch.context() as patch:
            patch.setitem(skew, "seconds", 120)
            await asyncio.to_thread(bus.stop)
            bus.start()  # a daemon ends with the thread that started it
            await eventually(lambda: "synchronize" in read_log())
            with pytest.raises(AccessError, match="synchronize the client and node clocks"):
                await bot.client.users()
            tasks.create_task(alices.send("sent meanwhile"))
            assert (await asyncio.wait([serving, reply], timeout=1))[0] == set()
        finish.set()
        assert getattr(await reply, "text", None) == "done"
        assert await events.get() == "began sent meanwhile"
        serving.cancel()
    assert (read_log().count("synchronize"), "the bus is available again" in read_log()) == (1, True)


@pytest.mark.slow
@pytest.mark.changes_bus
async def test_mcp_exits_if_it_finds_its_user_revoked_after_an_outage(
    bus: TemporaryBus, room: sync.Room, handle: str, tmp_path: Path
) -> None:
    user = cli_user(bus, handle, tmp_path)
    bus.room.client.admin.revoke_user(handle)
    bus.stop()
    with user.start("mcp", "--room", room.name) as process:
        try:
            assert process.stdin is not None
            process.stdin.write(b'{"jsonrpc": "2.0", "id": 1, "method": "ping"}\n')
            process.stdin.flush()
            await read_until(process.stdout, "jsonrpc")
        finally:
            bus.start()
        assert await asyncio.to_thread(process.wait, 60) == 1
        assert "admin" in await read_until(process.stderr, "unibus: ")


@pytest.fixture
async def web_site() -> AsyncIterator[str]:
    async with serve(web.Application()) as url:
        yield str(url)


@pytest.mark.parametrize("command", COMMANDS, ids=lambda command: command[0])
async def test_commands_do_not_wait_in_vain(
    bus: TemporaryBus, handle: str, web_site: str, tmp_path: Path, command: tuple[str, ...]
) -> None:
    user = cli_user(bus, handle, tmp_path)

    async def fail(url: str) -> str:
        result = await asyncio.to_thread(user.run, "--url", url, *command)
        assert (result.status, "retrying" in result.err) == (1, False)
        return result.err.splitlines()[-1]

    assert "is it a unibus node" in await fail(web_site)
    assert "use http://" in await fail(bus.url.replace("http", "https"))
    if "ops" in command:
        assert "not in a room called 'ops'" in await fail(bus.url)
    if "gateway" not in command:  # it starts, so that its health check can give the reason
        bus.room.client.admin.revoke_user(handle)
        assert "admin" in await fail(bus.url)


async def test_bot_does_not_wait_for_a_wrong_url(bus: TemporaryBus, handle: str, web_site: str) -> None:
    for url, hint in {web_site: "is it a unibus node", bus.url.replace("http", "https"): "use http://"}.items():
        with pytest.raises(UnibusError, match=hint):
            await Bot().serve(replace(bus.profile(handle), url=url))
