"""Clients reject invalid signals even if the server lets anyone publish anything."""

import asyncio
import secrets
import time
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, aclosing, asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest
from nats.aio.msg import Msg

from tests.integration.bus.signals.listeners import SignalListener, listen_for_signals, serve_requests
from tests.support.broker.harness import Member, MemberConnection
from tests.support.builders import identity, user, user_key
from tests.support.bus import run_bus
from tests.support.clients import TIMEOUT, BusEndpoint, tail
from tests.support.internals import context_of, directory_of, state_of
from unibus import Client, Room
from unibus._errors import FrameInvalidError, FrameReplayedError, LogRolledBackError, OldEpochError, SignalStaleError
from unibus.client._signals.rules import (
    ID_BYTES,
    MAX_SIGNAL_AGE,
    MAX_SIGNAL_BYTES,
    MAX_SIGNAL_FRAME_BYTES,
    REPLY,
    REQUEST,
)
from unibus.client._signals.signals import MAX_QUEUED_SIGNALS
from unibus.crypto.frames import (
    MESSAGE_PURPOSE,
    FrameContent,
    Purpose,
    open_frame,
    read_envelope,
    seal_frame,
    signal_purpose,
)
from unibus.crypto.roomkey import derive_pairwise_key
from unibus.model.subjects import ALL, room_messages, room_signals


@dataclass
class Scenario:
    """A room with ada, bob and cyd. `attacker` can publish and subscribe to any subject."""

    endpoint: BusEndpoint
    ada: Client
    bob: Client
    plans: Room
    bob_room: Room
    attacker: MemberConnection

    async def seal(
        self,
        *parts: bytes,
        by: str = "cyd",
        purpose: Purpose | None = None,
        age: float = 0.0,
        session: bytes | None = None,
        room: Room | None = None,
    ) -> bytes:
        """Seal a frame as `by`, with ada's current heads. The defaults give a valid signal."""
        room, purpose = room or self.plans, purpose or signal_purpose(ALL)
        state = state_of(room)
        key = await context_of(self.ada).keyring.get_key(state, state.epoch.number)
        content = FrameContent(int((time.time() - age) * 1000), state.head, directory_of(self.ada).head, parts)
        ref = state.epoch_ref(state.epoch.number)
        session = session or secrets.token_bytes(16)
        if purpose.context in directory_of(self.ada).users:
            key = derive_pairwise_key(key, user_key(by), directory_of(self.ada).user_keys[purpose.context][-1].public)
        return seal_frame(identity(by).signing, key, ref, session, 0, content, purpose).data

    async def publish(self, frame: bytes, *, by: str = "cyd", to: str = ALL) -> None:
        """Publish `frame` as a signal of `by`."""
        await self.attacker.client.publish(room_signals(self.plans.id, user(by), to), frame)

    async def eavesdrop(self, subject: str) -> asyncio.Queue[Msg]:
        queue: asyncio.Queue[Msg] = asyncio.Queue()

        async def on_message(message: Msg) -> None:
            queue.put_nowait(message)

        await self.attacker.client.subscribe(subject, cb=on_message)
        await self.attacker.client.flush()
        await self.attacker.client.flush()
        return queue


@pytest.fixture
async def scenario(data_dir: Path) -> AsyncIterator[Scenario]:
    """A room on a bus with authorization off."""
    async with (
        run_bus(data_dir, users=["ada", "bob", "cyd"], bus_auth="off") as endpoint,
        AsyncExitStack() as stack,
        asyncio.timeout(TIMEOUT),
    ):
        ada = await stack.enter_async_context(endpoint.connect_as("ada"))
        bob = await stack.enter_async_context(endpoint.connect_as("bob"))
        plans = await ada.create_room("plans")
        for name in ("bob", "cyd"):
            await plans.add(name)
        attacker = MemberConnection(Member.named("eve", ada.id))
        await attacker.open((await context_of(ada).api.get_bus()).nats_port, None)
        stack.push_async_callback(attacker.closed.wait)
        stack.push_async_callback(attacker.client.close)
        yield Scenario(endpoint, ada, bob, plans, await bob.room("plans"), attacker)


@asynccontextmanager
async def bob_listener(scenario: Scenario) -> AsyncIterator[SignalListener]:
    """Listen as bob. On exit, assert that no unexpected signal arrived and that a valid one still does."""
    async with listen_for_signals(scenario.bob_room) as listener:
        yield listener
        await scenario.plans.signal("honest")
        assert (await listener.next()).text == "honest"
        assert listener.empty


