"""A durable reader is told of the messages that it will never get. A reader that keeps up has no warning and no lag."""

import asyncio
import json
import time
from collections.abc import AsyncIterator
from contextlib import aclosing
from dataclasses import dataclass
from pathlib import Path
from types import SimpleNamespace

import pytest
import pytest_asyncio

from tests.support.bus import RunningBus
from tests.support.polling import eventually
from unibus import Room
from unibus.client import room as room_module
from unibus.client._reading import losses
from unibus.client._reading.lag import Lag
from unibus.client._sending import sealer
from unibus.client._state import cursors
from unibus.client.messages import RejectedFrame

pytestmark = pytest.mark.asyncio(loop_scope="module")

MAX_AGE = 3600
MAX_BYTES = 2**16  # three large messages fit


def large(number: int) -> str:
    return f"m{number} {'.' * 20_000}"


@dataclass
class Scenario:
    """ada's room, which bob reads in separate runs. `elapsed` moves the clock of bob's cursor ahead."""

    bus: RunningBus
    room: Room
    state: Path
    elapsed: float = 0.0

    async def run_reader(self, limit: int | None = None) -> tuple[list[str], list[str]]:
        """Return the first word of each message, and the reports."""
        rejected: list[RejectedFrame] = []
        async with self.bus.connect_as("bob", self.state) as bob:
            room = await bob.room(self.room.id)
            messages = room.messages("start", follow=False, durable="log", limit=limit, on_rejected=rejected.append)
            words = [message.text.split()[0] async for message in messages]
        return words, [rejection.error.message for rejection in rejected]

    async def send_separately(self, *numbers: int) -> None:
        """Send each message in a session of its own, as `unibus send` does."""
        for number in numbers:
            async with self.bus.connect_as("ada") as ada:
                await (await ada.room(self.room.id)).send(large(number))

    async def apply_size_limit(self) -> None:
        await self.room.set_retention(max_age=None, max_bytes=None)
        await self.room.set_retention(max_age=None, max_bytes=MAX_BYTES)

    async def fetch_lag(self) -> Lag:
        (cursor,), _ = cursors.list_cursors(self.state)
        return await room_module.fetch_lag(self.room, cursor)

    @property
    def cursor_path(self) -> Path:
        (path,) = self.state.parent.glob("*.cursors/*.json")
        return path


