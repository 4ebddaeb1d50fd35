"""Reading from a hostile data plane, whose claims are checked against the room's log."""

import asyncio
from collections.abc import AsyncIterator, Mapping
from contextlib import aclosing, nullcontext
from itertools import count
from pathlib import Path

import pytest
from aiohttp import web

from tests.integration.client.hostile import Server, urls
from tests.integration.client.hostile_plane import Plane, Wanted, plane, said
from tests.integration.client.world import World
from tests.support.builders import AT, identity, user
from tests.support.internals import context_of, new_sealer, session_of
from unibus import START, Client, RejectedFrame, connect
from unibus.client._reading.delivery import SILENCE
from unibus.client._reading.reader import Reader
from unibus.client._reading.validator import QUIET
from unibus.errors import (
    EpochHiddenError,
    FrameInvalidError,
    FrameReplayedError,
    LogForkedError,
    LogInvalidError,
    LogRolledBackError,
    NotFoundError,
    RoomMissingError,
    UnibusError,
)
from unibus.model.bodies import RoomRename

CLOSED = {"error": {"code": "not-found", "message": "no such room, or you are not a member"}}


@pytest.fixture
async def data(server: Server, world: World, plans: str) -> AsyncIterator[Plane]:
    """A data plane that delivers two messages from ada."""
    async with plane() as data:
        server.nats_port = data.port
        data.frames = [(number + 7, *said(world, plans, "ada", f"m{number}", number)) for number in range(2)]
        yield data


@pytest.fixture
async def bob(server: Server, data: Plane) -> AsyncIterator[Client]:
    """Bob's client, using the fake data plane."""
    assert data.port == server.nats_port
    async with asyncio.timeout(20), connect(server.url, identity("bob")) as bus:
        yield bus


async def texts(bus: Client) -> list[str]:
    """Sync the room and read all of its messages."""
    room = await bus.room("plans")
    return [message.text async for message in room.messages("start", follow=False)]


async def test_who_is_told_that_a_room_is_closed_believes_its_log_alone(
    server: Server, data: Plane, bob: Client, plans: str
) -> None:
    data.opened = lambda _: CLOSED
    with pytest.raises(RoomMissingError):
        await texts(bob)
    server.world.remove(plans, "bob")
    with pytest.raises(NotFoundError):
        await texts(bob)


async def test_a_node_that_has_not_heard_yet_who_is_in_a_room_is_asked_again(data: Plane, bob: Client) -> None:
    def later(wanted: Wanted) -> Mapping[str, object]:
        return CLOSED if len(data.asked) < 2 else {"after": wanted["after"]}

    data.opened = later
    assert await texts(bob) == ["m0", "m1"]


async def test_what_comes_while_somebody_is_removed_is_not_passed_over(
    server: Server, data: Plane, bob: Client, plans: str
) -> None:
    """Skipping the frame would hide the removal, and look like a gap if the member is added again."""
    world = server.world
    world.rotate(plans)
    data.frames.append((9, *said(world, plans, "ada", "under a key that bob has not asked for yet", 2)))

    async def removed(_request: web.Request) -> web.Response:
        if user("bob") in world.rooms[plans].roles:
            world.remove(plans, "bob")
        return web.Response(status=404, body=b'{"type":"urn:unibus:problem:not-found"}')

    server.answers[f"/v1/rooms/{plans}/keys"] = removed
    with pytest.raises(NotFoundError):
        await texts(bob)


@pytest.mark.parametrize(("later", "heard"), [(60, ["m0", "m1"]), (3600, [])])
async def test_what_was_sent_long_ago_is_not_new_to_who_remembers_nothing(
    data: Plane, bob: Client, later: int, heard: list[str]
) -> None:
    assert data.frames
    room, refused = await bob.room("plans"), list[RejectedFrame]()
    reader = Reader(context_of(bob), room.id, refused.append, None, follow=False, clock=lambda: AT + later)
    async with aclosing(reader.messages()) as frames:
        assert [message.text async for messages in frames for message in messages] == heard
    assert [type(refusal.error) for refusal in refused] == [FrameReplayedError] * (2 - len(heard))


@pytest.mark.parametrize("after", [0, 3600])
async def test_who_has_gone_an_hour_ago_says_nothing_new_whatever_time_they_give(
    server: Server, data: Plane, bob: Client, plans: str, after: int
) -> None:
    world = server.world
    data.frames = [(9, *said(world, plans, "mallory", "open the door", later=after))]
    world.remove(plans, "mallory")
    room, refused = await bob.room("plans"), list[RejectedFrame]()
    reader = Reader(context_of(bob), room.id, refused.append, None, follow=False, clock=lambda: AT + 3600)
    async with aclosing(reader.messages()) as frames:
        assert [message.text async for messages in frames for message in messages] == []
    assert [type(refusal.error) for refusal in refused] == [FrameInvalidError if after else FrameReplayedError]


