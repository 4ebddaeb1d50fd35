"""The bus goes back in time, through a disk snapshot or an old backup, while programs are stopped or running."""

import asyncio
import json
import os
import pty
import shutil
import subprocess
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

import aiohttp
import pytest

from tests.support.advice import follow
from tests.support.builders import identity, user
from tests.support.bus import RunningBus, run_bus
from tests.support.cli import UNIBUS, CliUser
from tests.support.clients import TIMEOUT, tail
from tests.support.internals import state_of
from tests.support.polling import eventually
from tests.support.restore import restore_backdated
from tests.support.users import add_users
from unibus import Bot, Client, Message, Profile, Room, connect
from unibus._errors import LogForkedError, UnreachableError
from unibus._util.tasks import cancel_tasks
from unibus.apps.ui.session.account import Account
from unibus.apps.ui.session.session import Session
from unibus.apps.ui.views.local_keys import LocalKeys
from unibus.client._config.identity_file import save_identity
from unibus.errors import BusRestoredError, UnknownUserError
from unibus.profiles import RolledBackLog, accept_rollback

COMMAND = "unibus rollback accept"


@dataclass
class Scenario:
    """ada owns the rooms "ops" and "dev", whose members are app and eve."""

    node: RunningBus
    ada: Client
    ops: Room
    app: CliUser
    directory: Path

    def profile(self, name: str) -> Profile:
        return Profile(name, self.node.url, self.app.identity if name == "app" else self.directory / f"{name}.nk")

    async def take_snapshot(self) -> None:
        await self.node.kill()
        shutil.copytree(self.node.data_dir, self.directory / "snapshot")
        await self.node.start()

    async def restore_snapshot(self) -> None:
        await self.node.kill()
        shutil.rmtree(self.node.data_dir)
        shutil.copytree(self.directory / "snapshot", self.node.data_dir)
        await self.node.start()

    async def restore_backup(self) -> None:
        await self.node.kill()
        shutil.rmtree(self.node.data_dir)
        await restore_backdated(self.directory / "backup", self.node.data_dir)
        await self.node.start()

    async def send(self, numbers: range) -> list[str]:
        for number in numbers:
            await self.ops.send(str(number))
        return list(map(str, numbers))

    @asynccontextmanager
    async def run_bot(self, name: str) -> AsyncIterator[list[str]]:
        """Run a bot as app, and yield the texts that it handles."""
        bot, texts = Bot(name), list[str]()

        @bot.on_message
        async def record(message: Message) -> None:
            texts.append(message.text)

        task = asyncio.create_task(bot.serve(self.profile("app")))
        try:
            await eventually(lambda: len(list(self.app.home.rglob(f"*.{name}.json"))) >= 2)
            yield texts
            assert not task.done()
        finally:
            await cancel_tasks(task)

    @asynccontextmanager
    async def run_command(self, *arguments: str) -> AsyncIterator[Callable[[str], Awaitable[str]]]:
        """Run a command as app, and yield a function that waits for the next line that contains a text."""
        process = await asyncio.create_subprocess_exec(
            UNIBUS, *arguments, env=self.app.environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
        )

        async def expect(text: str) -> str:
            assert process.stdout is not None
            async with asyncio.timeout(TIMEOUT):
                while text not in (line := (await process.stdout.readline()).decode()):
                    assert line, "the command exited"
            return line

        try:
            yield expect
        finally:
            if process.returncode is None:
                process.kill()
            await process.communicate()


@pytest.fixture
async def bus(data_dir: Path, tmp_path: Path) -> AsyncIterator[Scenario]:
    async with run_bus(data_dir, users=["ada", "app", "eve"], process=True) as node:
        app = CliUser(tmp_path / "app", node.url)
        save_identity(identity("app"), app.identity)
        save_identity(identity("ada"), tmp_path / "ada.nk")
        async with connect(node.url, tmp_path / "ada.nk") as ada:
            rooms = [await ada.create_room(name) for name in ("ops", "dev")]
            for room in rooms:
                await room.add("app")
                await room.add("eve")
            yield Scenario(node, ada, rooms[0], app, tmp_path)


