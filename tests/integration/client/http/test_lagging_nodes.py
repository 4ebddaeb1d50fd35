"""A client never accepts older state from a lagging node."""

import time
from pathlib import Path

import pytest
from yarl import URL

from tests.integration.client.hostile import DEADLINE, Server, always, urls
from tests.integration.client.world import World
from tests.support.builders import identity
from tests.support.internals import context_of
from unibus import Client, connect
from unibus.errors import LogRolledBackError
from unibus.model.records import DIRECTORY

BOB = identity("bob")
RECORDS = "/v1/directory/records"


async def test_a_node_that_is_behind_is_passed_over_for_one_that_is_not(
    servers: list[Server], state: Path, world: World
) -> None:
    for memory in (state, None):  # with and without a state file
        async with connect(urls(*servers), BOB, timeout=DEADLINE, state=memory) as bus:
            del servers[0].world.logs[DIRECTORY][-1]
            assert len(await bus.users()) == 3
            assert str(context_of(bus).api.url).rstrip("/") != servers[0].url
            assert bus.directory.head == world.directory.head
        servers[0].world = world.split()
    async with connect(urls(*servers), BOB, timeout=DEADLINE, state=state):
        pass
    del servers[0].world.logs[DIRECTORY][-1]
    async with connect(urls(*servers), BOB, timeout=DEADLINE, state=state) as bus:
        assert bus.directory.head == world.directory.head


async def test_a_log_is_rolled_back_when_all_nodes_insist_until_the_deadline(
    servers: list[Server], bus: Client
) -> None:
    for server in servers[:2]:
        del server.world.logs[DIRECTORY][-1]
    servers[2].answers[RECORDS] = always(503)
    began = time.monotonic()
    with pytest.raises(LogRolledBackError, match="were verified"):
        await bus.users()
    assert time.monotonic() - began > 0.3 * DEADLINE


async def test_with_one_node_a_log_is_rolled_back_at_once(servers: list[Server]) -> None:
    async with connect(servers[0].url, BOB) as bus:
        del servers[0].world.logs[DIRECTORY][-1]
        servers[0].seen.clear()
        with pytest.raises(LogRolledBackError):
            await bus.users()
        assert servers[0].seen == [f"GET {RECORDS}"]


async def test_a_key_that_one_node_has_not_yet_is_looked_for_elsewhere(
    servers: list[Server], bus: Client, world: World, plans: str
) -> None:
    room = await context_of(bus).replica.sync_room(plans)
    key = f"room/{plans}", BOB.user
    behind = servers[0].world
    behind.sealed[key] = behind.sealed[key][:-1]
    del behind.logs[f"room/{plans}"][-2:]
    number = len(room.epochs)
    assert await context_of(bus).keyring.key(room, number) == world.keys[plans, number]


async def test_who_names_records_that_one_node_has_not_yet_is_no_liar(
    servers: list[Server], bus: Client, plans: str
) -> None:
    room = await context_of(bus).replica.sync_room(plans)
    servers[1].world.rotate(plans)
    servers[2].world = servers[1].world
    wanted = servers[1].world.rooms[plans].head
    await context_of(bus).replica.look_for(f"room/{plans}", lambda: room.head.sequence >= wanted.sequence)
    assert room.head == wanted
    assert str(context_of(bus).api.url).rstrip("/") == servers[1].url


async def test_a_room_whose_records_name_a_directory_that_one_node_has_not_yet_is_no_fork(
    servers: list[Server], bus: Client, plans: str
) -> None:
    room = await bus.room(plans)
    truth = servers[1].world
    truth.admit("dan")
    truth.add(plans, "dan")
    servers[0].world.logs[f"room/{plans}"] = truth.logs[f"room/{plans}"]
    servers[2].world = truth
    assert "dan" in (await bus.room(plans)).members
    assert (room.state.head, bus.directory.head) == (truth.rooms[plans].head, truth.directory.head)


async def test_who_names_records_that_are_nowhere_has_each_node_asked_once_and_none_left(
    servers: list[Server], bus: Client
) -> None:
    left: list[URL] = []
    context_of(bus).api.nodes.on_leave = left.append
    for server in servers:
        server.seen.clear()
    came = time.monotonic()
    for often in (1, 2):
        for _ in range(20):  # frames that arrived before the sync
            await context_of(bus).replica.look_for(DIRECTORY, lambda: False, came)
        assert [server.seen.count(f"GET {RECORDS}") for server in servers] == [often] * 3
        came = time.monotonic()
    assert left == []
    assert str(context_of(bus).api.url).rstrip("/") == servers[0].url