@pytest_asyncio.fixture(loop_scope="module")
async def scenario(
    shared_bus: RunningBus, room_name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[Scenario]:
    async with shared_bus.connect_as("ada") as ada:
        room = await ada.create_room(room_name, "since-join")
        await room.add("bob")
        scenario = Scenario(shared_bus, room, tmp_path / "state")
        for module in (losses, cursors, room_module):
            monkeypatch.setattr(module, "time", SimpleNamespace(time=lambda: time.time() + scenario.elapsed))
        yield scenario


async def test_frames_that_a_limit_removed_are_counted(scenario: Scenario) -> None:
    for text in ("first", "second"):
        await scenario.room.send(text)
    assert await scenario.run_reader() == (["first", "second"], [])
    for number in range(8):
        await scenario.room.send(large(number))
    await scenario.apply_size_limit()
    words, (report,) = await scenario.run_reader()
    assert words == ["m5", "m6", "m7"]
    assert report.startswith("5 of ada's frames were not delivered")
    assert await scenario.run_reader() == ([], [])


async def test_a_backlog_that_fills_the_size_limit_is_reported_once(scenario: Scenario) -> None:
    assert await scenario.run_reader() == ([], [])
    await scenario.send_separately(0, 1, 2, 3)
    await scenario.apply_size_limit()
    words, (report,) = await scenario.run_reader()
    assert words == ["m1", "m2", "m3"]
    assert "size limit of 64" in report
    assert "may have removed" in report
    assert await scenario.run_reader() == ([], [])


async def test_a_reader_within_the_size_limit_is_not_warned(scenario: Scenario) -> None:
    for number in range(5):
        await scenario.room.send(large(number))
    await scenario.apply_size_limit()
    assert await scenario.run_reader() == (["m2", "m3", "m4"], [])  # a new cursor has missed nothing
    for _ in range(2):
        async with scenario.bus.connect_as("ada") as ada:
            await (await ada.direct("bob")).send("a frame of another room")
        await scenario.send_separately(5, 6)
        await scenario.apply_size_limit()
        assert await scenario.run_reader() == (["m5", "m6"], [])


@pytest.mark.parametrize("later", [[], ["later"]])
async def test_an_absence_beyond_the_age_limit_is_reported_once(scenario: Scenario, later: list[str]) -> None:
    await scenario.room.send("first")
    assert await scenario.run_reader() == (["first"], [])
    await scenario.room.set_retention(max_age=MAX_AGE, max_bytes=None)
    for text in later:
        await scenario.room.send(text)
    scenario.elapsed += MAX_AGE + 1
    words, (report,) = await scenario.run_reader()
    assert words == later
    assert "age limit of 1 hour may have removed" in report
    assert await scenario.run_reader() == ([], [])


async def test_a_reader_that_falls_behind_the_age_limit_is_warned(scenario: Scenario) -> None:
    await scenario.room.set_retention(max_age=MAX_AGE, max_bytes=None)
    await scenario.send_separately(0, 1, 2, 3)
    counts = []
    for _ in range(4):
        _, reports = await scenario.run_reader(limit=1)
        counts.append(len(reports))
        scenario.elapsed += 0.6 * MAX_AGE
    assert counts == [0, 0, 1, 0]


async def test_a_report_of_loss_does_not_look_like_catching_up(scenario: Scenario) -> None:
    await scenario.room.set_retention(max_age=MAX_AGE, max_bytes=None)
    await scenario.run_reader()
    await scenario.send_separately(0, 1)
    scenario.elapsed += MAX_AGE + 1
    _, (_report,) = await scenario.run_reader(limit=1)
    assert (await scenario.fetch_lag()).is_behind
    await scenario.run_reader()
    assert await scenario.fetch_lag() == Lag(0, is_behind=False)


async def test_lag_is_the_age_of_the_first_unread_message(scenario: Scenario) -> None:
    await scenario.room.send("older")
    await scenario.run_reader()
    before_send = time.time()
    await asyncio.gather(*map(scenario.room.send_nowait, ("read", "unread")))
    after_send = time.time()
    await scenario.room.send("newer")
    await scenario.run_reader(limit=1)
    asked_at = time.time()
    lag = await scenario.fetch_lag()
    assert asked_at - after_send <= lag.seconds <= time.time() - before_send


async def test_hidden_and_deleted_messages_are_no_lag(scenario: Scenario) -> None:
    await scenario.run_reader()
    await scenario.room.queue("mail").enqueue("hidden", delay=60)
    (message,) = await scenario.room.frame_messages(await scenario.room.send("deleted"))
    await message.delete()
    assert await scenario.fetch_lag() == Lag(0, is_behind=False)


async def test_a_reader_that_is_stuck_on_a_message_is_behind(scenario: Scenario) -> None:
    await scenario.room.set_retention(max_age=MAX_AGE, max_bytes=None)
    await scenario.room.send("first")
    async with scenario.bus.connect_as("bob", scenario.state) as bob:
        room = await bob.room(scenario.room.id)
        async with aclosing(room.messages("start", durable="log")) as messages:
            await anext(messages)
            assert not (await scenario.fetch_lag()).is_behind
            scenario.elapsed += 0.6 * MAX_AGE
            assert (await scenario.fetch_lag()).is_behind


async def test_a_frame_that_was_stored_late_and_has_expired_is_reported(
    scenario: Scenario, monkeypatch: pytest.MonkeyPatch
) -> None:
    """After a long outage, a frame keeps its original timestamp, so readers skip it before the node removes it."""
    await scenario.room.set_retention(max_age=MAX_AGE, max_bytes=None)
    await scenario.room.send("first")
    assert await scenario.run_reader() == (["first"], [])
    monkeypatch.setattr(sealer, "time", SimpleNamespace(time=lambda: time.time() - 2 * MAX_AGE))
    await scenario.send_separately(0)
    words, (report,) = await scenario.run_reader()
    assert words == []
    assert "a frame from ada was skipped" in report
    assert await scenario.run_reader() == ([], [])


async def test_regular_runs_in_a_quiet_room_are_not_warned(scenario: Scenario) -> None:
    await scenario.room.set_retention(max_age=MAX_AGE, max_bytes=None)
    await scenario.room.send("first")
    assert await scenario.run_reader() == (["first"], [])
    for _ in range(3):
        scenario.elapsed += 0.8 * MAX_AGE
        assert await scenario.run_reader() == ([], [])


async def test_an_idle_follower_saves_that_it_has_kept_up(scenario: Scenario) -> None:
    await scenario.room.set_retention(max_age=MAX_AGE, max_bytes=None)
    await scenario.run_reader()
    async with scenario.bus.connect_as("bob", scenario.state) as bob:
        follower = asyncio.ensure_future(anext((await bob.room(scenario.room.id)).messages(durable="log")))
        scenario.elapsed += 0.8 * MAX_AGE
        moved_at = time.time() + scenario.elapsed
        await eventually(lambda: json.loads(scenario.cursor_path.read_text())["caught_up_at"] >= moved_at)
        assert await scenario.fetch_lag() == Lag(0, is_behind=False)
        follower.cancel()
        await asyncio.wait([follower])
    scenario.elapsed += 0.8 * MAX_AGE
    assert await scenario.run_reader() == ([], [])


async def test_the_cursor_of_an_older_release_is_not_warned(scenario: Scenario) -> None:
    await scenario.room.set_retention(max_age=MAX_AGE, max_bytes=None)
    await scenario.room.send("first")
    await scenario.run_reader()
    members = json.loads(scenario.cursor_path.read_text())
    del members["caught_up_at"]
    scenario.cursor_path.write_text(json.dumps(members))
    scenario.elapsed += 2 * MAX_AGE
    assert await scenario.run_reader() == ([], [])


async def test_messages_from_between_two_memberships_are_reported(scenario: Scenario) -> None:
    async def send_without_bob() -> None:
        await scenario.room.remove("bob")
        await scenario.send_separately(0, 1)
        await scenario.room.add("bob")
        await scenario.room.send("welcome")

    await send_without_bob()
    assert await scenario.run_reader() == (["welcome"], [])  # the reader's first message comes later
    await send_without_bob()
    words, (report,) = await scenario.run_reader()
    assert words == ["welcome"]
    assert "while you were not a member" in report


async def read_after(scenario: Scenario, since: object) -> tuple[list[str], list[str]]:
    """Return the first word of each message, and the codes of the reports."""
    rejected: list[RejectedFrame] = []
    async with scenario.bus.connect_as("bob") as bob:
        messages = (await bob.room(scenario.room.id)).messages(since, follow=False, on_rejected=rejected.append)
        words = [message.text.split()[0] async for message in messages]
    return words, [rejection.error.code for rejection in rejected]


async def test_a_reader_at_a_saved_position_is_told_of_removed_messages(scenario: Scenario) -> None:
    receipts = [await scenario.room.send(large(number)) for number in range(5)]
    await scenario.apply_size_limit()
    remaining = ["m2", "m3", "m4"]
    assert await read_after(scenario, str(receipts[0])) == (remaining, ["frames-expired"])
    assert await read_after(scenario, str(receipts[1])) == (remaining, [])
    assert await read_after(scenario, receipts[2]) == (remaining[1:], [])
    assert await read_after(scenario, "start") == (remaining, [])


async def test_a_reader_at_a_saved_position_is_told_once_of_skipped_messages(
    scenario: Scenario, monkeypatch: pytest.MonkeyPatch
) -> None:
    await scenario.room.set_retention(max_age=MAX_AGE, max_bytes=None)
    saved = await scenario.room.send("first")
    monkeypatch.setattr(sealer, "time", SimpleNamespace(time=lambda: time.time() - 2 * MAX_AGE))
    await scenario.send_separately(0, 1)
    assert await read_after(scenario, saved) == ([], ["frames-expired"])
