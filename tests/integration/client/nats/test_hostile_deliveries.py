"""Reading from a hostile data plane, whose claims are checked against the room's log."""

import asyncio
from collections.abc import AsyncIterator, Mapping
from contextlib import aclosing, nullcontext
from itertools import count
from pathlib import Path

import pytest
from aiohttp import web

from tests.integration.client.fake_control_plane import FakeControlPlane, urls
from tests.integration.client.fake_data_plane import DeliveryRequest, FakeDataPlane, build_frame, serve_data_plane
from tests.support.builders import SIGNED_AT, identity, user
from tests.support.internals import context_of, new_sealer, session_of, state_of
from tests.support.world import World
from unibus import Bot, Client, Message, Profile, RejectedFrame, connect
from unibus._errors import (
    EpochHiddenError,
    FrameInvalidError,
    FrameReplayedError,
    LogForkedError,
    LogInvalidError,
    LogRolledBackError,
    RoomMissingError,
)
from unibus._util.tasks import cancel_tasks
from unibus.client._config.identity_file import save_identity
from unibus.client._reading.delivery import IDLE_TIMEOUT
from unibus.client._reading.reader import RoomReader
from unibus.client._reading.validator import IDLE_GRACE_PERIOD
from unibus.client.messages import START
from unibus.errors import BusRestoredError, FrameMissingError, NotFoundError, UnibusError, VerificationError
from unibus.model.bodies import RoomRetention

DENIED = {"error": {"code": "not-found", "message": "no such room, or you are not a member"}}


@pytest.fixture
async def broker(server: FakeControlPlane, world: World, room_id: str) -> AsyncIterator[FakeDataPlane]:
    """A data plane that delivers two messages from ada."""
    async with serve_data_plane() as broker:
        server.nats_port = broker.port
        broker.frames = [(number + 7, *build_frame(world, room_id, "ada", f"m{number}", number)) for number in range(2)]
        yield broker


@pytest.fixture
async def bob(server: FakeControlPlane, broker: FakeDataPlane) -> AsyncIterator[Client]:
    """Bob's client, using the fake data plane."""
    assert broker.port == server.nats_port
    async with asyncio.timeout(20), connect(server.url, identity("bob")) as client:
        yield client


async def read_texts(client: Client) -> list[str]:
    """Sync the room and read all of its messages."""
    room = await client.room("plans")
    return [message.text async for message in room.messages("start", follow=False)]


async def test_denied_delivery_is_checked_against_log(
    server: FakeControlPlane, broker: FakeDataPlane, bob: Client, room_id: str
) -> None:
    broker.build_reply = lambda _: DENIED
    with pytest.raises(RoomMissingError):
        await read_texts(bob)
    server.world.remove(room_id, "bob")
    with pytest.raises(NotFoundError):
        await read_texts(bob)


async def test_denial_by_lagging_node_is_retried(broker: FakeDataPlane, bob: Client) -> None:
    def deny_once(request: DeliveryRequest) -> Mapping[str, object]:
        return DENIED if len(broker.requests) < 2 else {"after": request["after"]}

    broker.build_reply = deny_once
    assert await read_texts(bob) == ["m0", "m1"]


async def test_removal_during_key_fetch_stops_reader(
    server: FakeControlPlane, broker: FakeDataPlane, bob: Client, room_id: str
) -> None:
    """Skipping the frame would hide the removal, and look like a gap if the member is added again."""
    world = server.world
    world.rotate(room_id)
    broker.frames.append((9, *build_frame(world, room_id, "ada", "under a key that bob has not asked for yet", 2)))

    async def remove_and_deny(_request: web.Request) -> web.Response:
        if user("bob") in world.rooms[room_id].roles:
            world.remove(room_id, "bob")
        return web.Response(status=404, body=b'{"type":"urn:unibus:problem:not-found"}')

    server.handlers[f"/v1/rooms/{room_id}/keys"] = remove_and_deny
    with pytest.raises(NotFoundError):
        await read_texts(bob)