async def agree(_: Sequence[RolledBackLog]) -> bool:
    return True


async def test_all_readers_get_all_messages_after_a_snapshot(bus: Scenario, caplog: pytest.LogCaptureFixture) -> None:
    async def read_durable() -> tuple[list[str], str]:
        arguments = ("--json", "tail", "ops", "--durable", "log", "--since", "start", "--no-follow")
        result = await asyncio.to_thread(bus.app.run, *arguments)
        return [line["text"] for line in result.json], result.err

    async with bus.run_bot("running") as running, tail(bus.ops) as reader:
        async with bus.run_bot("stopped") as stopped:
            old = await bus.send(range(3))
            await bus.take_snapshot()
            old += await bus.send(range(3, 8))
            await eventually(lambda: running == stopped == reader.texts == old)
        assert (await read_durable())[0] == old
        async with bus.run_bot("idle"):  # its cursor has no message yet
            pass
        await bus.restore_snapshot()
        new = await bus.send(range(8, 23))
        await eventually(lambda: running == reader.texts == old + new)
        assert [type(report.error) for report in reader.rejected] == [BusRestoredError]
    for name in ("stopped", "idle"):
        caplog.clear()
        async with bus.run_bot(name) as texts:
            await eventually(lambda: texts == new)
        assert "went back in time" in caplog.text
        assert "from None" not in caplog.text
    texts, notes = await read_durable()
    assert (texts, notes.count("went back in time")) == (new, 1)
    assert await read_durable() == ([], "")
    assert [message.text async for message in bus.ops.messages(reader.messages[7], follow=False)] == new


@pytest.mark.parametrize("source", ["snapshot", "backup"])
async def test_key_of_a_lost_message_suppresses_nothing(bus: Scenario, source: str) -> None:
    await bus.ops.send("kept", idempotency_key="kept")
    await (bus.take_snapshot() if source == "snapshot" else bus.ada.admin.backup(bus.directory / "backup"))
    for key in ("lost", "last"):
        await bus.ops.send(key, idempotency_key=key)
    await (bus.restore_snapshot() if source == "snapshot" else bus.restore_backup())
    for key in ("kept", "last", "lost"):
        await asyncio.gather(*(bus.ops.send(key, idempotency_key=key) for _ in range(2)))
    assert [message.text for message in await bus.ops.history()] == ["kept", "last", "lost"]


async def test_reused_positions_are_not_mistaken_for_replays(bus: Scenario) -> None:
    """Live readers of one identity share what they have seen, which includes the lost positions."""
    await bus.take_snapshot()
    await bus.send(range(20))
    await bus.ops.history()
    await bus.restore_snapshot()
    async with tail(bus.ops, "now") as first, tail(bus.ops, "now") as second:
        for _ in range(15):
            await bus.ops.send("new")
            await asyncio.sleep(0.05)
        await first.wait_for(1)
        await second.wait_for(1)
        assert {report.error.code for report in first.rejected + second.rejected} <= {"frame-missing"}


