"""Malformed NATS headers and reply subjects from one member do not disrupt the others."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from dataclasses import dataclass

import pytest

from tests.support.broker.harness import Member
from tests.support.broker.raw_client import (
    MALFORMED_HEADERS,
    MALFORMED_REPLIES,
    RawMember,
    headers,
    hostile_headers,
    raw_member,
)
from tests.support.clients import TIMEOUT, BusEndpoint, Tail, tail
from tests.support.internals import context_of
from unibus import Client, Room
from unibus.client._nats.connection import BrokerConnection
from unibus.model.subjects import room_messages, room_signals
from unibus.server.daemon.node import Node

VALID_HEADERS = headers(("X", "y"))


@dataclass
class Scenario:
    """Ada reads a room in which mallory has both a normal client and a raw NATS connection."""

    ada: Client
    room: Room
    reader: Tail
    mallory_room: Room
    raw: RawMember
    connection: BrokerConnection


@pytest.fixture
async def scenario(server: Node, endpoint: BusEndpoint) -> AsyncIterator[Scenario]:
    await endpoint.bootstrap("mallory")
    async with AsyncExitStack() as stack:
        await stack.enter_async_context(asyncio.timeout(TIMEOUT))
        ada = await stack.enter_async_context(endpoint.connect_as("ada"))
        mallory = await stack.enter_async_context(endpoint.connect_as("mallory"))
        room = await ada.create_room("ops")
        await room.add("mallory")
        mallory_room = await mallory.room("ops")
        reader = await stack.enter_async_context(tail(room))
        await mallory_room.send("first")
        await reader.wait_for(1)
        member = Member.named("mallory", ada.id)
        raw = await stack.enter_async_context(raw_member(server.broker.client_port, member))
        connection = await context_of(ada).connections.acquire(room.id, write=False)
        yield Scenario(ada, room, reader, mallory_room, raw, connection)


def malformed_cases(member: Member) -> dict[str, tuple[bytes, bytes]]:
    """Return (header block, reply subject) pairs by name, omitting oversized blocks."""
    blocks = {
        name: (block, b"")
        for name, block in {**MALFORMED_HEADERS, **hostile_headers(member)}.items()
        if len(block) < 65_000
    }
    return blocks | {f"reply {reply[:9]!r}": (VALID_HEADERS, reply) for reply in MALFORMED_REPLIES}


async def test_reading_continues_after_malformed_headers(scenario: Scenario) -> None:
    raw, reader = scenario.raw, scenario.reader
    subject = room_messages(scenario.room.id, raw.member.user)
    expected = ["first"]
    for name, (block, reply) in malformed_cases(raw.member).items():
        await raw.publish(block, name.encode(), reply, subject)
        await scenario.mallory_room.send(name)
        expected.append(name)
        assert await reader.wait_for(len(expected)) == expected
    assert len(reader.rejected) > len(MALFORMED_HEADERS), "most payloads are stored, and are not valid frames"
    assert context_of(scenario.ada).connections.acquire_nowait(scenario.room.id) is scenario.connection


async def test_signals_continue_after_malformed_headers(scenario: Scenario) -> None:
    raw = scenario.raw
    signals = scenario.room.signals(on_rejected=lambda _: None)
    first = asyncio.ensure_future(anext(signals))
    await scenario.room.listen()
    connection = await context_of(scenario.ada).connections.acquire(scenario.room.id, write=False)
    await scenario.mallory_room.signal("first")
    assert (await first).text == "first"
    subject = room_signals(scenario.room.id, raw.member.user, "all")
    for name, (block, reply) in malformed_cases(raw.member).items():
        await raw.publish(block, b"no signal", reply, subject)
        await scenario.mallory_room.signal(name)
        assert (await anext(signals)).text == name
    assert context_of(scenario.ada).connections.acquire_nowait(scenario.room.id) is connection
    await signals.aclose()