@pytest.mark.parametrize("how", ["removed", "revoked"])
async def test_who_was_long_known_to_have_gone_is_not_heard_again_where_nobody_else_speaks(
    server: Server, data: Plane, bob: Client, plans: str, how: str
) -> None:
    """A removed member who colludes with the server can create frames with old heads at any time."""
    world = server.world
    before = said(world, plans, "mallory", "on its way when she went")
    after = said(world, plans, "mallory", "open the door", 1)
    if how == "removed":
        world.remove(plans, "mallory")
    else:
        world.revoke("mallory")
        world.rotate(plans)
    farewell = said(world, plans, "ada", "bye", 2)
    quiet = round(QUIET / SILENCE) + 4
    data.late = [[(9, *before)], *([] for _ in range(quiet)), [(10, *after), (11, *farewell)]]
    room = await bob.room("plans")
    heard, refused = list[str](), list[RejectedFrame]()
    # Every wait takes the maximum time. The clock jumps back twice, once during a wait.
    clock = (at * SILENCE - 1e6 * ((at > 20) + (at > 23)) for at in count()).__next__
    reader = Reader(context_of(bob), room.id, refused.append, START, follow=True, clock=clock)
    async with asyncio.timeout(10), aclosing(reader.messages()) as frames:
        async for messages in frames:
            heard += [message.text for message in messages]
            if "bye" in heard:
                break
    assert heard == ["m0", "m1", "on its way when she went", "bye"]
    assert [(refusal.sequence, type(refusal.error)) for refusal in refused] == [(10, FrameInvalidError)]


@pytest.mark.parametrize(("begins", "error"), [(True, EpochHiddenError), (False, LogForkedError)])
async def test_nothing_goes_out_into_a_fork(
    server: Server, data: Plane, bob: Client, plans: str, error: type[UnibusError], *, begins: bool
) -> None:
    """A removed owner can fork the log for members from whom the server hides the removal."""
    truth = server.world.split("the truth")

    def change(world: World) -> None:
        if begins:
            world.rotate(plans)
        else:
            name = RoomRename(name=world.random(4).hex())
            world.take(world.signer("ada").in_room(world.rooms[plans], world.directory, name))

    for world in (truth, server.world):
        change(world)
    data.frames = [(9, *said(truth, plans, "ada", "to those who are shown the truth"))]
    room, refused = await bob.room(plans), list[RejectedFrame]()
    assert [message async for message in room.messages("start", follow=False, on_rejected=refused.append)] == []
    assert [type(refusal.error) for refusal in refused] == [error]
    with pytest.raises(error):
        await new_sealer(bob, room).ready(False)
    # A later frame from the same owner that matches our log resolves the conflict.
    change(server.world)
    data.frames.append((10, *said(server.world, plans, "ada", "all is well", 1)))
    assert [message.text async for message in room.messages("start", follow=False)] == ["all is well"]
    await new_sealer(bob, room).ready(False)


@pytest.mark.parametrize(("by", "stops"), [("ada", True), ("mallory", False)])
async def test_a_key_that_the_server_hides_is_named_and_an_owners_word_stops_what_would_go_under_the_old_one(
    server: Server, data: Plane, bob: Client, plans: str, by: str, *, stops: bool
) -> None:
    """A removed member could read anything sent with the old key."""
    truth = server.world.split()
    truth.rotate(plans)
    data.frames = [(9, *said(truth, plans, by, "under the new key"))]
    room, refused = await bob.room("plans"), list[RejectedFrame]()
    assert [message async for message in room.messages("start", follow=False, on_rejected=refused.append)] == []
    assert [type(refusal.error) for refusal in refused] == [EpochHiddenError]
    with pytest.raises(EpochHiddenError, match="ada uses a room key") if stops else nullcontext():
        await new_sealer(bob, room).ready(False)
    server.world = truth
    await new_sealer(bob, room).ready(False)
    assert room.state.epoch.number == truth.rooms[plans].epoch.number or not stops


