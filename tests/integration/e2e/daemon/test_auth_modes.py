"""The `--bus-auth` modes: who can connect, and what health and logs report."""

import asyncio
import json
from typing import Any

import aiohttp
import nats
import pytest
from nats.aio.client import Client

from tests.support.builders import identity
from tests.support.daemon import Daemon
from tests.support.internals import context_of
from tests.support.node_options import StartDaemon
from tests.support.people import WAIT, Place, tail
from unibus.errors import NotFoundError
from unibus.model.bodies import UserRename
from unibus.model.subjects import events


async def posture(place: Place) -> dict[str, Any]:
    async with aiohttp.ClientSession() as session, session.get(f"{place.url}/healthz") as response:
        found: dict[str, Any] = await response.json()
        return found


async def the_main_job(place: Place) -> None:
    await place.found("bob")
    async with asyncio.timeout(WAIT), place.enter("ada") as ada, place.enter("bob") as bob:
        room = await ada.create_room("ops")
        await room.add("bob")
        hers = await bob.room("ops")
        async with tail(room) as at_ada, tail(hers) as at_bob:
            await room.send("one")
            await hers.send("two")
            assert await at_ada.until(2) == await at_bob.until(2) == ["one", "two"]
            await room.remove("bob")
            await room.send("three")
            assert await at_ada.until(3) == ["one", "two", "three"]
            assert isinstance(await at_bob.end(), NotFoundError)
            assert at_bob.texts == ["one", "two"]


async def test_enforce_is_what_one_gets(start_daemon: StartDaemon) -> None:
    daemon: Daemon = await start_daemon()
    shown = await posture(Place(daemon.url, daemon.data_dir))
    assert (shown["bus_auth"], shown["acl"], shown["broker"]["auth"]) == ("enforce", True, "enforce")
    assert shown["store"]["durable"] is shown["broker"]["durable"] is True
    assert shown["status"] == "ok"


@pytest.mark.parametrize("mode", ["warn", "off"])
async def test_a_weaker_mode_does_the_main_job_and_shows_itself(start_daemon: StartDaemon, mode: str) -> None:
    daemon: Daemon = await start_daemon("--bus-auth", mode)
    place = Place(daemon.url, daemon.data_dir)
    await the_main_job(place)
    shown = await posture(place)
    assert (shown["bus_auth"], shown["acl"], shown["broker"]["auth"]) == (mode, False, mode)


async def test_warn_lets_a_stranger_in_and_says_who_it_was(start_daemon: StartDaemon) -> None:
    daemon: Daemon = await start_daemon("--bus-auth", "warn")
    bus = await Place(daemon.url, daemon.data_dir).found()
    stranger = identity("stranger")
    client, login = Client(), stranger.nats_login(bus)
    await client.connect(
        f"nats://127.0.0.1:{daemon.nats_port}",
        nkeys_seed_str=login.seed,
        token=login.token(),
        allow_reconnect=False,
    )
    await client.close()
    entry = await daemon.heard("enforce mode would reject this connection")
    assert (entry["user"], entry["code"]) == (stranger.user, "unknown-user")


async def test_off_lets_anybody_in(start_daemon: StartDaemon) -> None:
    daemon: Daemon = await start_daemon("--bus-auth", "off")
    client = await nats.connect(f"nats://127.0.0.1:{daemon.nats_port}", allow_reconnect=False)
    assert client.is_connected
    await client.close()


@pytest.mark.parametrize("mode", ["warn", "off"])
async def test_where_anybody_can_announce_and_listen_no_record_is_sent_or_taken(
    start_daemon: StartDaemon, mode: str
) -> None:
    daemon: Daemon = await start_daemon("--bus-auth", mode)
    place = Place(daemon.url, daemon.data_dir)
    await place.found("mallory")
    async with asyncio.timeout(WAIT), place.enter("ada") as ada, place.enter("mallory") as mallory:
        victim, attacker = await context_of(ada).link.connection(), await context_of(mallory).link.connection()
        await asyncio.gather(*context_of(ada).following.tasks.values())
        unsent = (
            context_of(mallory)
            .writer.signer()
            .in_directory(mallory.directory, UserRename(user=mallory.user, handle="fork"))
        )
        forged = {"log": unsent.log, "record": unsent.record.decode()}
        await attacker.nats.publish(events(ada.user), json.dumps(forged).encode())
        overheard = await attacker.nats.subscribe(events(ada.user))
        await attacker.subscribed()
        await victim.subscribed()
        await asyncio.gather(*context_of(ada).following.tasks.values())
        assert ada.directory.by_handle("fork") is None
        await ada.create_room("secret plans")
        assert set(json.loads((await overheard.next_msg(WAIT)).data)) == {"log", "sequence", "hash"}
