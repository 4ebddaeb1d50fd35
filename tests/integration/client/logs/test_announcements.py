"""Announced records are applied without a request, under the same rules as fetched records."""

import asyncio
from collections.abc import AsyncIterator, Callable
from pathlib import Path

import pytest
from aiohttp import web

from tests.integration.client.hostile import Server, always
from tests.integration.client.world import World, begun, otherwise
from tests.support.builders import identity
from tests.support.internals import context_of, session_of
from unibus import Client, connect
from unibus.client._logs.follower import MOST_WAITING
from unibus.client._state.trust_store import TrustStore
from unibus.crypto.encoding import b64u
from unibus.errors import LogRolledBackError, UnibusError
from unibus.model.records import DIRECTORY, room_log

BOB = identity("bob")
FETCHED = ["GET /v1/directory/records"]


@pytest.fixture
async def bob(server: Server, state: Path, plans: str) -> AsyncIterator[Client]:
    """Bob's client, with the room open."""
    async with connect(server.url, BOB, state=state) as bus:
        await bus.room(plans)
        yield bus


async def announce(server: Server, bus: Client, log: str, *records: bytes, sealed: str | None = None) -> list[str]:
    """Deliver trusted announcements and return the HTTP requests that they caused."""
    server.seen.clear()
    context_of(bus).following.takes_records = True
    for record in records:
        context_of(bus).following.announced({"log": log, "record": record.decode(), "sealed": sealed})
    await asyncio.gather(*context_of(bus).following.tasks.values())
    return server.seen


async def test_they_are_taken_once_and_remembered(server: Server, bob: Client, state: Path, plans: str) -> None:
    world = server.world
    world.admit("dan", "eve")
    world.add(plans, "dan")
    for log in (DIRECTORY, room_log(plans)) * 2:
        assert await announce(server, bob, log, *world.logs[log][-3:]) == []
    assert TrustStore(state).heads == {DIRECTORY: world.directory.head, room_log(plans): world.rooms[plans].head}


@pytest.mark.parametrize(("new", "told"), [(2, 1), (MOST_WAITING + 1,) * 2], ids=["one was missed", "too many"])
async def test_what_cannot_be_taken_is_fetched(server: Server, bob: Client, new: int, told: int) -> None:
    for number in range(new):
        server.world.rename("ada", f"ada-{number}")
    assert await announce(server, bob, DIRECTORY, *server.world.logs[DIRECTORY][-told:]) == FETCHED
    assert bob.directory.head == server.world.directory.head


FORGERIES: dict[str, Callable[[World], bytes]] = {
    "no record": lambda _: "🔒".encode(),
    "another's signature": lambda w: w.admission("dan", identity("dan")).record[:-86] + w.genesis[-86:],
    "no right": lambda w: w.admission("dan", identity("dan"), by="mallory").record,
    "another past": lambda _: otherwise().logs[DIRECTORY][-1],
    "another log": lambda w: w.split().rotate(next(iter(w.rooms))).record,
}


@pytest.mark.parametrize("forgery", FORGERIES)
async def test_one_that_does_not_hold_is_only_a_hint(server: Server, bob: Client, plans: str, forgery: str) -> None:
    assert await announce(server, bob, DIRECTORY, FORGERIES[forgery](server.world)) == FETCHED
    assert bob.directory.head == server.world.directory.head
    assert not context_of(bob).replica.lied(plans)


async def test_a_log_under_another_name_does_not_escape_what_is_remembered(
    server: Server, bob: Client, plans: str
) -> None:
    before = context_of(bob).replica.rooms[plans].head
    assert await announce(server, bob, plans, server.world.rotate(plans).record) == []
    assert context_of(bob).replica.rooms[plans].head == before


async def test_none_leads_elsewhere_than_another_process_has_verified(server: Server, bob: Client, state: Path) -> None:
    fork = server.world.admission("eve", identity("eve")).record
    server.world.admit("dan")
    async with connect(server.url, BOB, state=state):
        assert await announce(server, bob, DIRECTORY, fork) == FETCHED
    assert bob.directory.head == server.world.directory.head