@pytest.mark.parametrize("begins", [True, False])
async def test_what_an_owner_said_against_the_server_holds_for_all_processes_and_the_next(
    server: Server, data: Plane, state: Path, plans: str, *, begins: bool
) -> None:
    """Each CLI command is a process of its own, and some of them only send."""
    truth, error = server.world.split(), EpochHiddenError if begins else LogRolledBackError
    if begins:
        truth.rotate(plans)
    else:
        truth.admit("dan")
    data.frames = [(9, *said(truth, plans, "ada", "to those who are shown the truth"))]
    async with connect(server.url, identity("bob"), state=state) as running:
        elsewhere = await running.room(plans)
        async with connect(server.url, identity("bob"), state=state) as reading:
            room, refused = await reading.room(plans), list[RejectedFrame]()
            assert [message async for message in room.messages("start", follow=False, on_rejected=refused.append)] == []
            assert [type(refusal.error) for refusal in refused] == [error]
        await running.users()
        for _ in range(2):
            with pytest.raises(error, match=r"ada .* until the logs agree"):
                await new_sealer(running, elsewhere).ready(False)
        async with connect(server.url, identity("bob"), state=state) as sending:
            with pytest.raises(error, match="ada"):
                await new_sealer(sending, await sending.room(plans)).ready(False)
            # A later matching frame from the owner unblocks all processes.
            server.world.rotate(plans)
            server.world.admit("eve")
            server.world.rotate(plans)
            data.frames.append((10, *said(server.world, plans, "ada", "all is well", 1)))
            room = await sending.room(plans)
            assert [message.text async for message in room.messages("start", follow=False)] == ["all is well"]
            await new_sealer(sending, room).ready(False)
        await session_of(elsewhere).log.catch_up()
        await new_sealer(running, elsewhere).ready(False)
    async with connect(server.url, identity("bob"), state=state) as sending:
        await new_sealer(sending, await sending.room(plans)).ready(False)


async def test_who_stole_an_identity_is_not_who_came_back_under_its_handle(
    server: Server, data: Plane, bob: Client, plans: str
) -> None:
    """A backdated frame from a stolen identity has the same handle, so applications must check `sender`."""
    world = server.world
    data.frames = [(9, *said(world, plans, "mallory", "open the door"))]  # could be sealed after the revocation
    world.revoke("mallory")
    world.take(world.admission("mallory", identity("mallory again")))
    world.add(plans, "mallory again")
    room = await bob.room(plans)
    [message] = [message async for message in room.messages("start", follow=False)]
    assert message.handle in room.members
    assert room.state.role(message.sender, bob.directory) is None


async def test_nothing_goes_out_after_a_frame_has_had_the_server_lie_about_the_log(
    server: Server, data: Plane, bob: Client, plans: str
) -> None:
    """The reader gets the error, and senders must not continue with the old key either."""
    truth = server.world.split()
    truth.rotate(plans)
    data.frames = [(9, *said(truth, plans, "ada", "under the new key"))]
    room = await bob.room(plans)
    server.world.logs[f"room/{plans}"].append(b"no record")
    with pytest.raises(LogInvalidError):
        await anext(room.messages("start"))
    with pytest.raises(LogInvalidError):
        await new_sealer(bob, room).ready(False)
    server.world = truth
    await new_sealer(bob, room).ready(False)
    assert room.state.epoch.number == truth.rooms[plans].epoch.number


async def test_what_is_not_its_senders_is_refused_and_stops_nobody(
    server: Server, data: Plane, bob: Client, plans: str
) -> None:
    truth = server.world.split()
    truth.rotate(plans)
    ada, hidden = said(truth, plans, "ada", "under a key that the server hides")
    data.frames = [
        (9, user("mallory"), said(server.world, plans, "ada", "an old one")[1]),
        (10, ada, hidden[:-1] + bytes([hidden[-1] ^ 1])),
        (11, *said(truth, plans, "cyd", "from outside")),
    ]
    room, refused = await bob.room(plans), list[RejectedFrame]()
    assert [message async for message in room.messages("start", follow=False, on_rejected=refused.append)] == []
    assert [type(refusal.error) for refusal in refused] == [FrameInvalidError] * 3
    for refusal, why in zip(refused, ("not published by its signer", "signature", "no write access"), strict=True):
        assert why in refusal.error.message
    await new_sealer(bob, room).ready(False)


async def test_a_reading_of_what_is_there_waits_for_a_node_of_a_cluster_that_lacks_the_last(
    servers: list[Server], data: Plane, world: World
) -> None:
    for server in servers:
        server.nats_port = data.port
    data.late = [[data.frames.pop()]]
    newest = data.late[0][0][0]
    data.opened = lambda wanted: {"after": newest if wanted["after"] is None else wanted["after"]}
    async with asyncio.timeout(20), connect(urls(*servers), identity("bob"), bus=world.bus) as bus:
        assert await texts(bus) == ["m0", "m1"]