@pytest.mark.parametrize(("age", "received"), [(60, ["m0", "m1"]), (3600, [])])
async def test_old_frames_are_not_live_without_state(
    broker: FakeDataPlane, bob: Client, age: int, received: list[str]
) -> None:
    assert broker.frames
    room, rejections = await bob.room("plans"), list[RejectedFrame]()
    reader = RoomReader(context_of(bob), room.id, rejections.append, None, follow=False, clock=lambda: SIGNED_AT + age)
    async with aclosing(reader.batches()) as frames:
        assert [message.text async for _, messages in frames for message in messages] == received
    assert [type(rejection.error) for rejection in rejections] == [FrameReplayedError] * (2 - len(received))


@pytest.mark.parametrize("delay", [0, 3600])
async def test_removed_member_cannot_send_live_frames(
    server: FakeControlPlane, broker: FakeDataPlane, bob: Client, room_id: str, delay: int
) -> None:
    world = server.world
    broker.frames = [(9, *build_frame(world, room_id, "mallory", "open the door", delay=delay))]
    world.remove(room_id, "mallory")
    room, rejections = await bob.room("plans"), list[RejectedFrame]()
    reader = RoomReader(context_of(bob), room.id, rejections.append, None, follow=False, clock=lambda: SIGNED_AT + 3600)
    async with aclosing(reader.batches()) as frames:
        assert [message.text async for _, messages in frames for message in messages] == []
    assert [type(rejection.error) for rejection in rejections] == [FrameInvalidError if delay else FrameReplayedError]


@pytest.mark.parametrize("departure", ["removed", "revoked"])
async def test_removal_is_enforced_in_idle_room(
    server: FakeControlPlane, broker: FakeDataPlane, bob: Client, room_id: str, departure: str
) -> None:
    """A removed member who colludes with the server can create frames with old heads at any time."""
    world = server.world
    before = build_frame(world, room_id, "mallory", "on its way when she went")
    after = build_frame(world, room_id, "mallory", "open the door", 1)
    if departure == "removed":
        world.remove(room_id, "mallory")
    else:
        world.revoke("mallory")
        world.rotate(room_id)
    farewell = build_frame(world, room_id, "ada", "bye", 2)
    idle_heartbeats = round(IDLE_GRACE_PERIOD / IDLE_TIMEOUT) + 4
    broker.late_batches = [[(9, *before)], *([] for _ in range(idle_heartbeats)), [(10, *after), (11, *farewell)]]
    room = await bob.room("plans")
    received, rejections = list[str](), list[RejectedFrame]()
    # Every wait takes the maximum time. The clock jumps back twice, once during a wait.
    clock = (tick * IDLE_TIMEOUT - 1e6 * ((tick > 20) + (tick > 23)) for tick in count()).__next__
    reader = RoomReader(context_of(bob), room.id, rejections.append, START, follow=True, clock=clock)
    async with asyncio.timeout(10), aclosing(reader.batches()) as frames:
        async for _, messages in frames:
            received += [message.text for message in messages]
            if "bye" in received:
                break
    assert received == ["m0", "m1", "on its way when she went", "bye"]
    assert [(rejection.sequence, type(rejection.error)) for rejection in rejections] == [(10, FrameInvalidError)]


