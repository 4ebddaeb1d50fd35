"""Announced records are applied without a request, under the same rules as fetched records."""

import asyncio
from collections.abc import AsyncIterator, Callable
from functools import partial
from pathlib import Path

import pytest
from aiohttp import web

from tests.integration.client.fake_control_plane import FakeControlPlane, respond_with
from tests.support.builders import RECORDS_PER_USER, first_identity, identity
from tests.support.internal_errors import fail_once
from tests.support.internals import context_of, directory_of, session_of, state_of
from tests.support.world import World, base_world, forked_world
from unibus import Client, connect
from unibus._errors import LogRolledBackError
from unibus.client._logs.follower import MAX_PENDING_RECORDS
from unibus.client._logs.replica import LogReplica
from unibus.client._state.trust_store import TrustStore
from unibus.crypto.encoding import b64u
from unibus.errors import UnibusError
from unibus.model.records import DIRECTORY, room_log

BOB = identity("bob")
DIRECTORY_FETCH = ["GET /v1/directory/records"]


@pytest.fixture
async def bob(server: FakeControlPlane, state: Path, room_id: str) -> AsyncIterator[Client]:
    """Bob's client, with the room open."""
    async with connect(server.url, BOB, state=state) as client:
        await client.room(room_id)
        yield client


async def announce(
    server: FakeControlPlane, client: Client, log: str, *records: bytes, sealed: str | None = None
) -> list[str]:
    """Deliver trusted announcements and return the HTTP requests that they caused."""
    server.requests.clear()
    context_of(client).follower.accepts_records = True
    for record in records:
        context_of(client).follower.on_announcement({"log": log, "record": record.decode(), "sealed": sealed})
    await asyncio.gather(*context_of(client).follower.tasks.values())
    return server.requests


async def test_internal_error_is_logged_and_reported_as_an_outdated_log(
    server: FakeControlPlane, bob: Client, room_id: str, monkeypatch, caplog
) -> None:
    outdated: list[str | None] = []
    context_of(bob).follower.watchers.add(outdated.append)
    fail_once(monkeypatch, LogReplica, "apply_announced")
    await announce(server, bob, room_log(room_id), server.world.logs[room_log(room_id)][-1])
    assert outdated == [None]
    assert "RuntimeError: injected" in caplog.text


async def test_records_are_applied_once_and_persisted(
    server: FakeControlPlane, bob: Client, state: Path, room_id: str
) -> None:
    world = server.world
    world.add_users("dan", "eve")
    world.add(room_id, "dan")
    for log in (DIRECTORY, room_log(room_id)) * 2:
        assert await announce(server, bob, log, *world.logs[log][-2 * RECORDS_PER_USER - 1 :]) == []
    assert TrustStore(state).heads == {DIRECTORY: world.directory.head, room_log(room_id): world.rooms[room_id].head}


@pytest.mark.parametrize(
    ("record_count", "announced_count"), [(2, 1), (MAX_PENDING_RECORDS + 1,) * 2], ids=["one was missed", "too many"]
)
async def test_gap_or_overflow_triggers_fetch(
    server: FakeControlPlane, bob: Client, record_count: int, announced_count: int
) -> None:
    for number in range(record_count):
        server.world.append(server.world.sign_add_user(f"user-{number}", first_identity(f"user-{number}")))
    assert await announce(server, bob, DIRECTORY, *server.world.logs[DIRECTORY][-announced_count:]) == DIRECTORY_FETCH
    assert directory_of(bob).head == server.world.directory.head


FORGERIES: dict[str, Callable[[World], bytes]] = {
    "no record": lambda _: "🔒".encode(),
    "another's signature": lambda world: world.sign_add_user("dan", identity("dan")).record[:-86] + world.genesis[-86:],
    "no right": lambda world: world.sign_add_user("dan", identity("dan"), by="mallory").record,
    "another past": lambda _: forked_world().logs[DIRECTORY][-1],
    "another log": lambda world: world.fork().rotate(next(iter(world.rooms))).record,
}


@pytest.mark.parametrize("forgery", FORGERIES)
async def test_invalid_record_only_triggers_fetch(
    server: FakeControlPlane, bob: Client, room_id: str, forgery: str
) -> None:
    assert await announce(server, bob, DIRECTORY, FORGERIES[forgery](server.world)) == DIRECTORY_FETCH
    assert directory_of(bob).head == server.world.directory.head
    assert not context_of(bob).replica.is_suspect(room_id)


async def test_log_name_alias_is_ignored(server: FakeControlPlane, bob: Client, room_id: str) -> None:
    before = context_of(bob).replica.rooms[room_id].head
    assert await announce(server, bob, room_id, server.world.rotate(room_id).record) == []
    assert context_of(bob).replica.rooms[room_id].head == before


async def test_record_cannot_fork_from_shared_state(server: FakeControlPlane, bob: Client, state: Path) -> None:
    fork = server.world.sign_add_user("eve", identity("eve")).record
    server.world.add_users("dan")
    async with connect(server.url, BOB, state=state):
        assert await announce(server, bob, DIRECTORY, fork) == DIRECTORY_FETCH
    assert directory_of(bob).head == server.world.directory.head


async def test_retracted_record_makes_log_suspect(server: FakeControlPlane, bob: Client, room_id: str) -> None:
    fork = server.world.fork()
    for name in ("dan", "eve"):
        fork.append(fork.sign_add_user(name, first_identity(name)))
    await announce(server, bob, DIRECTORY, fork.logs[DIRECTORY][-2])
    with pytest.raises(LogRolledBackError):
        await bob.users()
    assert await announce(server, bob, DIRECTORY, fork.logs[DIRECTORY][-1]) == DIRECTORY_FETCH
    assert context_of(bob).replica.is_suspect(room_id)


