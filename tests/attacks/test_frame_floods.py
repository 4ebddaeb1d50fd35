"""A flood of invalid frames neither stops readers nor makes them send an HTTP request per frame.

A proxy counts the bytes that the reader sends to the control plane.
"""

import asyncio
import secrets
import time
from contextlib import AsyncExitStack

import pytest

from tests.attacks.poisoning import poison_key
from tests.support.builders import identity
from tests.support.bus import RunningBus
from tests.support.clients import TIMEOUT, tail
from tests.support.internals import context_of, directory_of, state_of
from tests.support.proxies import Proxy
from unibus import Client, Room, connect
from unibus._errors import FrameInvalidError, LogRolledBackError, SealedKeyInvalidError
from unibus.client._sending.acks import read_ack
from unibus.crypto.frames import FrameContent, seal_frame
from unibus.crypto.heads import Head
from unibus.errors import FrameMissingError, UnibusError
from unibus.model.subjects import room_messages

pytestmark = pytest.mark.asyncio(loop_scope="module")

FRAMES = 200
MAX_REQUEST_BYTES = 20_000  # enough to connect and read; one request per frame would take 100,000
UNKNOWN_HEAD = Head(2**31, bytes(32))


async def flood(mallory: Client, room: Room, kind: str) -> None:
    """Store `FRAMES` invalid frames of the given kind."""
    state, directory = state_of(room), directory_of(mallory).head
    key, ref = await context_of(mallory).keyring.get_current_key(state), state.epoch_ref(state.epoch.number)
    heads = (UNKNOWN_HEAD if kind == "room" else state.head, UNKNOWN_HEAD if kind == "directory" else directory)
    content = FrameContent(int(time.time() * 1000), *heads, (b"spam",))
    session, step = secrets.token_bytes(16), 2 if kind == "gaps" else 1
    connection = await context_of(mallory).connections.acquire(room.id)

    async def store(number: int) -> None:
        frame = seal_frame(context_of(mallory).identity.signing, key, ref, session, step * number, content).data
        if kind == "epoch":
            frame = frame[:1] + (1000 + number).to_bytes(4, "big") + frame[5:]
        subject = room_messages(room.id, mallory.user_id)
        response = await connection.nats.request(subject, frame, timeout=TIMEOUT)
        assert isinstance(read_ack(response.data, response.headers), int)

    for number in range(FRAMES):
        await store(number)


@pytest.mark.parametrize(
    ("kind", "addresses", "error"),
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
async def test_invalid_frames_do_not_amplify_requests(
    shared_bus: RunningBus, room_name: str, kind: str, addresses: int, error: type[UnibusError] | None
) -> None:
    async with AsyncExitStack() as stack:
        await stack.enter_async_context(asyncio.timeout(TIMEOUT))
        ada, mallory = [await stack.enter_async_context(shared_bus.connect_as(name)) for name in ("ada", "mallory")]
        room = await ada.create_room(room_name, "since-join" if error is None else "shared")
        for name in ("mallory", "bob") if error else ("mallory",):
            await room.add(name)
        mallory_room = await mallory.room(room.id)
        if kind == "poisoned key":
            await poison_key(mallory, mallory_room)
        await flood(mallory, mallory_room, kind)
        if kind == "poisoned key":
            await room.remove("mallory")
        if error is None:
            await room.add("bob")
        await room.send("good morning")

        proxies = [await stack.enter_async_context(Proxy(shared_bus.node.http_port)) for _ in range(addresses)]
        url = ",".join(proxy.url for proxy in proxies)
        bob = await stack.enter_async_context(connect(url, identity("bob")))
        reader = await stack.enter_async_context(tail(await bob.room(room.id)))
        received = await reader.wait_for(FRAMES + 1 if kind == "gaps" else 1)
        assert received[-1] == "good morning"
        expected = [] if error is None else [error] * (FRAMES - 1 if kind == "gaps" else FRAMES)
        assert [type(rejection.error) for rejection in reader.rejected] == expected
        assert all(rejection.error.__traceback__ is None for rejection in reader.rejected), "tracebacks retain frames"
        assert sum(proxy.bytes_received for proxy in proxies) < MAX_REQUEST_BYTES