async def test_running_programs_continue_after_acceptance(bus: Scenario, caplog: pytest.LogCaptureFixture) -> None:
    from mcp import Client as Agent
    from mcp import StdioServerParameters

    bus.app.environment["UNIBUS_IDENTITY"] = str(bus.app.identity)
    token = (await asyncio.to_thread(bus.app.run_ok, "gateway", "token", "add", "ci", "--write", "ops")).strip()
    await bus.ada.admin.backup(bus.directory / "backup")
    await bus.ops.remove("eve")
    await (await bus.ada.room("dev")).set_role("eve", "reader")
    await bus.ada.admin.revoke_user("eve")
    await (await bus.ada.create_room("new")).add("app")
    ui = Session(Account(bus.profile("app")))
    ui_task = asyncio.create_task(ui.run())
    mcp = StdioServerParameters(command=str(UNIBUS), args=["mcp", "--room", "ops"], env=bus.app.environment)
    async with (
        bus.run_bot("running") as handled,
        bus.run_command("tail", "ops", "--since", "start") as expect_tail,
        bus.run_command("--json", "gateway", "--port", "0") as expect_gateway,
        aiohttp.ClientSession(headers={"Authorization": f"Bearer {token}"}) as http,
        Agent(mcp) as agent,
    ):
        url = json.loads(await expect_gateway('"url"'))["url"]

        async def publish(text: str) -> tuple[int, str]:
            async with http.post(f"{url}/ops", data=text) as response:
                return response.status, await response.text()

        assert (await publish("lost"))[0] == 200
        await bus.ops.send("before")
        await expect_tail("before")
        await eventually(lambda: handled == ["before"] and len(ui.feeds) == 3)
        await bus.restore_backup()

        await expect_tail(COMMAND)
        await eventually(lambda: COMMAND in caplog.text and ui.warnings.rolled_back)
        status, body = await publish("refused")
        assert (status, COMMAND in body) == (503, True)
        await expect_gateway(COMMAND)
        assert COMMAND in str((await agent.call_tool("send_message", {"room": "ops", "text": "refused"})).content)
        assert [title for title in ui.warnings.active if "missing" not in title] == ["The server has rolled back"]
        assert len(ui.warnings.active) <= 2

        refused = await asyncio.to_thread(bus.app.run, "rollback", "accept")
        assert (refused.status, "--yes" in refused.err) == (1, True)
        assert "unibus user revoke eve" in refused.out
        assert f"unibus room remove {bus.ops.id} eve" in refused.out
        assert (await publish("refused"))[0] == 503

        # The new epoch has the number of the lost one, whose key all programs still have.
        await accept_rollback(agree, bus.profile("ada"))
        await bus.ops.remove("eve")
        await bus.ops.send("meanwhile")
        (result,) = await asyncio.to_thread(bus.app.run_json, "rollback", "accept", "--yes")
        assert result["accepted"]
        assert {
            log["name"]: [(item["handle"], item["role"], item["previous_role"]) for item in log["undone"]]
            for log in result["logs"]
        } == {None: [("eve", "member", None)], "ops": [], "dev": [("eve", "member", "reader")], "new": []}
        assert [log["not_rotated"][:4] for log in result["logs"] if log["name"] == "dev"] == ["eve "]  # a revocation

        assert (await publish("from the gateway"))[0] == 200
        assert not (await agent.call_tool("send_message", {"room": "ops", "text": "from the agent"})).is_error
        last = await bus.ops.send("after")
        texts = ["meanwhile", "from the gateway", "from the agent", "after"]
        assert [message.text for message in await bus.ops.history()] == texts
        for text in texts:
            await expect_tail(text)
        await eventually(lambda: handled == ["before", "meanwhile", "after"])
        await eventually(
            lambda: not ui.warnings.rolled_back and ui.feeds[bus.ops.id].view(LocalKeys()).last == str(last)
        )
        assert sorted(feed.room.name for feed in ui.feeds.values()) == ["dev", "ops"]
    await cancel_tasks(ui_task)
    assert await asyncio.to_thread(bus.app.run_ok, "rollback", "accept") == "nothing was rolled back\n"


async def test_programs_that_start_after_a_rollback_wait_for_confirmation(
    bus: Scenario, caplog: pytest.LogCaptureFixture
) -> None:
    """The log has grown again, so it looks forked instead of shorter."""
    await bus.take_snapshot()
    await bus.ada.admin.revoke_user("eve")
    async with bus.run_bot("bot"):
        pass
    await bus.restore_snapshot()
    await accept_rollback(agree, bus.profile("ada"))
    await add_users(bus.ada, "dan")
    await bus.ops.send("hello")
    with pytest.raises(LogForkedError, match=COMMAND):
        async with connect(profile=bus.profile("app")):
            pass

    def answer(text: bytes) -> int:
        terminal, stdin = pty.openpty()
        with os.fdopen(terminal, "wb", buffering=0) as keyboard, os.fdopen(stdin) as file:
            keyboard.write(text)
            command = [str(UNIBUS), "rollback", "accept"]
            return subprocess.run(command, env=bus.app.environment, stdin=file, timeout=TIMEOUT, check=False).returncode

    bus.app.environment["UNIBUS_IDENTITY"] = str(bus.app.identity)
    async with bus.run_bot("bot") as handled, bus.run_command("gateway", "--port", "0") as expect:
        first = await expect("")  # the health check and the listener start at the same time
        await expect("listening" if COMMAND in first else COMMAND)
        await eventually(lambda: COMMAND in caplog.text)
        assert (await asyncio.to_thread(answer, b"\n"), handled) == (1, [])
        assert await asyncio.to_thread(answer, b"y\n") == 0
        await eventually(lambda: handled == ["hello"])