async def test_who_announces_a_record_and_then_denies_it_is_named_and_asked_from_then_on(
    server: Server, bob: Client, plans: str
) -> None:
    fork = server.world.split()
    fork.admit("dan", "eve")
    await announce(server, bob, DIRECTORY, fork.logs[DIRECTORY][-2])
    with pytest.raises(LogRolledBackError):
        await bob.users()
    assert await announce(server, bob, DIRECTORY, fork.logs[DIRECTORY][-1]) == FETCHED
    assert context_of(bob).replica.lied(plans)


async def test_a_late_one_does_not_make_the_last_record_of_who_was_revoked_a_lie(server: Server, plans: str) -> None:
    world = server.world = begun()
    async with connect(server.url, BOB) as bob:
        room = await bob.room(plans)
        late = world.rotate(plans).record
        world.rotate(plans, by="cyd")
        world.revoke("cyd")
        await bob.users()
        memory = context_of(bob).keeper.memory
        memory.revocation = memory.revocation._replace(since=0.0)
        await announce(server, bob, room_log(plans), late)
        await session_of(room).log.catch_up()
        assert room.state.head == world.rooms[plans].head


@pytest.mark.parametrize(("offered", "requests"), [("the key", 0), ("another key", 1), ("no base64", 1), ("none", 1)])
async def test_a_new_key_is_fetched_unless_the_one_that_was_committed_to_is_announced(
    server: Server, bob: Client, plans: str, offered: str, requests: int
) -> None:
    other, change = server.world.split("a third").rotate(plans), server.world.rotate(plans)
    keys = {"the key": b64u(change.sealed[bob.user]), "another key": b64u(other.sealed[bob.user]), "no base64": "?"}
    assert await announce(server, bob, change.log, change.record, sealed=keys.get(offered)) == []
    assert await context_of(bob).keyring.current(context_of(bob).replica.rooms[plans]) == server.world.key(plans)
    assert server.seen == [f"GET /v1/rooms/{plans}/keys"] * requests


async def test_an_older_key_is_found_on_any_page_when_the_newest_is_known(server: Server, bob: Client) -> None:
    world, server.page = server.world, 1
    room = world.create("diary", "since-join", by="bob")
    world.rotate(room, by="bob")
    world.rotate(room, by="bob")
    context_of(bob).keyring.add(room, 3, world.key(room))
    assert await context_of(bob).keyring.key((await bob.room(room)).state, 2) == world.keys[room, 2]


async def test_who_is_told_that_they_have_gone_asks(server: Server, bob: Client, plans: str) -> None:
    removal = server.world.remove(plans, "bob")
    assert await announce(server, bob, removal.log, removal.record) == [f"GET /v1/rooms/{plans}/records"]
    server.world.revoke("bob")
    assert await announce(server, bob, DIRECTORY, server.world.logs[DIRECTORY][-1]) == FETCHED


async def test_none_stands_in_for_the_look_after_a_new_connection(server: Server, bob: Client) -> None:
    server.world.admit("dan", "eve")
    context_of(bob).following.catch_up()
    await announce(server, bob, DIRECTORY, server.world.logs[DIRECTORY][-2])
    assert bob.directory.head == server.world.directory.head


async def test_an_announcement_completes_an_interrupted_sync(
    server: Server, bob: Client, state: Path, plans: str
) -> None:
    world = server.world
    world.rotate(plans)
    world.admit("dan")
    addition = world.add(plans, "dan")
    server.answers["/v1/directory/records"] = always(500)
    with pytest.raises(UnibusError):
        await context_of(bob).replica.sync_room(plans)
    server.answers.clear()
    assert not context_of(bob).replica.lied(plans)
    assert await announce(server, bob, addition.log, addition.record) == FETCHED
    assert TrustStore(state).heads[addition.log] == world.rooms[plans].head


async def test_one_that_overtakes_an_answer_does_not_make_that_a_lie(server: Server, bob: Client, plans: str) -> None:
    async def overtaken(request: web.Request) -> web.Response:
        context_of(bob).following.announced({"log": DIRECTORY, "record": server.world.logs[DIRECTORY][-1].decode()})
        await asyncio.sleep(0)
        return server.records(DIRECTORY, request)

    server.world.admit("dan")
    server.answers["/v1/directory/records"] = overtaken
    context_of(bob).following.takes_records = True
    await context_of(bob).replica.sync_directory()
    await asyncio.gather(*context_of(bob).following.tasks.values())
    assert bob.directory.head == server.world.directory.head
    assert not context_of(bob).replica.lied(plans)
