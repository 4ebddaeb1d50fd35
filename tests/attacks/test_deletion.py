"""A deleted message is hidden and erased, is never mistaken for loss, and nobody can delete what is not theirs."""

import asyncio
import io
import json
import shutil
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, aclosing, asynccontextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

import pytest
import pytest_asyncio

from tests.support.bus import RunningBus, run_bus
from tests.support.clients import TIMEOUT
from tests.support.frame_injection import withhold_frame
from tests.support.node_options import node_options
from tests.support.restore import restore_backdated
from tests.support.stored_frames import files_containing, read_frame
from unibus import Client, Message, RejectedFrame, Room
from unibus.client._deletion import build_deletion
from unibus.client.messages import StartPosition
from unibus.errors import ForbiddenError
from unibus.model.bodies import RoomDelete
from unibus.model.room.deletions import Deletions
from unibus.server.daemon.node import Node, open_node
from unibus.server.data_dir import MESSAGES_DIR
from unibus.server.services.erasure import ERASURES_FILE

pytestmark = pytest.mark.asyncio(loop_scope="module")


@dataclass
class Scenario:
    """One room, as its owner ada and the members bob and eve see it."""

    node: Node
    ada_client: Client
    ada: Room
    bob: Room
    eve: Room


@asynccontextmanager
async def open_scenario(bus: RunningBus, room_name: str) -> AsyncIterator[Scenario]:
    async with AsyncExitStack() as stack:
        ada, bob, eve = [await stack.enter_async_context(bus.connect_as(name)) for name in ("ada", "bob", "eve")]
        room = await ada.create_room(room_name)
        await room.add("bob")
        await room.add("eve")
        yield Scenario(bus.node, ada, room, await bob.room(room_name), await eve.room(room_name))


@pytest_asyncio.fixture(loop_scope="module")
async def scenario(shared_bus: RunningBus, room_name: str) -> AsyncIterator[Scenario]:
    async with open_scenario(shared_bus, room_name) as scenario:
        yield scenario


def fail(rejection: RejectedFrame) -> None:
    pytest.fail(f"false alarm: {rejection}")


async def read(room: Room, since: StartPosition = "start") -> list[str]:
    return [message.text async for message in room.messages(since, follow=False, on_rejected=fail)]


async def send(room: Room, *texts: str) -> list[Message]:
    """Send the texts in one frame and read them back."""
    receipts = await asyncio.gather(*[room.send_nowait(text) for text in texts])
    messages = await room.frame_messages(receipts[0])
    assert [message.text for message in messages] == list(texts)
    return messages


async def forge(room: Room, message: Message, **changes: object) -> None:
    """Append a deletion of the message's frame with some fields changed."""
    body = build_deletion(Deletions(), message, whole_frame=True)
    assert body is not None
    await room._log.append(lambda: body.model_copy(update=changes))  # noqa: SLF001 - the public API cannot lie


async def test_deleted_frames_are_erased_without_false_alarms(scenario: Scenario, shared_bus: RunningBus) -> None:
    data_dir = shared_bus.data_dir
    first, kept, middle, also_kept, last = [(await send(scenario.bob, text))[0] for text in "abcde"]
    for message in (first, middle, last):
        frame = await read_frame(scenario.node, message.position.sequence)
        assert frame is not None
        assert files_containing(data_dir, frame)
        assert await message.delete() == 0
        assert files_containing(data_dir, frame) == []
    assert await last.delete() == 0
    assert await read(scenario.eve) == ["b", "d"]
    assert await scenario.eve.history(2, on_rejected=fail) == [kept, also_kept]
    assert await scenario.eve.history(5, middle.position, on_rejected=fail) == [kept]
    assert await read(scenario.bob, middle) == ["d"]
    assert await read(scenario.bob, last) == []
    await scenario.bob.send("f")
    assert await read(scenario.bob, last) == ["f"]
    assert scenario.node.broker.status().data_loss is None


async def test_shared_frame_is_erased_with_its_last_message(scenario: Scenario) -> None:
    first, second, third = await send(scenario.bob, "a", "b", "c")
    async with aclosing(scenario.bob.messages("start")) as slow_reader:
        assert await anext(slow_reader) == first
        assert await second.delete() == 2
        assert await anext(slow_reader) == third
    assert (first.deleted, second.deleted) == (False, True)
    assert await read(scenario.eve) == ["a", "c"]
    assert await first.delete() == 1
    assert await read_frame(scenario.node, first.position.sequence) is not None
    assert await third.delete() == 0
    assert await read_frame(scenario.node, first.position.sequence) is None


async def test_reader_that_missed_the_announcement_hides_the_message(
    scenario: Scenario, monkeypatch: pytest.MonkeyPatch
) -> None:
    _, secret = await send(scenario.bob, "a", "secret")
    assert await read(scenario.eve) == ["a", "secret"]
    monkeypatch.setattr(scenario.node.broker, "announce", lambda *_: asyncio.sleep(0))
    await secret.delete()
    assert await read(scenario.eve) == ["a"]


