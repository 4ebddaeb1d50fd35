"""A client never accepts older state from a lagging node."""

import time
from pathlib import Path

import pytest
from yarl import URL

from tests.integration.client.fake_control_plane import SHORT_TIMEOUT, FakeControlPlane, respond_with, urls
from tests.support.builders import identity, user
from tests.support.internals import context_of, directory_of, state_of
from tests.support.world import World
from unibus import Client, connect
from unibus._errors import LogRolledBackError
from unibus.model.records import DIRECTORY

BOB = identity("bob")
RECORDS = "/v1/directory/records"


async def test_lagging_node_is_skipped(servers: list[FakeControlPlane], state: Path, world: World) -> None:
    for state_path in (state, None):  # with and without a state file
        async with connect(urls(*servers), BOB, timeout=SHORT_TIMEOUT, state=state_path) as client:
            del servers[0].world.logs[DIRECTORY][-1]
            assert len(await client.users()) == 3
            assert str(context_of(client).api.url).rstrip("/") != servers[0].url
            assert directory_of(client).head == world.directory.head
        servers[0].world = world.fork()
    async with connect(urls(*servers), BOB, timeout=SHORT_TIMEOUT, state=state):
        pass
    del servers[0].world.logs[DIRECTORY][-1]
    async with connect(urls(*servers), BOB, timeout=SHORT_TIMEOUT, state=state) as client:
        assert directory_of(client).head == world.directory.head


async def test_rollback_on_all_nodes_fails_at_timeout(servers: list[FakeControlPlane], client: Client) -> None:
    for server in servers[:2]:
        del server.world.logs[DIRECTORY][-1]
    servers[2].handlers[RECORDS] = respond_with(503)
    started_at = time.monotonic()
    with pytest.raises(LogRolledBackError, match="were verified"):
        await client.users()
    assert time.monotonic() - started_at > 0.3 * SHORT_TIMEOUT


async def test_rollback_on_single_node_is_not_retried(servers: list[FakeControlPlane]) -> None:
    async with connect(servers[0].url, BOB) as client:
        del servers[0].world.logs[DIRECTORY][-1]
        servers[0].requests.clear()
        with pytest.raises(LogRolledBackError):
            await client.users()
        assert servers[0].requests == [f"GET {RECORDS}"]


async def test_missing_key_is_fetched_from_other_node(
    servers: list[FakeControlPlane], client: Client, world: World, room_id: str
) -> None:
    room = await context_of(client).replica.sync_room(room_id)
    key = f"room/{room_id}", user("bob")
    lagging = servers[0].world
    lagging.sealed[key] = lagging.sealed[key][:-1]
    del lagging.logs[f"room/{room_id}"][-2:]
    number = len(room.epochs)
    assert await context_of(client).keyring.get_key(room, number) == world.keys[room_id, number]


async def test_missing_records_are_fetched_from_other_node(
    servers: list[FakeControlPlane], client: Client, room_id: str
) -> None:
    room = await context_of(client).replica.sync_room(room_id)
    servers[1].world.rotate(room_id)
    servers[2].world = servers[1].world
    expected_head = servers[1].world.rooms[room_id].head
    await context_of(client).replica.sync_until(f"room/{room_id}", lambda: room.head.sequence >= expected_head.sequence)
    assert room.head == expected_head
    assert str(context_of(client).api.url).rstrip("/") == servers[1].url


async def test_lagging_directory_is_not_a_fork(servers: list[FakeControlPlane], client: Client, room_id: str) -> None:
    room = await client.room(room_id)
    up_to_date = servers[1].world
    up_to_date.add_users("dan")
    up_to_date.add(room_id, "dan")
    servers[0].world.logs[f"room/{room_id}"] = up_to_date.logs[f"room/{room_id}"]
    servers[2].world = up_to_date
    assert "dan" in (await client.room(room_id)).members
    assert (state_of(room).head, directory_of(client).head) == (
        up_to_date.rooms[room_id].head,
        up_to_date.directory.head,
    )


async def test_nonexistent_records_query_each_node_once(servers: list[FakeControlPlane], client: Client) -> None:
    demoted: list[URL] = []
    context_of(client).api.nodes.on_demote = demoted.append
    for server in servers:
        server.requests.clear()
    received_at = time.monotonic()
    for rounds in (1, 2):
        for _ in range(20):  # frames that arrived before the sync
            await context_of(client).replica.sync_until(DIRECTORY, lambda: False, received_at)
        assert [server.requests.count(f"GET {RECORDS}") for server in servers] == [rounds] * 3
        received_at = time.monotonic()
    assert demoted == []
    assert str(context_of(client).api.url).rstrip("/") == servers[0].url
