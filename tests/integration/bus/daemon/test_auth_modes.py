"""The `--bus-auth` modes: who can connect, and what health and logs report."""

import asyncio
import json
from typing import Any

import aiohttp
import nats

from tests.support.bus import RunningBus
from tests.support.clients import TIMEOUT, BusEndpoint, tail
from tests.support.internals import context_of, directory_of
from unibus.client._nats.connection import CONNECT_TIMEOUT
from unibus.errors import NotFoundError
from unibus.model.bodies import UserRevoke
from unibus.model.subjects import events


async def fetch_posture(endpoint: BusEndpoint) -> dict[str, Any]:
    async with aiohttp.ClientSession() as session, session.get(f"{endpoint.url}/healthz") as response:
        report: dict[str, Any] = await response.json()
        return report


async def assert_messaging_and_removal(endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap("bob")
    async with asyncio.timeout(TIMEOUT), endpoint.connect_as("ada") as ada, endpoint.connect_as("bob") as bob:
        room = await ada.create_room("ops")
        await room.add("bob")
        bob_room = await bob.room("ops")
        async with tail(room) as ada_reader, tail(bob_room) as bob_reader:
            await room.send("one")
            await bob_room.send("two")
            assert await ada_reader.wait_for(2) == await bob_reader.wait_for(2) == ["one", "two"]
            await room.remove("bob")
            await room.send("three")
            assert await ada_reader.wait_for(3) == ["one", "two", "three"]
            assert isinstance(await bob_reader.wait_error(), NotFoundError)
            assert bob_reader.texts == ["one", "two"]


async def test_default_mode_is_enforce(node: RunningBus) -> None:
    await node.launch()
    report = await fetch_posture(node)
    assert (report["bus_auth"], report["acl"], report["broker"]["auth"]) == ("enforce", True, "enforce")
    assert report["store"]["durable"] is report["broker"]["durable"] is True
    assert report["status"] == "ok"


async def test_off_works_and_is_reported(node: RunningBus) -> None:
    await node.launch("--bus-auth", "off")
    await assert_messaging_and_removal(node)
    report = await fetch_posture(node)
    assert (report["bus_auth"], report["acl"], report["broker"]["auth"]) == ("off", False, "off")


async def test_off_accepts_anonymous_clients(node: RunningBus) -> None:
    daemon = await node.launch("--bus-auth", "off")
    client = await nats.connect(f"nats://127.0.0.1:{daemon.nats_port}", allow_reconnect=False)
    assert client.is_connected
    await client.close()


async def test_off_neither_sends_nor_trusts_announced_records(node: RunningBus) -> None:
    await node.launch("--bus-auth", "off")
    await node.bootstrap("mallory")
    async with asyncio.timeout(TIMEOUT), node.connect_as("ada") as ada, node.connect_as("mallory") as mallory:
        victim, attacker = await context_of(ada).connections.acquire(), await context_of(mallory).connections.acquire()
        await asyncio.gather(*context_of(ada).follower.tasks.values())
        change = (
            context_of(mallory)
            .writer.signer()
            .sign_directory_record(directory_of(mallory), UserRevoke(user=mallory.user_id))
        )
        forged = {"log": change.log, "record": change.record.decode()}
        await attacker.nats.publish(events(ada.user_id), json.dumps(forged).encode())
        subscription = await attacker.nats.subscribe(events(ada.user_id))
        await attacker.flush(CONNECT_TIMEOUT)
        await victim.flush(CONNECT_TIMEOUT)
        await asyncio.gather(*context_of(ada).follower.tasks.values())
        assert directory_of(ada).by_handle("fork") is None
        await ada.create_room("secret plans")
        assert set(json.loads((await subscription.next_msg(TIMEOUT)).data)) == {"log", "sequence", "hash"}