async def test_only_sender_and_owner_can_delete(scenario: Scenario) -> None:
    first, second = await send(scenario.bob, "a", "b")
    with pytest.raises(ForbiddenError, match="only its sender or a room owner"):
        await scenario.eve.delete_message(first)
    with pytest.raises(ForbiddenError, match="only its sender or a room owner"):
        await forge(scenario.eve, first)
    await scenario.ada.set_role("bob", "reader")
    await scenario.ada.archive()
    assert await first.delete() == 1
    assert await scenario.ada.delete_message(second) == 0


async def test_false_records_hide_and_erase_nothing_else(scenario: Scenario) -> None:
    (victim,), (own,) = await send(scenario.bob, "victim"), await send(scenario.eve, "own")
    other_room = await scenario.ada_client.create_room("other")
    await forge(scenario.eve, victim, sender=own.sender_id)
    await forge(scenario.eve, own, number=victim.position.sequence)
    await forge(scenario.ada, victim, frame="0" * 40)
    await forge(other_room, victim)
    assert await read(scenario.ada) == ["victim"]


async def test_false_record_does_not_explain_a_withheld_frame(data_dir: Path) -> None:
    # Not on the shared bus, which would report the missing frame as data loss to later tests.
    async with run_bus(data_dir, users=["ada", "bob", "eve"]) as bus, open_scenario(bus, "ops") as scenario:
        withheld, deleted, _ = [(await send(scenario.bob, text))[0] for text in "abc"]
        (own,) = await send(scenario.eve, "own")
        await deleted.delete()
        await forge(scenario.eve, withheld, sender=own.sender_id)
        await withhold_frame(scenario.node, withheld.position.sequence)
        rejections: list[RejectedFrame] = []
        await scenario.ada.history(on_rejected=rejections.append)
    assert [rejection.error.message[:17] for rejection in rejections] == ["1 of bob's frames"]


async def test_only_the_senders_attachments_are_deleted(scenario: Scenario) -> None:
    room = scenario.bob
    blobs = [await owner.put_blob(io.BytesIO(b"x"), "file") for owner in (room, room, scenario.eve)]
    receipt, *_ = await asyncio.gather(*[room.send_nowait("see", attachment=blob) for blob in blobs])
    first, _, _ = await scenario.ada.frame_messages(receipt)
    assert await first.delete(whole_frame=True) == 0
    assert await room.blobs() == [blobs[2]]


async def test_deletion_is_an_event(scenario: Scenario) -> None:
    message, _ = await send(scenario.bob, "a", "b")
    await scenario.ada_client.rooms()
    async with asyncio.timeout(TIMEOUT), aclosing(scenario.ada_client.events()) as events:
        event, _ = await asyncio.gather(anext(events), message.delete())
    assert (event.kind, event.handle, event.actor, event.message_id) == ("deleted", "bob", "bob", message.id)


async def test_erased_frames_do_not_count_towards_the_size_limit(scenario: Scenario) -> None:
    room, broker = scenario.ada, scenario.node.broker
    *_, erased = [(await send(room, f"{number}{'.' * 20_000}"))[0] for number in range(3)]
    await room.set_retention(max_age=None, max_bytes=2**16)
    await erased.delete()
    for number, expected in ((3, "013"), (4, "134")):
        await room.send(f"{number}{'.' * 20_000}")
        await broker.apply_retention(room.id, None, 2**16)
        assert "".join(text[0] for text in await read(room)) == expected


@pytest.mark.parametrize("restored", [False, True])
async def test_interrupted_erasure_is_finished_at_start(
    data_dir: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, restored: bool
) -> None:
    async def crash(_room: str, _deletion: RoomDelete) -> bool:
        return False

    def is_noted() -> bool:
        with suppress(FileNotFoundError):
            return len(json.loads((data_dir / ERASURES_FILE).read_bytes())["done"]) == 2
        return False

    async with run_bus(data_dir) as endpoint:
        await endpoint.bootstrap()
        async with endpoint.connect_as("ada") as ada:
            room = await ada.create_room("ops")
            (pending,), (erased,) = await send(room, "a"), await send(room, "b")
            await erased.delete()
            monkeypatch.setattr(endpoint.node.broker, "erase_frame", crash)
            await pending.delete()
            assert await read(room) == []
            await ada.admin.backup(tmp_path / "backup")
        frame = await read_frame(endpoint.node, pending.position.sequence)
        assert frame is not None
    if restored:
        await restore_backdated(tmp_path / "backup", data_dir := tmp_path / "restored")
    assert files_containing(data_dir, frame)
    old_messages = shutil.copytree(data_dir / MESSAGES_DIR, tmp_path / "old")
    for is_copied_back in (False,) if restored else (False, True):
        if is_copied_back:  # the node has noted the erasure, but the frame is there again
            shutil.rmtree(data_dir / MESSAGES_DIR)
            old_messages.rename(data_dir / MESSAGES_DIR)
        async with open_node(node_options(data_dir)) as server, asyncio.timeout(TIMEOUT):
            while await read_frame(server, pending.position.sequence) or not is_noted():  # noqa: ASYNC110 - no event
                await asyncio.sleep(0.05)
        assert files_containing(data_dir, frame) == []
    async with open_node(node_options(data_dir)) as server:
        assert server.broker.status().data_loss is None