async def test_replayed_signal_is_rejected(scenario: Scenario) -> None:
    traffic = await scenario.eavesdrop(room_signals(scenario.plans.id))
    async with bob_listener(scenario) as listener:
        await scenario.plans.signal("once")
        assert (await listener.next()).text == "once"
        copy = await traffic.get()
        await scenario.publish(copy.data, by="ada")
        rejection = await listener.next_rejection()
        assert (type(rejection.error), rejection.sender_id, rejection.sequence) == (FrameReplayedError, user("ada"), 0)


@pytest.mark.parametrize(
    ("stale_age", "valid_age"),
    # A signal ages on its way, so each margin is wide where that could change the outcome.
    [(MAX_SIGNAL_AGE + 1, MAX_SIGNAL_AGE - 10), (-MAX_SIGNAL_AGE - 10, -MAX_SIGNAL_AGE + 1)],
    ids=["old", "ahead"],
)
async def test_stale_signal_is_rejected(scenario: Scenario, stale_age: float, valid_age: float) -> None:
    async with bob_listener(scenario) as listener:
        await scenario.publish(await scenario.seal(b"kept back", age=stale_age))
        assert isinstance((await listener.next_rejection()).error, SignalStaleError)
        await scenario.publish(await scenario.seal(b"in time", age=valid_age))
        assert (await listener.next()).text == "in time"


async def test_messages_and_signals_are_not_interchangeable(scenario: Scenario) -> None:
    async with bob_listener(scenario) as listener, tail(scenario.bob_room) as reader:
        await scenario.publish(await scenario.seal(b"a stored one", purpose=MESSAGE_PURPOSE))
        assert isinstance((await listener.next_rejection()).error, FrameInvalidError)
        await scenario.attacker.client.request(
            room_messages(scenario.plans.id, user("cyd")), await scenario.seal(b"a signal"), timeout=TIMEOUT
        )
        await scenario.plans.send("a message")
        assert await reader.wait_for(1) == ["a message"]
        assert [type(rejection.error) for rejection in reader.rejected] == [FrameInvalidError]


@pytest.mark.parametrize(
    ("parts", "by", "purpose"),
    [
        ((b"x",), "ada", signal_purpose(ALL)),
        ((b"x",), "cyd", signal_purpose(user("bob"))),
        ((b"x",), "cyd", signal_purpose(user("ada"))),
        ((b"x", b"y"), "cyd", signal_purpose(ALL)),
        ((b"x",), "eve", signal_purpose(ALL)),
    ],
    ids=["on another's subject", "for bob", "for ada", "two parts", "from a non-member"],
)
async def test_signal_is_bound_to_sender_and_recipient(
    scenario: Scenario, parts: tuple[bytes, ...], by: str, purpose: Purpose
) -> None:
    async with bob_listener(scenario) as listener:
        publisher = "eve" if by == "eve" else "cyd"
        await scenario.publish(await scenario.seal(*parts, by=by, purpose=purpose), by=publisher)
        assert isinstance((await listener.next_rejection()).error, FrameInvalidError)


async def test_direct_signal_of_an_unknown_kind_is_ignored(scenario: Scenario) -> None:
    async with bob_listener(scenario) as listener, serve_requests(scenario.bob_room) as requests:
        frame = await scenario.seal(b"typing", bytes(ID_BYTES), b"", purpose=signal_purpose(user("bob")))
        await scenario.publish(frame, to=user("bob"))
        await scenario.attacker.client.flush()
        assert await scenario.plans.request("bob", "next") == b"NEXT"
        assert [request.text for request in requests] == ["next"]
        assert listener.rejected.empty()


async def test_malformed_and_oversized_signals_are_rejected(scenario: Scenario) -> None:
    async with bob_listener(scenario) as listener:
        await scenario.publish(b'{"error":{"code":"not-found","message":""}}')
        assert isinstance((await listener.next_rejection()).error, FrameInvalidError)
        await scenario.publish(bytes(MAX_SIGNAL_FRAME_BYTES + 1))
        await scenario.publish(await scenario.seal(bytes(MAX_SIGNAL_BYTES + 1)))
        assert (await listener.next_rejection()).sender_id == user("cyd")
        await scenario.publish(b"short")
        assert isinstance((await listener.next_rejection()).error, FrameInvalidError)


async def test_signal_from_another_room_is_rejected(scenario: Scenario) -> None:
    other = await scenario.ada.create_room("other")
    await other.add("cyd")
    async with bob_listener(scenario) as listener:
        await scenario.publish(await scenario.seal(b"elsewhere", room=other))
        assert isinstance((await listener.next_rejection()).error, FrameInvalidError)


async def test_signal_from_a_removed_member_is_rejected(scenario: Scenario) -> None:
    before = await scenario.seal(b"from before")
    async with bob_listener(scenario) as listener:
        await scenario.plans.remove("cyd")
        await scenario.plans.signal("cyd is gone")
        assert (await listener.next()).text == "cyd is gone"
        await scenario.publish(before)
        assert isinstance((await listener.next_rejection()).error, FrameInvalidError)


