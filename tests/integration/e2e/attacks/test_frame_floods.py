"""A flood of invalid frames neither stops readers nor makes them send an HTTP request per frame.

A proxy counts the bytes that the reader sends to the control plane.
"""

import asyncio
import secrets
import time
from contextlib import AsyncExitStack

import pytest

from tests.integration.e2e.attacks.poisoning import spoil
from tests.support.builders import identity
from tests.support.internals import context_of
from tests.support.people import WAIT, Place, tail
from tests.support.proxies import Proxy
from unibus import Client, Room, connect
from unibus.client._sending.acks import read_ack
from unibus.crypto.frames import Content, seal_frame
from unibus.crypto.heads import Head
from unibus.errors import FrameInvalidError, FrameMissingError, LogRolledBackError, SealedKeyInvalidError, UnibusError
from unibus.model.subjects import room_messages
from unibus.server.daemon.node import Node

FRAMES = 200
ENOUGH = 20_000  # enough to connect and read; one request per frame would take 100,000
NOWHERE = Head(2**31, bytes(32))


async def flood(mallory: Client, room: Room, kind: str) -> None:
    """Store `FRAMES` invalid frames of the given kind."""
    state, directory = room.state, mallory.directory.head
    key, ref = await context_of(mallory).keyring.current(state), state.epoch_ref(state.epoch.number)
    heads = (NOWHERE if kind == "room" else state.head, NOWHERE if kind == "directory" else directory)
    content = Content(int(time.time() * 1000), *heads, (b"spam",))
    session, step = secrets.token_bytes(16), 2 if kind == "gaps" else 1
    connection = await context_of(mallory).link.connection(room.id)

    async def store(number: int) -> None:
        frame = seal_frame(mallory.identity.signing, key, ref, session, step * number, content)
        if kind == "epoch":
            frame = frame[:1] + (1000 + number).to_bytes(4, "big") + frame[5:]
        subject = room_messages(room.id, mallory.user)
        answer = await connection.nats.request(subject, frame, timeout=WAIT)
        assert isinstance(read_ack(answer.data, answer.headers), int)

    for number in range(FRAMES):
        await store(number)


@pytest.mark.parametrize(
    ("kind", "addresses", "named"),
    [
        ("room", 1, LogRolledBackError),
        ("room", 2, LogRolledBackError),
        ("directory", 1, LogRolledBackError),
        ("directory", 2, LogRolledBackError),
        ("epoch", 1, FrameInvalidError),
        ("poisoned key", 1, SealedKeyInvalidError),
        ("gaps", 1, FrameMissingError),
        ("from before bob joined", 1, None),
    ],
)
async def test_frames_that_lead_nowhere_cost_their_readers_no_request_each(
    node: tuple[Node, Place], kind: str, addresses: int, named: type[UnibusError] | None
) -> None:
    running, place = node
    await place.found("bob", "mallory")
    async with AsyncExitStack() as stack:
        await stack.enter_async_context(asyncio.timeout(WAIT))
        ada, mallory = [await stack.enter_async_context(place.enter(name)) for name in ("ada", "mallory")]
        room = await ada.create_room("ops", "since-join" if named is None else "shared")
        for name in ("mallory", "bob") if named else ("mallory",):
            await room.add(name)
        theirs = await mallory.room(room.id)
        if kind == "poisoned key":
            await spoil(mallory, theirs)
        await flood(mallory, theirs, kind)
        if kind == "poisoned key":
            await room.remove("mallory")
        if named is None:
            await room.add("bob")
        await room.send("good morning")

        proxies = [await stack.enter_async_context(Proxy(running.http_port)) for _ in range(addresses)]
        url = ",".join(proxy.url for proxy in proxies)
        bob = await stack.enter_async_context(connect(url, identity("bob")))
        reading = await stack.enter_async_context(tail(await bob.room(room.id)))
        got = await reading.until(FRAMES + 1 if kind == "gaps" else 1)
        assert got[-1] == "good morning"
        expected = [] if named is None else [named] * (FRAMES - 1 if kind == "gaps" else FRAMES)
        assert [type(refusal.error) for refusal in reading.refused] == expected
        assert all(refusal.error.__traceback__ is None for refusal in reading.refused), "tracebacks retain frames"
        assert sum(proxy.carried for proxy in proxies) < ENOUGH