async def test_late_announcement_keeps_revoked_users_last_record_valid(server: FakeControlPlane, room_id: str) -> None:
    world = server.world = base_world()
    async with connect(server.url, BOB) as bob:
        room = await bob.room(room_id)
        late = world.rotate(room_id).record
        world.rotate(room_id, by="cyd")
        world.revoke("cyd")
        await bob.users()
        trust_store = context_of(bob).flusher.trust_store
        trust_store.revocation = trust_store.revocation._replace(seen_at=0.0)
        await announce(server, bob, room_log(room_id), late)
        await session_of(room).log.catch_up()
        assert state_of(room).head == world.rooms[room_id].head


@pytest.mark.parametrize(("offered", "requests"), [("the key", 0), ("another key", 1), ("no base64", 1), ("none", 1)])
async def test_key_is_fetched_unless_announced_key_is_valid(
    server: FakeControlPlane, bob: Client, room_id: str, offered: str, requests: int
) -> None:
    other, change = server.world.fork("a third").rotate(room_id), server.world.rotate(room_id)
    keys = {
        "the key": b64u(change.sealed[bob.user_id]),
        "another key": b64u(other.sealed[bob.user_id]),
        "no base64": "?",
    }
    assert await announce(server, bob, change.log, change.record, sealed=keys.get(offered)) == []
    assert await context_of(bob).keyring.get_current_key(context_of(bob).replica.rooms[room_id]) == server.world.key(
        room_id
    )
    assert server.requests == [f"GET /v1/rooms/{room_id}/keys"] * requests


async def test_older_key_is_fetched_when_newest_is_cached(server: FakeControlPlane, bob: Client) -> None:
    world, server.page_size = server.world, 1
    room = world.create_room("diary", "since-join", by="bob")
    world.rotate(room, by="bob")
    world.rotate(room, by="bob")
    context_of(bob).keyring.add(room, 3, world.key(room))
    assert await context_of(bob).keyring.get_key(state_of(await bob.room(room)), 2) == world.keys[room, 2]


async def test_own_removal_triggers_fetch(server: FakeControlPlane, bob: Client, room_id: str) -> None:
    removal = server.world.remove(room_id, "bob")
    assert await announce(server, bob, removal.log, removal.record) == [f"GET /v1/rooms/{room_id}/records"]
    server.world.revoke("bob")
    assert await announce(server, bob, DIRECTORY, server.world.logs[DIRECTORY][-1]) == DIRECTORY_FETCH


async def test_announcement_does_not_replace_sync_after_reconnect(server: FakeControlPlane, bob: Client) -> None:
    server.world.add_users("dan", "eve")
    context_of(bob).follower.catch_up()
    await announce(server, bob, DIRECTORY, server.world.logs[DIRECTORY][-2])
    assert directory_of(bob).head == server.world.directory.head


async def test_sync_after_reconnect_needs_one_connection(
    server: FakeControlPlane, bob: Client, room_id: str, monkeypatch
) -> None:
    client_addresses = []

    async def respond(log: str, request: web.Request) -> web.Response:
        client_addresses.append(request.transport.get_extra_info("peername"))
        return server.records(log, request)

    server.handlers["/v1/directory/records"] = partial(respond, DIRECTORY)
    server.handlers[f"/v1/rooms/{room_id}/records"] = partial(respond, room_log(room_id))
    room = await bob.room(room_id)
    monkeypatch.setattr(type(session_of(room)), "in_use", True)
    server.world.rotate(room_id)
    client_addresses.clear()
    context_of(bob).follower.catch_up()
    await asyncio.gather(*context_of(bob).follower.tasks.values())
    assert state_of(room).head == server.world.rooms[room_id].head
    assert len(client_addresses) == 2
    assert len(set(client_addresses)) == 1


async def test_an_announcement_completes_an_interrupted_sync(
    server: FakeControlPlane, bob: Client, state: Path, room_id: str
) -> None:
    world = server.world
    world.rotate(room_id)
    world.add_users("dan")
    addition = world.add(room_id, "dan")
    server.handlers["/v1/directory/records"] = respond_with(500)
    with pytest.raises(UnibusError):
        await context_of(bob).replica.sync_room(room_id)
    server.handlers.clear()
    assert not context_of(bob).replica.is_suspect(room_id)
    assert await announce(server, bob, addition.log, addition.record) == DIRECTORY_FETCH
    assert TrustStore(state).heads[addition.log] == world.rooms[room_id].head


async def test_announcement_overtaking_response_is_not_a_fork(
    server: FakeControlPlane, bob: Client, room_id: str
) -> None:
    async def announce_then_respond(request: web.Request) -> web.Response:
        context_of(bob).follower.on_announcement(
            {"log": DIRECTORY, "record": server.world.logs[DIRECTORY][-1].decode()}
        )
        await asyncio.sleep(0)
        return server.records(DIRECTORY, request)

    server.world.add_users("dan")
    server.handlers["/v1/directory/records"] = announce_then_respond
    context_of(bob).follower.accepts_records = True
    await context_of(bob).replica.sync_directory()
    await asyncio.gather(*context_of(bob).follower.tasks.values())
    assert directory_of(bob).head == server.world.directory.head
    assert not context_of(bob).replica.is_suspect(room_id)