async def test_old_epoch_and_unknown_head_are_rejected(scenario: Scenario) -> None:
    state, directory = state_of(scenario.plans), directory_of(scenario.ada)
    key = await context_of(scenario.ada).keyring.get_key(state, 1)
    old = state.epoch_ref(1)
    await scenario.plans.rotate()

    def frame(content: FrameContent) -> bytes:
        sealed = seal_frame(
            identity("cyd").signing, key, old, secrets.token_bytes(16), 0, content, signal_purpose(ALL)
        ).data
        assert read_envelope(sealed).epoch == 1
        return sealed

    now = int(time.time() * 1000)
    forged_head = type(state.head)(state.head.sequence + 7, state.head.digest)
    async with bob_listener(scenario) as listener:
        await scenario.publish(frame(FrameContent(now, state.head, directory.head, (b"x",))))
        assert isinstance((await listener.next_rejection()).error, OldEpochError)
        await scenario.publish(frame(FrameContent(now, forged_head, directory.head, (b"x",))))
        assert isinstance((await listener.next_rejection()).error, LogRolledBackError)


async def test_only_the_recipient_can_read_and_reply_to_a_request(scenario: Scenario) -> None:
    traffic = await scenario.eavesdrop(room_signals(scenario.plans.id, user("ada"), "*"))
    requests = scenario.bob_room.requests()
    async with aclosing(requests), listen_for_signals(scenario.plans) as ada_listener:
        next_request = asyncio.ensure_future(anext(requests))
        await asyncio.sleep(0)
        await scenario.bob_room.listen()
        request_task = asyncio.create_task(scenario.plans.request("bob", "the code?", timeout=TIMEOUT))
        request = await traffic.get()
        key = await context_of(scenario.ada).keyring.get_key(state_of(scenario.plans), 1)
        sealed, envelope = request.data, read_envelope(request.data)
        ref, purpose = state_of(scenario.plans).epoch_ref(1), signal_purpose(user("bob"))
        for other in (key, derive_pairwise_key(key, user_key("cyd"), user_key("ada").public)):
            with pytest.raises(FrameInvalidError, match="cannot decrypt"):  # so no other member can read it
                open_frame(sealed, envelope, other, ref, purpose)
        shared_key = derive_pairwise_key(key, user_key("bob"), user_key("ada").public)
        kind, request_id, text = open_frame(sealed, envelope, shared_key, ref, purpose).messages
        assert (kind, text) == (REQUEST, b"the code?")
        for_ada = signal_purpose(user("ada"))
        await scenario.publish(await scenario.seal(REPLY, request_id, b"1234", purpose=for_ada), to=user("ada"))
        rejection = await ada_listener.next_rejection()
        assert (type(rejection.error), rejection.sender_id) == (FrameInvalidError, user("cyd"))
        for parts in ((REPLY, secrets.token_bytes(ID_BYTES), b"1234"), (REPLY, request_id[:-1], b"1234")):
            await scenario.publish(await scenario.seal(*parts, by="bob", purpose=for_ada), by="bob", to=user("ada"))
        assert isinstance((await ada_listener.next_rejection()).error, FrameInvalidError)
        assert not request_task.done()
        await (await next_request).reply("4711")
        assert await request_task == b"4711"


async def test_redirected_request_is_rejected(scenario: Scenario) -> None:
    async with serve_requests(scenario.bob_room) as requests, bob_listener(scenario) as listener:
        parts = (REQUEST, secrets.token_bytes(ID_BYTES), b"pay 100?")
        for purpose in (signal_purpose(user("ada")), signal_purpose(ALL)):
            await scenario.publish(await scenario.seal(*parts, purpose=purpose), to=user("bob"))
            assert isinstance((await listener.next_rejection()).error, FrameInvalidError)
        assert requests == []


async def test_slow_listener_drops_and_counts_the_oldest_signals(scenario: Scenario) -> None:
    count = MAX_QUEUED_SIGNALS + 40
    slow_signals = scenario.bob_room.signals()
    async with listen_for_signals(scenario.bob_room) as listener:
        first = asyncio.ensure_future(anext(slow_signals))
        await asyncio.sleep(0)
        await scenario.bob_room.listen()
        await scenario.plans.signal("0")
        assert (await first).text == (await listener.next()).text == "0"
        for number in range(1, count + 1):
            await scenario.plans.signal(str(number))
            assert (await listener.next()).text == str(number)
        assert scenario.bob_room.signals_dropped == count - MAX_QUEUED_SIGNALS
        assert (await anext(slow_signals)).text == str(count - MAX_QUEUED_SIGNALS + 1)
    await slow_signals.aclose()
    assert scenario.bob_room.signals_dropped == count - MAX_QUEUED_SIGNALS