@pytest.mark.parametrize(("new_epoch", "error"), [(True, EpochHiddenError), (False, LogForkedError)])
async def test_fork_blocks_sending(
    server: FakeControlPlane,
    broker: FakeDataPlane,
    bob: Client,
    room_id: str,
    error: type[UnibusError],
    *,
    new_epoch: bool,
) -> None:
    """A removed owner can fork the log for members from whom the server hides the removal."""
    real_world = server.world.fork("the truth")

    def change(world: World) -> None:
        if new_epoch:
            world.rotate(room_id)
        else:
            body = RoomRetention(seconds=2**31 + int.from_bytes(world.random(3)))
            world.append(world.signer("ada").sign_room_record(world.rooms[room_id], world.directory, body))

    for world in (real_world, server.world):
        change(world)
    broker.frames = [(9, *build_frame(real_world, room_id, "ada", "to those who are shown the truth"))]
    room, rejections = await bob.room(room_id), list[RejectedFrame]()
    assert [message async for message in room.messages("start", follow=False, on_rejected=rejections.append)] == []
    assert [type(rejection.error) for rejection in rejections] == [error]
    with pytest.raises(error):
        await new_sealer(bob, room).prepare()
    # A later frame from the same owner that matches our log resolves the conflict.
    change(server.world)
    broker.frames.append((10, *build_frame(server.world, room_id, "ada", "all is well", 1)))
    assert [message.text async for message in room.messages("start", follow=False)] == ["all is well"]
    await new_sealer(bob, room).prepare()


@pytest.mark.parametrize(("by", "blocks_sending"), [("ada", True), ("mallory", False)])
async def test_hidden_epoch_blocks_sending_only_from_owner(
    server: FakeControlPlane, broker: FakeDataPlane, bob: Client, room_id: str, by: str, *, blocks_sending: bool
) -> None:
    """A removed member could read anything sent with the old key."""
    real_world = server.world.fork()
    real_world.rotate(room_id)
    broker.frames = [(9, *build_frame(real_world, room_id, by, "under the new key"))]
    room, rejections = await bob.room("plans"), list[RejectedFrame]()
    assert [message async for message in room.messages("start", follow=False, on_rejected=rejections.append)] == []
    assert [type(rejection.error) for rejection in rejections] == [EpochHiddenError]
    with pytest.raises(EpochHiddenError, match="ada uses a room key") if blocks_sending else nullcontext():
        await new_sealer(bob, room).prepare()
    server.world = real_world
    await new_sealer(bob, room).prepare()
    assert state_of(room).epoch.number == real_world.rooms[room_id].epoch.number or not blocks_sending


@pytest.mark.parametrize("new_epoch", [True, False])
async def test_fork_evidence_is_shared_between_processes(
    server: FakeControlPlane, broker: FakeDataPlane, state: Path, room_id: str, *, new_epoch: bool
) -> None:
    """Each CLI command is a process of its own, and some of them only send."""
    real_world, error = server.world.fork(), EpochHiddenError if new_epoch else LogRolledBackError
    if new_epoch:
        real_world.rotate(room_id)
    else:
        real_world.add_users("dan")
    broker.frames = [(9, *build_frame(real_world, room_id, "ada", "to those who are shown the truth"))]
    async with connect(server.url, identity("bob"), state=state) as long_lived:
        long_lived_room = await long_lived.room(room_id)
        async with connect(server.url, identity("bob"), state=state) as reader:
            room, rejections = await reader.room(room_id), list[RejectedFrame]()
            assert [
                message async for message in room.messages("start", follow=False, on_rejected=rejections.append)
            ] == []
            assert [type(rejection.error) for rejection in rejections] == [error]
        await long_lived.users()
        for _ in range(2):
            with pytest.raises(error, match=r"ada .* until the logs agree"):
                await new_sealer(long_lived, long_lived_room).prepare()
        async with connect(server.url, identity("bob"), state=state) as sender:
            with pytest.raises(error, match="ada"):
                await new_sealer(sender, await sender.room(room_id)).prepare()
            # A later matching frame from the owner unblocks all processes.
            server.world.rotate(room_id)
            server.world.add_users("eve")
            server.world.rotate(room_id)
            broker.frames.append((10, *build_frame(server.world, room_id, "ada", "all is well", 1)))
            room = await sender.room(room_id)
            assert [message.text async for message in room.messages("start", follow=False)] == ["all is well"]
            await new_sealer(sender, room).prepare()
        await session_of(long_lived_room).log.catch_up()
        await new_sealer(long_lived, long_lived_room).prepare()
    async with connect(server.url, identity("bob"), state=state) as sender:
        await new_sealer(sender, await sender.room(room_id)).prepare()