async def test_a_removal_is_shown_even_if_the_server_also_hides_the_joining(bus: Scenario) -> None:
    """Otherwise the rollback looks harmless, and the server brings back the joining once it has been accepted."""
    await bus.ops.remove("eve")  # not lost
    await bus.take_snapshot()
    await add_users(bus.ada, "dan")
    new = await bus.ada.create_room("new")
    for room, handle in ((bus.ops, "dan"), (new, "eve")):
        await room.add(handle)
        await room.remove(handle)
    await bus.ada.admin.revoke_user("dan")
    await bus.restore_snapshot()

    result = await asyncio.to_thread(bus.app.run, "--identity", str(bus.directory / "ada.nk"), "rollback", "accept")

    _, table = result.out.split("COULD REGAIN ACCESS")
    dan = user("dan")[:12] + "…"
    assert {tuple(line.split(maxsplit=1)) for line in table.splitlines()[1:]} == {
        (dan, "the bus"),
        (f"device:{dan}", "the bus"),  # his first, whose key is also his id
        (dan, "room ops"),
        ("eve", "room new"),
    }


async def test_restored_rooms_are_rotated_unless_a_removed_user_would_get_the_key(bus: Scenario) -> None:
    dev, news = await bus.ada.room("dev"), await bus.ada.create_room("news")
    await news.add("app", "reader")
    await add_users(bus.ada, "dan")
    await bus.take_snapshot()
    epochs = [len(state_of(room).epochs) for room in (bus.ops, dev, news)]
    await dev.remove("eve")
    for room in (bus.ops, news):
        await room.add("dan")  # who then has the key that the restored room uses
        await room.remove("dan")
    await asyncio.to_thread(bus.app.run_ok, "room", "list")
    await bus.restore_snapshot()

    result = await asyncio.to_thread(bus.app.run, "rollback", "accept", "--yes")
    assert sorted(result.out.split("accepted the rollback\n")[1].splitlines()) == [
        "did not rotate the key of room dev: eve would get the new key: repeat the removal",
        "did not rotate the key of room news: only a member with write access can rotate the room key",
        "rotated the key of room ops",
    ]
    async with bus.node.connect_as("ada") as ada:
        assert [len(state_of(await ada.room(name)).epochs) for name in ("ops", "dev", "news")] == [
            epochs[0] + 1,
            *epochs[1:],
        ]


async def test_listed_commands_take_back_the_access_that_a_restore_returned(bus: Scenario) -> None:
    await add_users(bus.ada, "dan")
    await bus.ada.admin.set_role("eve", "admin")
    await bus.ada.devices.add("stolen", identity("ada's stolen laptop"))
    await bus.ada.admin.backup(bus.directory / "backup")
    await bus.ada.devices.revoke("stolen")
    await bus.ada.admin.revoke_user("dan")
    await bus.ada.admin.set_role("eve", "member")
    await asyncio.to_thread(bus.app.run_ok, "room", "list")  # another user learns of the revocation
    await bus.restore_backup()

    result = await asyncio.to_thread(bus.app.run, "rollback", "accept")
    rows = result.out.split("REGAINED ACCESS")[1]
    assert len(rows.splitlines()[1:]) == 3  # not the first devices, which are still revoked
    assert "unibus device revoke stolen  # as ada" in rows

    logs = await accept_rollback(agree, bus.profile("ada"))
    assert (user("ada"), "stolen") in [(item.user_id, item.device_name) for log in logs for item in log.undone]
    ada = CliUser(bus.directory, bus.node.url)
    for command in ("device revoke", "user revoke", "user role"):
        await asyncio.to_thread(follow, ada, rows, command, "--identity", "ada.nk")
    assert {entry.handle: entry.role for entry in await bus.ada.users()} == {
        "ada": "admin",
        "app": "member",
        "eve": "member",
    }
    await bus.ops.send("without the thief")
    assert [message.text for message in await bus.ops.history()] == ["without the thief"]
    with pytest.raises(UnknownUserError):
        async with connect(bus.node.url, identity("ada's stolen laptop")):
            pass


