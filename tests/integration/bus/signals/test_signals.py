"""Signals and request/reply reach current room members and are never stored."""

import asyncio

import pytest

from tests.integration.bus.signals.listeners import listen_for_signals, serve_requests
from tests.support.builders import user
from tests.support.clients import TIMEOUT, BusEndpoint, tail
from tests.support.internal_errors import fail_once
from tests.support.internals import context_of
from tests.support.processes import kill_nats_server
from unibus.client._nats.manager import MAX_PINNED_ROOMS
from unibus.client._signals.rules import MAX_SIGNAL_BYTES
from unibus.client._signals.subscriptions import SignalSubscriptions
from unibus.errors import (
    ForbiddenError,
    InvalidInputError,
    LimitReachedError,
    NoRespondersError,
    NotFoundError,
    ReplyTimeoutError,
    RequestDeclinedError,
    TooLargeError,
    UnknownUserError,
)


async def test_signals_arrive_after_an_internal_error(endpoint: BusEndpoint, monkeypatch, caplog) -> None:
    await endpoint.bootstrap("bob")
    async with endpoint.connect_as("ada") as ada, endpoint.connect_as("bob") as bob:
        plans = await ada.create_room("plans")
        await plans.add("bob")
        fail_once(monkeypatch, SignalSubscriptions, "_subscribe")
        async with listen_for_signals(await bob.room("plans")) as listener:
            await plans.signal("typing")
            assert (await listener.next()).text == "typing"
    assert "RuntimeError: injected" in caplog.text