async def test_invalid_log_found_by_reader_blocks_sending(
    server: FakeControlPlane, broker: FakeDataPlane, bob: Client, room_id: str
) -> None:
    """The reader gets the error, and senders must not continue with the old key either."""
    real_world = server.world.fork()
    real_world.rotate(room_id)
    broker.frames = [(9, *build_frame(real_world, room_id, "ada", "under the new key"))]
    room = await bob.room(room_id)
    server.world.logs[f"room/{room_id}"].append(b"no record")
    with pytest.raises(LogInvalidError):
        await anext(room.messages("start"))
    with pytest.raises(LogInvalidError):
        await new_sealer(bob, room).prepare()
    server.world = real_world
    await new_sealer(bob, room).prepare()
    assert state_of(room).epoch.number == real_world.rooms[room_id].epoch.number


async def test_forged_frames_do_not_block_sending(
    server: FakeControlPlane, broker: FakeDataPlane, bob: Client, room_id: str
) -> None:
    real_world = server.world.fork()
    real_world.rotate(room_id)
    ada, hidden = build_frame(real_world, room_id, "ada", "under a key that the server hides")
    broker.frames = [
        (9, user("mallory"), build_frame(server.world, room_id, "ada", "an old one")[1]),
        (10, ada, hidden[:-1] + bytes([hidden[-1] ^ 1])),
        (11, *build_frame(real_world, room_id, "cyd", "from outside")),
    ]
    room, rejections = await bob.room(room_id), list[RejectedFrame]()
    assert [message async for message in room.messages("start", follow=False, on_rejected=rejections.append)] == []
    assert [type(rejection.error) for rejection in rejections] == [FrameInvalidError] * 3
    for rejection, reason in zip(
        rejections, ("not published by its signer", "signature", "no write access"), strict=True
    ):
        assert reason in rejection.error.message
    await new_sealer(bob, room).prepare()


async def test_history_read_waits_for_lagging_node(
    servers: list[FakeControlPlane], broker: FakeDataPlane, world: World
) -> None:
    for server in servers:
        server.nats_port = broker.port
    broker.late_batches = [[broker.frames.pop()]]
    last_sequence = broker.late_batches[0][0][0]
    broker.build_reply = lambda request: {"after": request["after"], "last": last_sequence}
    async with asyncio.timeout(20), connect(urls(*servers), identity("bob"), bus=world.bus) as client:
        assert await read_texts(client) == ["m0", "m1"]


async def test_read_ends_at_last_frame_without_waiting(broker: FakeDataPlane, bob: Client) -> None:
    """The frames arrive before any heartbeat, so a reader that waited for one would return them."""
    broker.build_reply = lambda _: {"after": 0, "last": 0}
    assert await read_texts(bob) == []


async def test_history_reports_gap_between_pages_and_replay(
    broker: FakeDataPlane, bob: Client, world: World, room_id: str
) -> None:
    broker.frames += [(9, *broker.frames[1][1:]), (11, *build_frame(world, room_id, "ada", "m3", 3))]
    broker.build_reply = lambda _: {"after": 6, "last": 11}
    room, rejections = await bob.room("plans"), list[RejectedFrame]()
    assert [message.text for message in await room.history(2, "11.0", on_rejected=rejections.append)] == ["m0", "m1"]
    assert [type(rejection.error) for rejection in rejections] == [FrameReplayedError, FrameMissingError]


