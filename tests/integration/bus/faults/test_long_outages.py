"""After an outage that outlasts the node's deduplication, each line is stored once, or is reported by its number."""

import asyncio
import json
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass
from types import SimpleNamespace

import pytest

from tests.integration.bus.faults.frame_proxy import FrameAction, FrameProxy, intercept_frames
from tests.support.builders import identity
from tests.support.bus import RunningBus
from tests.support.clients import TIMEOUT, tail
from tests.support.polling import eventually
from unibus import Receipt, Room, connect
from unibus.cli.rooms.send import send_all
from unibus.cli.rooms.send_tally import format_ranges
from unibus.client._reading import lookup
from unibus.client._sending import outbox, sealer
from unibus.errors import QuotaExceededError, TooLargeError, UnavailableError

pytestmark = pytest.mark.asyncio(loop_scope="module")
LINES = [f"{number} {'.' * 7000}" for number in range(1, 31)]  # the first frame holds lines 1 to 8
OUTAGE_SECONDS = 420


@dataclass
class Sender:
    """ada's room behind a proxy that intercepts frames, and the same room in another process."""

    room: Room
    other_process: Room
    proxy: FrameProxy

    async def send_lines(self, on_stored: Callable[[list[Receipt]], None] | None = None) -> int:
        async def lines() -> AsyncIterator[bytes]:
            for line in LINES:
                yield line.encode()

        count, _ = await send_all(self.room, lines(), self.room.send_nowait, lambda: asyncio.sleep(0, ""), on_stored)
        return count

    async def read_all(self) -> list[str]:
        """Return the room's messages, which must have no gap and no second copy of a frame."""
        await self.other_process.send("end")
        async with tail(self.other_process) as reader:
            await eventually(lambda: "end" in reader.texts)
            assert reader.rejected == []
            return reader.texts[:-1]


@pytest.fixture
def end_outage(monkeypatch: pytest.MonkeyPatch) -> Callable[[], None]:
    """Return a function that makes the frame in flight seven minutes old. No frame is retried before the call."""
    behind = OUTAGE_SECONDS
    retry_unless_delayed = outbox.Outbox._retry_unless_delayed  # noqa: SLF001
    ended = asyncio.Event()

    async def retry_after_outage(*arguments: object) -> None:
        await ended.wait()
        await retry_unless_delayed(*arguments)  # type: ignore[arg-type]

    def end() -> None:
        nonlocal behind
        behind = 0
        ended.set()

    monkeypatch.setattr(sealer, "time", SimpleNamespace(time=lambda: time.time() - behind))
    monkeypatch.setattr(outbox, "ACK_TIMEOUT", 0.2)
    monkeypatch.setattr(outbox.Outbox, "_retry_unless_delayed", retry_after_outage)
    return end


@asynccontextmanager
async def open_sender(bus: RunningBus, name: str, *actions: FrameAction) -> AsyncIterator[Sender]:
    remaining = list(actions)
    async with (
        asyncio.timeout(TIMEOUT),
        intercept_frames(*bus.ports, lambda _: remaining.pop(0) if remaining else "pass") as (url, proxy),
        connect(url, identity("ada"), send_timeout=3600) as ada,
        bus.connect_as("ada") as other_process,
    ):
        room = await ada.create_room(name)
        yield Sender(room, await other_process.room(name), proxy)


@pytest.mark.parametrize("is_shared", [False, True], ids=["only sender", "another process has sent"])
@pytest.mark.parametrize("action", ["drop", "drop-ack"])
async def test_every_line_is_stored_once(
    shared_bus: RunningBus,
    room_name: str,
    end_outage: Callable[[], None],
    monkeypatch: pytest.MonkeyPatch,
    action: FrameAction,
    *,
    is_shared: bool,
) -> None:
    async with open_sender(shared_bus, room_name, action) as sender:
        if not is_shared:
            monkeypatch.delattr(lookup, "RoomReader")  # one lookup must be enough
        sending = asyncio.create_task(sender.send_lines())
        await eventually(lambda: sender.proxy.frames == 1)
        if action == "drop-ack":
            async with tail(sender.other_process) as reader:
                await reader.wait_for(1)
        if is_shared:
            await sender.other_process.send("other")
        end_outage()
        assert await sending == len(LINES)
        assert [text for text in await sender.read_all() if text != "other"] == LINES
        # The node would have forgotten a stored frame, so that frame must not be published again.
        was_retried = sender.proxy.replies.count(sender.proxy.replies[0]) > 1
        assert was_retried == (action == "drop")