async def test_signals_are_delivered_and_not_stored(endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap("bob", "rex", "eve")
    async with (
        asyncio.timeout(TIMEOUT),
        endpoint.connect_as("ada") as ada,
        endpoint.connect_as("bob") as bob,
        endpoint.connect_as("rex") as rex,
    ):
        plans = await ada.create_room("plans")
        await plans.add("bob")
        await plans.add("rex", "reader")
        bob_room, rex_room = await bob.room("plans"), await rex.room("plans")
        async with (
            listen_for_signals(plans) as ada_listener,
            listen_for_signals(bob_room) as bob_listener,
            listen_for_signals(rex_room) as rex_listener,
        ):
            await bob_room.signal("typing-so-nobody-stores-it")
            for listener in (ada_listener, rex_listener):
                signal = await listener.next()
                assert (signal.room_id, signal.sender_id, signal.handle) == (plans.id, user("bob"), "bob")
                assert signal.text == "typing-so-nobody-stores-it"
            await plans.signal(b"\xff\x00")
            assert (await bob_listener.next()).data == (await rex_listener.next()).data == b"\xff\x00"
            assert ada_listener.empty
            with pytest.raises(ForbiddenError, match="you are a reader"):
                await rex_room.signal("me too")
            with pytest.raises(TooLargeError):
                await plans.signal(bytes(MAX_SIGNAL_BYTES + 1))
            await plans.signal(bytes(MAX_SIGNAL_BYTES))
            assert len((await bob_listener.next()).data) == MAX_SIGNAL_BYTES
        async with tail(bob_room) as reader:
            await plans.send("kept")
            assert await reader.wait_for(1) == ["kept"]
            assert [message.position.sequence for message in reader.messages] == [1]
    assert b"typing-so-nobody-stores-it" not in endpoint.bytes_on_disk()
    assert b".sig." not in endpoint.bytes_on_disk()


async def test_request_reaches_only_its_recipient(endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap("bob", "cyd", "rex")
    async with (
        asyncio.timeout(TIMEOUT),
        endpoint.connect_as("ada") as ada,
        endpoint.connect_as("bob") as bob,
        endpoint.connect_as("cyd") as cyd,
        endpoint.connect_as("rex") as rex,
    ):
        plans = await ada.create_room("plans")
        for name in ("bob", "cyd"):
            await plans.add(name)
        await plans.add("rex", "reader")
        bob_room, cyd_room = await bob.room("plans"), await cyd.room("plans")
        async with serve_requests(bob_room) as bob_requests, serve_requests(cyd_room, silent=True) as cyd_requests:
            replies = await asyncio.gather(
                *(plans.request("bob", f"are you there {n}", timeout=TIMEOUT) for n in range(20))
            )
            assert replies == [b"ARE YOU THERE %d" % n for n in range(20)]
            assert {request.handle for request in bob_requests} == {"ada"}
            assert cyd_requests == []
            with pytest.raises(ReplyTimeoutError, match=r"cyd did not reply within 0\.2 s"):
                await plans.request("cyd", "and you?", timeout=0.2)
            assert await cyd_room.request("bob", "hi", timeout=TIMEOUT) == b"HI"
            assert [request.text for request in cyd_requests] == ["and you?"]  # it arrived before bob's reply
        with pytest.raises(ForbiddenError, match="rex cannot reply without write access"):
            await plans.request("rex", "hello?")
        with pytest.raises(InvalidInputError):
            await plans.request("ada", "hello?")
        with pytest.raises(NotFoundError):
            await plans.request("zoe", "hello?")
        with pytest.raises(ForbiddenError):
            await (await rex.room("plans")).request("bob", "hello?")


async def test_no_responders_and_declined_are_distinct_errors(endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap("bob")
    async with asyncio.timeout(TIMEOUT), endpoint.connect_as("ada") as ada, endpoint.connect_as("bob") as bob:
        plans = await ada.create_room("plans")
        await plans.add("bob")
        bob_room = await bob.room("plans")
        with pytest.raises(NoRespondersError, match="bob is not listening"):
            await plans.request("bob", "hello?", timeout=TIMEOUT)
        async with listen_for_signals(bob_room):
            with pytest.raises(RequestDeclinedError, match="no request handler is running"):
                await plans.request("bob", "hello?", timeout=TIMEOUT)
        async with serve_requests(bob_room, decline=True):
            with pytest.raises(RequestDeclinedError, match="bob declined the request: ask tomorrow"):
                await plans.request("bob", "hello?", timeout=TIMEOUT)


async def test_finished_request_releases_its_room_slot(endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap("bob")
    async with asyncio.timeout(TIMEOUT), endpoint.connect_as("ada") as ada, endpoint.connect_as("bob") as bob:
        plans = await ada.create_room("plans")
        await plans.add("bob")
        async with serve_requests(await bob.room("plans")):
            assert await plans.request("bob", "one", timeout=TIMEOUT) == b"ONE"
            for number in range(MAX_PINNED_ROOMS - 1):
                context_of(ada).connections.pin_room(f"another room {number}")
            await (await context_of(ada).connections.acquire()).close()
            assert await plans.request("bob", "two", timeout=TIMEOUT) == b"TWO"
            context_of(ada).connections.pin_room("the last one")
            with pytest.raises(LimitReachedError):
                await plans.request("bob", "three")


async def test_newly_added_member_can_listen(endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap("bob")
    async with asyncio.timeout(TIMEOUT), endpoint.connect_as("ada") as ada, endpoint.connect_as("bob") as bob:
        plans, party = await ada.create_room("plans"), await ada.create_room("party")
        await plans.add("bob")
        async with listen_for_signals(await bob.room("plans")) as plans_listener:
            await plans.signal("one")
            assert (await plans_listener.next()).text == "one"
            await party.add("bob", "reader")
            bob_room = await bob.room("party")
            async with listen_for_signals(bob_room) as party_listener:
                await party.signal("two")
                assert (await party_listener.next()).text == "two"
                await party.set_role("bob", "member")
                async with serve_requests(bob_room):
                    assert await party.request("bob", "now?", timeout=TIMEOUT) == b"NOW?"
                    await party.signal("three")
                    assert (await party_listener.next()).text == "three"
            await (await bob.room("plans")).listen()
            await plans.signal("four")
            assert (await plans_listener.next()).text == "four"


async def test_removal_stops_signals_and_requests(endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap("bob", "cyd")
    async with (
        asyncio.timeout(TIMEOUT),
        endpoint.connect_as("ada") as ada,
        endpoint.connect_as("bob") as bob,
        endpoint.connect_as("cyd") as cyd,
    ):
        plans = await ada.create_room("plans")
        await plans.add("bob", "reader")
        await plans.add("cyd")
        bob_room, cyd_room = await bob.room("plans"), await cyd.room("plans")
        async with (
            listen_for_signals(bob_room) as bob_listener,
            listen_for_signals(cyd_room) as cyd_listener,
            serve_requests(plans, silent=True),
        ):
            await plans.signal("all of you")
            assert (await bob_listener.next()).text == (await cyd_listener.next()).text == "all of you"
            request_task = asyncio.create_task(cyd_room.request("ada", "may I stay?", timeout=TIMEOUT))
            connection = await context_of(bob).connections.acquire()
            await plans.remove("bob")
            # The server has already disconnected bob, but his client notices slightly later.
            await connection.closed.wait()
            assert isinstance(await bob_listener.wait_error(), NotFoundError)
            await plans.signal("without bob")
            assert (await cyd_listener.next()).text == "without bob"
            await plans.remove("cyd")
            with pytest.raises(NotFoundError):
                await request_task
            assert isinstance(await cyd_listener.wait_error(), NotFoundError)
            with pytest.raises(NotFoundError):
                await cyd_room.signal("still here?")
        assert bob_listener.empty
        await plans.add("bob")
        async with listen_for_signals(bob_room) as new_listener:
            await plans.signal("welcome back")
            assert (await new_listener.next()).text == "welcome back"


async def test_demoted_member_can_listen_but_not_send(endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap("bob")
    async with asyncio.timeout(TIMEOUT), endpoint.connect_as("ada") as ada, endpoint.connect_as("bob") as bob:
        plans = await ada.create_room("plans")
        await plans.add("bob")
        bob_room = await bob.room("plans")
        async with listen_for_signals(bob_room) as bob_listener, serve_requests(bob_room):
            assert await plans.request("bob", "here?", timeout=TIMEOUT) == b"HERE?"
            connection = await context_of(bob).connections.acquire()
            await plans.set_role("bob", "reader")
            await connection.closed.wait()
            with pytest.raises(ForbiddenError):
                await bob_room.signal("am I?")
            with pytest.raises(ForbiddenError):
                await plans.request("bob", "here?")
            # Signals are lost until bob's client has reconnected.
            while bob_listener.empty:
                await plans.signal("listen")
                await asyncio.sleep(0.02)
            assert (await bob_listener.next()).text == "listen"
            await plans.set_role("bob", "member")
            assert (await bob_room.send("I may speak again")).offset == 0
            async with listen_for_signals(plans) as ada_listener:
                await bob_room.signal("back")
                assert (await ada_listener.next()).text == "back"


async def test_archived_room_rejects_signals(endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap("bob")
    async with asyncio.timeout(TIMEOUT), endpoint.connect_as("ada") as ada, endpoint.connect_as("bob") as bob:
        plans = await ada.create_room("plans")
        await plans.add("bob")
        async with listen_for_signals(await bob.room("plans")) as bob_listener:
            await plans.archive()
            assert isinstance(await bob_listener.wait_error(), ForbiddenError)
        with pytest.raises(ForbiddenError, match="archived"):
            await plans.signal("anybody?")


async def test_revocation_stops_signals_and_requests(endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap("bob")
    async with asyncio.timeout(TIMEOUT), endpoint.connect_as("ada") as ada, endpoint.connect_as("bob") as bob:
        plans = await ada.create_room("plans")
        await plans.add("bob")
        bob_room = await bob.room("plans")
        async with listen_for_signals(bob_room) as bob_listener, serve_requests(plans, silent=True) as requests:
            request_task = asyncio.create_task(bob_room.request("ada", "may I stay?", timeout=TIMEOUT))
            async with listen_for_signals(plans) as ada_listener:
                while not requests:
                    await bob_room.signal("asked?")
                    await ada_listener.next()
            await ada.admin.revoke_user("bob")
            assert isinstance(await bob_listener.wait_error(), UnknownUserError)
            with pytest.raises(UnknownUserError):
                await request_task


@pytest.mark.deadlines("real")  # a login during the restart must fail before the client gives up
async def test_listening_resumes_after_a_broker_crash(endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap("bob")
    async with asyncio.timeout(TIMEOUT), endpoint.connect_as("ada") as ada, endpoint.connect_as("bob") as bob:
        plans = await ada.create_room("plans")
        await plans.add("bob")
        bob_room = await bob.room("plans")
        async with listen_for_signals(bob_room) as bob_listener, serve_requests(bob_room):
            await plans.signal("before")
            assert (await bob_listener.next()).text == "before"
            connection = await context_of(bob).connections.acquire()
            kill_nats_server(endpoint.data_dir)
            await connection.closed.wait()
            await bob_room.listen()
            await plans.signal("after")
            assert (await bob_listener.next()).text == "after"
            assert await plans.request("bob", "still here?", timeout=TIMEOUT) == b"STILL HERE?"