async def test_faked_rollback_does_not_repeat_messages(
    server: FakeControlPlane, broker: FakeDataPlane, state: Path, world: World, room_id: str
) -> None:
    """A bot would run its old commands again. The server also gets a second try after the cursor has moved back."""

    async def read() -> tuple[list[str], list[type[UnibusError]]]:
        rejections: list[RejectedFrame] = []
        async with connect(server.url, identity("bob"), state=state) as bob:
            room = await bob.room(room_id)
            messages = room.messages("start", follow=False, durable="bot", on_rejected=rejections.append)
            return [message.text async for message in messages], [type(item.error) for item in rejections]

    assert await read() == (["m0", "m1"], [])
    old_frames, broker.frames = broker.frames, [(3, *build_frame(world, room_id, "mallory", "new", delay=1))]
    broker.build_reply = lambda _: {"after": 2, "stored_at": 1}
    assert await read() == (["new"], [BusRestoredError])
    broker.frames, broker.build_reply = old_frames, lambda request: {"after": request["after"]}
    assert await read() == ([], [FrameReplayedError] * 2)


async def test_lost_epoch_is_reported_as_a_rollback(server: FakeControlPlane, bob: Client, room_id: str) -> None:
    """The sender has not fetched the key yet, and has not noticed the restore."""
    backup = server.world.fork()
    server.world.rotate(room_id)
    room = await bob.room(room_id)
    server.world = backup
    with pytest.raises(LogRolledBackError, match="unibus rollback accept"):
        await new_sealer(bob, room).prepare()


async def test_bot_exits_if_a_room_is_not_delivered(
    server: FakeControlPlane, broker: FakeDataPlane, tmp_path: Path
) -> None:
    broker.build_reply = lambda _: {"after": "never"}
    save_identity(identity("bob"), tmp_path / "bob.nk")
    bot = Bot()

    @bot.on_message
    async def ignore(_: Message) -> None:
        pass

    with pytest.raises(VerificationError, match="invalid reply"):
        await asyncio.wait_for(bot.serve(Profile("bob", server.url, tmp_path / "bob.nk")), 20)


async def test_bot_serves_other_rooms_and_retries_a_failing_one(
    server: FakeControlPlane, broker: FakeDataPlane, room_id: str, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    other = server.world.create_room("other", by="bob")
    broker.frames = []
    broker.build_reply = lambda request: {"after": "never" if request["room"] == room_id else 0}
    save_identity(identity("bob"), tmp_path / "bob.nk")
    bot = Bot()

    @bot.on_message
    async def ignore(_: Message) -> None:
        pass

    task = asyncio.create_task(bot.serve(Profile("bob", server.url, tmp_path / "bob.nk")))
    async with asyncio.timeout(20):
        while caplog.text.count("cannot serve plans") < 3:
            await asyncio.wait([task], timeout=0.05)
            assert not task.done(), task.exception()
    await cancel_tasks(task)
    assert other in [request["room"] for request in broker.requests]


async def test_history_fails_if_server_does_not_rewind(broker: FakeDataPlane, bob: Client) -> None:
    broker.build_reply = lambda _: {"after": 7, "last": 8}
    with pytest.raises(VerificationError, match="did not rewind"):
        await (await bob.room("plans")).history()


@pytest.mark.parametrize("is_state_saved", [True, False])
async def test_restarted_durable_reader_detects_a_replay_and_a_gap(
    server: FakeControlPlane, broker: FakeDataPlane, world: World, room_id: str, tmp_path: Path, is_state_saved: bool
) -> None:
    """The reader asks for its last frame again only if a crash has lost the replay state that covers that frame."""
    state = tmp_path / "state.json"

    async def read() -> tuple[list[str], list[type[UnibusError]]]:
        rejections: list[RejectedFrame] = []
        async with connect(server.url, identity("bob"), state=state) as bob:
            room = await bob.room(room_id)
            messages = room.messages("start", follow=False, durable="bot", on_rejected=rejections.append)
            return [message.text async for message in messages], [type(item.error) for item in rejections]

    assert await read() == (["m0", "m1"], [])
    if not is_state_saved:
        state.unlink()
    _, subject, frame = broker.frames[-1]
    broker.frames += [(9, subject, frame), (10, *build_frame(world, room_id, "ada", "m3", 3))]
    assert await read() == (["m3"], [FrameReplayedError, FrameMissingError])
    assert broker.requests[-1]["after"] == (8 if is_state_saved else 7)