async def test_deletions_that_a_restore_undid_are_listed_with_a_note_on_queues(bus: Scenario) -> None:
    await bus.send(range(3))
    await asyncio.gather(bus.ops.send_nowait("3"), bus.ops.send_nowait("4"))  # in one frame
    messages = await bus.ops.history()
    await messages[0].delete()
    await bus.ada.admin.backup(bus.directory / "backup")
    await messages[1].delete()
    await messages[4].delete()
    await bus.restore_backup()

    ada = CliUser(bus.directory, bus.node.url)
    declined = await asyncio.to_thread(ada.run, "--identity", "ada.nk", "rollback", "accept")
    assert "jobs that finished or were cancelled since then run again" in declined.err
    rows = declined.out.split("NO LONGER DELETED")[1].splitlines()[1:]
    assert [row.split()[0] for row in rows] == [str(messages[1].position), str(messages[4].position)]

    await accept_rollback(agree, bus.profile("ada"))
    for row in rows:
        await asyncio.to_thread(ada.run_ok, *row.partition("  unibus ")[2].split(), "--yes")
    history = await asyncio.to_thread(ada.run_json, "--identity", "ada.nk", "tail", "ops", "--no-follow")
    assert [message["text"] for message in history] == ["2", "3"]


async def test_deletions_beyond_the_listed_ones_are_counted(bus: Scenario, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("unibus.client._state.rollback_facts.MAX_DELETIONS", 1)
    await bus.send(range(3))
    await bus.ada.admin.backup(bus.directory / "backup")
    for message in await bus.ops.history():
        await message.delete()
    await bus.restore_backup()
    (log,) = await accept_rollback(agree, bus.profile("ada"))
    assert [deletion.position for deletion in log.undeleted] == [message.position]
    assert log.unlisted_deletions == 2


async def test_own_devices_and_recovery_code_that_a_restore_forgot_are_listed(bus: Scenario) -> None:
    await bus.ada.admin.backup(bus.directory / "backup")
    await bus.ada.devices.add("tablet", identity("ada's tablet"))
    await asyncio.to_thread(bus.app.run, "device", "add", "laptop", "--file", "laptop.nk")
    await asyncio.to_thread(bus.app.run, "recovery", "new", "--file", "code")
    await bus.restore_backup()

    result = await asyncio.to_thread(bus.app.run, "rollback", "accept")
    assert result.out.split("\n\n")[1].splitlines() == [
        "NO LONGER WORKS  REPLACE WITH",
        "laptop           unibus device add laptop",
        "recovery code    unibus recovery new",
    ]


async def test_readers_wait_while_the_bus_is_empty(bus: Scenario, caplog: pytest.LogCaptureFixture) -> None:
    await bus.ops.send("before")
    await bus.ada.admin.backup(bus.directory / "backup")
    async with connect(profile=bus.profile("app"), timeout=1) as app, tail(await app.room("ops")) as reader:
        await reader.wait_for(1)
        await bus.node.kill()
        shutil.rmtree(bus.node.data_dir)
        await bus.node.start()
        caplog.set_level("DEBUG", "unibus.client")
        await eventually(lambda: caplog.text.count("cannot connect to NATS") >= 2)
        with pytest.raises(UnreachableError, match="being restored"):
            await app.users()
        with pytest.raises(UnreachableError, match="being restored"):
            async with connect(profile=bus.profile("app")):
                pass
        await bus.restore_backup()
        await bus.ops.send("after")
        assert await reader.wait_for(2) == ["before", "after"]