async def test_frame_that_arrives_after_the_lookup_is_stored_once(
    shared_bus: RunningBus, room_name: str, end_outage: Callable[[], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    """A frame can wait in a proxy for longer than the client does, and a dishonest node can deny having it."""
    monkeypatch.setattr(lookup, "find_frame", lambda *_: asyncio.sleep(0, "absent"))
    async with open_sender(shared_bus, room_name, "drop-ack") as sender:
        sending = asyncio.create_task(sender.send_lines())
        await eventually(lambda: sender.proxy.frames == 1)
        end_outage()
        assert await sending == len(LINES)
        assert await sender.read_all() == LINES


async def test_lines_that_may_have_expired_are_reported(
    shared_bus: RunningBus, room_name: str, end_outage: Callable[[], None], capsys: pytest.CaptureFixture[str]
) -> None:
    async with open_sender(shared_bus, room_name, "drop") as sender:
        await sender.room.set_retention(max_age=OUTAGE_SECONDS - 60, max_bytes=None)
        sending = asyncio.create_task(sender.send_lines())
        await eventually(lambda: sender.proxy.frames == 1)
        end_outage()
        with pytest.raises(UnavailableError, match="may be stored"):
            await sending
        assert await sender.read_all() == LINES[8:]
    assert capsys.readouterr().err.splitlines()[-3:] == [
        "continuing after lines that may not be stored: 1-8",
        "messages stored before the error: 22",
        "lines that may not be stored: 1-8",
    ]


def rejection(code: int) -> bytes:
    return json.dumps({"error": {"code": code, "description": "no"}}).encode()


async def test_count_includes_the_frame_in_flight_at_a_failure(
    shared_bus: RunningBus, room_name: str, capsys: pytest.CaptureFixture[str]
) -> None:
    async with open_sender(shared_bus, room_name, rejection(413)) as sender:
        with pytest.raises(TooLargeError):
            await sender.send_lines()
        stored = await sender.read_all()
    assert stored == LINES[8 : 8 + len(stored)] != []
    assert capsys.readouterr().err.splitlines()[-2:] == [
        f"messages stored before the error: {len(stored)}",
        "lines that were skipped: 1-8",
    ]


async def test_rejected_lines_are_not_in_doubt(
    shared_bus: RunningBus, room_name: str, capsys: pytest.CaptureFixture[str]
) -> None:
    async with open_sender(shared_bus, room_name, "pass", rejection(507)) as sender:
        with pytest.raises(QuotaExceededError):
            await sender.send_lines()
        assert await sender.read_all() == LINES[:8]
    assert capsys.readouterr().err.splitlines()[-1] == "messages stored before the error: 8"


async def test_confirmations_end_before_a_rejected_line(
    shared_bus: RunningBus, room_name: str, capsys: pytest.CaptureFixture[str]
) -> None:
    confirmed: list[Receipt] = []
    async with open_sender(shared_bus, room_name, rejection(413)) as sender:
        with pytest.raises(TooLargeError):
            await sender.send_lines(confirmed.extend)
        stored = await sender.read_all()
    assert confirmed == []
    assert capsys.readouterr().err.splitlines()[-2:] == [
        "stopped at line 1",
        f"unconfirmed lines that are stored: 9-{8 + len(stored)}",
    ]


async def test_lines_before_a_rejected_frame_are_confirmed(
    shared_bus: RunningBus, room_name: str, capsys: pytest.CaptureFixture[str]
) -> None:
    confirmed: list[Receipt] = []
    async with open_sender(shared_bus, room_name, "pass", rejection(507)) as sender:
        with pytest.raises(QuotaExceededError):
            await sender.send_lines(confirmed.extend)
    assert [receipt.offset for receipt in confirmed] == list(range(8))
    assert capsys.readouterr().err.splitlines()[-1] == "stopped at line 9"


async def test_confirmations_end_before_a_line_in_doubt(
    shared_bus: RunningBus, room_name: str, end_outage: Callable[[], None], capsys: pytest.CaptureFixture[str]
) -> None:
    confirmed: list[Receipt] = []
    async with open_sender(shared_bus, room_name, "drop") as sender:
        await sender.room.set_retention(max_age=OUTAGE_SECONDS - 60, max_bytes=None)
        sending = asyncio.create_task(sender.send_lines(confirmed.extend))
        await eventually(lambda: sender.proxy.frames == 1)
        end_outage()
        with pytest.raises(UnavailableError, match="may be stored"):
            await sending
    notes = capsys.readouterr().err.splitlines()
    assert confirmed == []
    assert "stopped at line 1" in notes
    assert notes[-1].startswith("lines that may not be stored: 1-")


async def test_ranges() -> None:
    assert format_ranges([1, 3, 4, 5, 9, 10]) == "1, 3-5, 9-10"
