"""Signals and request/reply reach current room members and are never stored."""

import asyncio

import pytest

from tests.integration.e2e.signals.listeners import answering, hearing
from tests.support.builders import user
from tests.support.internals import context_of
from tests.support.people import WAIT, Place, tail
from tests.support.processes import kill_nats_server
from unibus.client._nats.manager import ROOMS_HEARD
from unibus.client._signals.rules import MAX_SIGNAL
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


async def test_signals_reach_who_listens_and_leave_nothing_behind(place: Place) -> None:
    await place.found("bob", "rex", "eve")
    async with asyncio.timeout(WAIT), place.enter("ada") as ada, place.enter("bob") as bob, place.enter("rex") as rex:
        plans = await ada.create_room("plans")
        await plans.add("bob")
        await plans.add("rex", "reader")
        bobs, rexs = await bob.room("plans"), await rex.room("plans")
        async with hearing(plans) as at_ada, hearing(bobs) as at_bob, hearing(rexs) as at_rex:
            await bobs.signal("typing-so-nobody-stores-it")
            for ear in (at_ada, at_rex):
                signal = await ear.next()
                assert (signal.room, signal.sender, signal.handle) == (plans.id, user("bob"), "bob")
                assert signal.text == "typing-so-nobody-stores-it"
            await plans.signal(b"\xff\x00")
            assert (await at_bob.next()).data == (await at_rex.next()).data == b"\xff\x00"
            assert at_ada.silent
            with pytest.raises(ForbiddenError, match="you are a reader"):
                await rexs.signal("me too")
            with pytest.raises(TooLargeError):
                await plans.signal(bytes(MAX_SIGNAL + 1))
            await plans.signal(bytes(MAX_SIGNAL))
            assert len((await at_bob.next()).data) == MAX_SIGNAL
        async with tail(bobs) as stored:
            await plans.send("kept")
            assert await stored.until(1) == ["kept"]
            assert [message.position.sequence for message in stored.got] == [1]
    assert b"typing-so-nobody-stores-it" not in place.bytes_on_disk()
    assert b".sig." not in place.bytes_on_disk()


async def test_a_question_is_heard_and_answered_by_one_member(place: Place) -> None:
    await place.found("bob", "cyd", "rex")
    async with (
        asyncio.timeout(WAIT),
        place.enter("ada") as ada,
        place.enter("bob") as bob,
        place.enter("cyd") as cyd,
        place.enter("rex") as rex,
    ):
        plans = await ada.create_room("plans")
        for name in ("bob", "cyd"):
            await plans.add(name)
        await plans.add("rex", "reader")
        bobs, cyds = await bob.room("plans"), await cyd.room("plans")
        async with answering(bobs) as to_bob, answering(cyds, silent=True) as to_cyd:
            answers = await asyncio.gather(
                *(plans.request("bob", f"are you there {n}", timeout=WAIT) for n in range(20))
            )
            assert answers == [b"ARE YOU THERE %d" % n for n in range(20)]
            assert {question.handle for question in to_bob} == {"ada"}
            assert to_cyd == []
            with pytest.raises(ReplyTimeoutError, match=r"cyd did not reply within 0\.2 s"):
                await plans.request("cyd", "and you?", timeout=0.2)
            assert await cyds.request("bob", "hi", timeout=WAIT) == b"HI"
            assert [question.text for question in to_cyd] == ["and you?"]  # it arrived before bob's reply
        with pytest.raises(ForbiddenError, match="rex cannot reply without write access"):
            await plans.request("rex", "hello?")
        with pytest.raises(InvalidInputError):
            await plans.request("ada", "hello?")
        with pytest.raises(NotFoundError):
            await plans.request("zoe", "hello?")
        with pytest.raises(ForbiddenError):
            await (await rex.room("plans")).request("bob", "hello?")


async def test_who_is_not_there_or_will_not_answer_is_told_apart(place: Place) -> None:
    await place.found("bob")
    async with asyncio.timeout(WAIT), place.enter("ada") as ada, place.enter("bob") as bob:
        plans = await ada.create_room("plans")
        await plans.add("bob")
        bobs = await bob.room("plans")
        with pytest.raises(NoRespondersError, match="bob is not listening"):
            await plans.request("bob", "hello?", timeout=WAIT)
        async with hearing(bobs):
            with pytest.raises(RequestDeclinedError, match="no request handler is running"):
                await plans.request("bob", "hello?", timeout=WAIT)
        async with answering(bobs, decline=True):
            with pytest.raises(RequestDeclinedError, match="bob declined the request: ask tomorrow"):
                await plans.request("bob", "hello?", timeout=WAIT)


async def test_a_room_that_was_asked_in_takes_no_place_from_others(place: Place) -> None:
    await place.found("bob")
    async with asyncio.timeout(WAIT), place.enter("ada") as ada, place.enter("bob") as bob:
        plans = await ada.create_room("plans")
        await plans.add("bob")
        async with answering(await bob.room("plans")):
            assert await plans.request("bob", "one", timeout=WAIT) == b"ONE"
            for number in range(ROOMS_HEARD - 1):
                context_of(ada).link.hold(f"another room {number}")
            await (await context_of(ada).link.connection()).close()
            assert await plans.request("bob", "two", timeout=WAIT) == b"TWO"
            context_of(ada).link.hold("the last one")
            with pytest.raises(LimitReachedError):
                await plans.request("bob", "three")


async def test_being_added_needs_no_more_than_asking_for_the_room(place: Place) -> None:
    await place.found("bob")
    async with asyncio.timeout(WAIT), place.enter("ada") as ada, place.enter("bob") as bob:
        plans, party = await ada.create_room("plans"), await ada.create_room("party")
        await plans.add("bob")
        async with hearing(await bob.room("plans")) as before:
            await plans.signal("one")
            assert (await before.next()).text == "one"
            await party.add("bob", "reader")
            bobs = await bob.room("party")
            async with hearing(bobs) as after:
                await party.signal("two")
                assert (await after.next()).text == "two"
                await party.set_role("bob", "member")
                async with answering(bobs):
                    assert await party.request("bob", "now?", timeout=WAIT) == b"NOW?"
                    await party.signal("three")
                    assert (await after.next()).text == "three"
            await (await bob.room("plans")).listen()
            await plans.signal("four")
            assert (await before.next()).text == "four"


async def test_removal_ends_hearing_and_asking_at_once(place: Place) -> None:
    await place.found("bob", "cyd")
    async with (
        asyncio.timeout(WAIT),
        place.enter("ada") as ada,
        place.enter("bob") as bob,
        place.enter("cyd") as cyd,
    ):
        plans = await ada.create_room("plans")
        await plans.add("bob", "reader")
        await plans.add("cyd")
        bobs, cyds = await bob.room("plans"), await cyd.room("plans")
        async with hearing(bobs) as at_bob, hearing(cyds) as at_cyd, answering(plans, silent=True):
            await plans.signal("all of you")
            assert (await at_bob.next()).text == (await at_cyd.next()).text == "all of you"
            asking = asyncio.create_task(cyds.request("ada", "may I stay?", timeout=WAIT))
            live = await context_of(bob).link.connection()
            await plans.remove("bob")
            # The server has already disconnected bob, but his client notices slightly later.
            await live.gone.wait()
            assert isinstance(await at_bob.end(), NotFoundError)
            await plans.signal("without bob")
            assert (await at_cyd.next()).text == "without bob"
            await plans.remove("cyd")
            with pytest.raises(NotFoundError):
                await asking
            assert isinstance(await at_cyd.end(), NotFoundError)
            with pytest.raises(NotFoundError):
                await cyds.signal("still here?")
        assert at_bob.silent
        await plans.add("bob")
        async with hearing(bobs) as again:
            await plans.signal("welcome back")
            assert (await again.next()).text == "welcome back"


async def test_who_becomes_a_reader_hears_on_and_says_nothing(place: Place) -> None:
    await place.found("bob")
    async with asyncio.timeout(WAIT), place.enter("ada") as ada, place.enter("bob") as bob:
        plans = await ada.create_room("plans")
        await plans.add("bob")
        bobs = await bob.room("plans")
        async with hearing(bobs) as at_bob, answering(bobs):
            assert await plans.request("bob", "here?", timeout=WAIT) == b"HERE?"
            live = await context_of(bob).link.connection()
            await plans.set_role("bob", "reader")
            await live.gone.wait()
            with pytest.raises(ForbiddenError):
                await bobs.signal("am I?")
            with pytest.raises(ForbiddenError):
                await plans.request("bob", "here?")
            # Signals are lost until bob's client has reconnected.
            while at_bob.silent:
                await plans.signal("listen")
                await asyncio.sleep(0.02)
            assert (await at_bob.next()).text == "listen"
            await plans.set_role("bob", "member")
            assert (await bobs.send("I may speak again")).offset == 0
            async with hearing(plans) as at_ada:
                await bobs.signal("back")
                assert (await at_ada.next()).text == "back"


async def test_an_archived_room_carries_no_signals(place: Place) -> None:
    await place.found("bob")
    async with asyncio.timeout(WAIT), place.enter("ada") as ada, place.enter("bob") as bob:
        plans = await ada.create_room("plans")
        await plans.add("bob")
        async with hearing(await bob.room("plans")) as at_bob:
            await plans.archive()
            assert isinstance(await at_bob.end(), ForbiddenError)
        with pytest.raises(ForbiddenError, match="archived"):
            await plans.signal("anybody?")


async def test_revocation_ends_hearing_and_asking(place: Place) -> None:
    await place.found("bob")
    async with asyncio.timeout(WAIT), place.enter("ada") as ada, place.enter("bob") as bob:
        plans = await ada.create_room("plans")
        await plans.add("bob")
        bobs = await bob.room("plans")
        async with hearing(bobs) as at_bob, answering(plans, silent=True) as asked:
            asking = asyncio.create_task(bobs.request("ada", "may I stay?", timeout=WAIT))
            async with hearing(plans) as at_ada:
                while not asked:
                    await bobs.signal("asked?")
                    await at_ada.next()
            await ada.revoke_user("bob")
            assert isinstance(await at_bob.end(), UnknownUserError)
            with pytest.raises(UnknownUserError):
                await asking


async def test_hearing_goes_on_after_the_bus_was_killed(place: Place) -> None:
    await place.found("bob")
    async with asyncio.timeout(WAIT), place.enter("ada") as ada, place.enter("bob") as bob:
        plans = await ada.create_room("plans")
        await plans.add("bob")
        bobs = await bob.room("plans")
        async with hearing(bobs) as at_bob, answering(bobs):
            await plans.signal("before")
            assert (await at_bob.next()).text == "before"
            lost = await context_of(bob).link.connection()
            kill_nats_server(place.data_dir)
            await lost.gone.wait()
            await bobs.listen()
            await plans.signal("after")
            assert (await at_bob.next()).text == "after"
            assert await plans.request("bob", "still here?", timeout=WAIT) == b"STILL HERE?"
