"""`unibus.Bot` on a real bus."""

import asyncio
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, aclosing
from datetime import date
from itertools import islice
from pathlib import Path
from typing import Any

import pytest

from tests.support.advice import follow
from tests.support.cli import CliUser
from tests.support.polling import wait_until
from unibus import Bot, Message, Request, connect, sync
from unibus._errors import BrokerUnavailableError
from unibus.client._config.identity_file import new_identity
from unibus.client._reading.decryptor import FrameDecryptor
from unibus.errors import CursorInUseError, InvalidInputError, ReplyTimeoutError, RequestDeclinedError, UnknownUserError
from unibus.testing import TemporaryBus

pytestmark = pytest.mark.changes_bus

TIMEOUT = 60
FAILED = "The command {} failed or timed out. The bot's log has the details."


def echo_bot(**options: Any) -> Bot:
    bot = Bot(**options)

    @bot.on_message
    async def echo(message: Message) -> None:
        await message.reply(message.text)

    return bot


def replies(room: sync.Room) -> list[str]:
    """Wait until the bot has caught up, and return all of its replies."""
    marker = room.send("marker")
    next(message for message in room.messages(marker, timeout=TIMEOUT) if message.reply_to == marker.id)
    return [message.text for message in room.history() if message.reply_to and message.text != "marker"]


def ask(room: sync.Room, text: str) -> str:
    sent = room.send(text)
    return next(message.text for message in room.messages(sent, timeout=TIMEOUT) if message.reply_to == sent.id)


def test_resumes_and_skips_old_own_and_removed_senders(bus: TemporaryBus, room: sync.Room, handle: str) -> None:
    bot = echo_bot()
    room.send("before the first run")
    with bus.run_bot(bot, handle):
        room.send("one")
        assert replies(room) == ["one"]
    room.add("bob")
    with sync.connect(profile=bus.profile("bob")) as bob:
        bob.room(room.id).send("from a removed member")
    room.remove("bob")
    room.send("two")
    new_room = room.client.create_room("added while stopped")
    new_room.add(handle)
    new_room.send("three")
    with bus.run_bot(bot, handle):
        assert (replies(room), replies(new_room)) == (["one", "two"], ["three"])


@pytest.mark.parametrize("queue", [None, "q"])
def test_says_once_why_it_skips_its_author(
    bus: TemporaryBus, room: sync.Room, handle: str, caplog: pytest.LogCaptureFixture, queue: str | None
) -> None:
    with bus.run_bot(echo_bot(queue=queue), handle), sync.connect(profile=bus.profile(handle)) as author:
        assert ask(room, "one") == "one"
        assert replies(room) == ["one"]
        assert "include_own" not in caplog.text
        for text in ("hello", "anyone?"):
            author.room(room.id).send(text)
        assert replies(room) == ["one"]
    assert caplog.text.count("include_own=True") == 1


def test_skips_the_backlog_of_a_revoked_device(bus: TemporaryBus, room: sync.Room, handle: str, tmp_path: Path) -> None:
    bot, laptop = echo_bot(), new_identity(tmp_path / "laptop.nk")
    with bus.run_bot(bot, handle):
        assert replies(room) == []
    devices = room.client.devices
    devices.add("laptop", laptop)
    with sync.connect(bus.url, laptop) as thief:
        thief.room(room.id).send("from a thief")
    devices.revoke("laptop")
    room.send("from the owner")
    with bus.run_bot(bot, handle):
        assert replies(room) == ["from the owner"]


def test_serves_rooms_only_while_it_is_a_member(bus: TemporaryBus, handle: str) -> None:
    with bus.run_bot(echo_bot(), handle):
        room = bus.room.client.create_room("new")
        for _ in range(2):
            room.send("not a member")
            time.sleep(1)  # records have timestamps in whole seconds
            room.add(handle)
            assert replies(room) == []
            room.remove(handle)


def test_room_with_an_allowed_name_is_not_served(bus: TemporaryBus, room: sync.Room, handle: str) -> None:
    bot = echo_bot(rooms=[room.name])
    with sync.connect(profile=bus.profile("bob")) as attacker:
        with bus.run_bot(bot, handle):
            fake = attacker.create_room(room.name)
            fake.add(handle)
            fake.send("attack")
            replies(room)
        with bus.run_bot(bot, handle):
            replies(room)
        assert [message.handle for message in fake.history()] == ["bob"]


@pytest.mark.parametrize(
    ("allow", "ran"),
    [(["bob"], ["bob"]), (["role:owner"], ["alice"]), (["role:member"], ["alice", "bob"]), ([], [])],
)
def test_command_allow(
    bus: TemporaryBus, room: sync.Room, handle: str, allow: list[str], ran: list[str], caplog: pytest.LogCaptureFixture
) -> None:
    bot = echo_bot()

    @bot.command("deploy", allow=allow)
    async def deploy(message: Message, _: str) -> None:
        await message.reply(message.handle)

    room.add("bob")
    with bus.run_bot(bot, handle), sync.connect(profile=bus.profile("bob")) as bob:
        room.send("/deploy")
        bob.room(room.id).send("/deploy")
        assert replies(room) == ran
    assert caplog.text.count("not in the allow list") == 2 - len(ran)


def test_bot_allow_covers_every_handler(bus: TemporaryBus, room: sync.Room, handle: str) -> None:
    bot = echo_bot(allow=["alice"])

    @bot.command("deploy", allow=["bob"])
    async def deploy(message: Message, _: str) -> None:
        await message.reply("deployed")

    @bot.on_request
    async def answer(_: Request) -> str:
        return "secret"

    room.add("bob")
    with bus.run_bot(bot, handle), sync.connect(profile=bus.profile("bob")) as bob:
        bobs_room = bob.room(room.id)
        bobs_room.send("/deploy")
        bobs_room.send("hello")
        with pytest.raises(RequestDeclinedError, match="not allowed"):
            bobs_room.request(handle, "", timeout=TIMEOUT)
        assert room.request(handle, "", timeout=TIMEOUT) == b"secret"
        assert replies(room) == []


def test_allow_rejects_what_anyone_could_become(bus: TemporaryBus, handle: str) -> None:
    with pytest.raises(InvalidInputError, match="role:owner"):
        Bot(allow=["role:admin"])
    bot, admin = Bot(), bus.profile("alice").identity

    @bot.command("deploy", allow=["carol"])
    async def deploy(*_: object) -> None:
        pass

    with pytest.raises(InvalidInputError, match="'carol', who is not a user") as raised, bus.run_bot(bot, handle):
        pass
    follow(CliUser(admin.parent, bus.url), raised.value.message, "user invite", "--identity", admin.name)
    with bus.run_bot(bot, handle):
        pass


def test_direct_rooms_of_allowed_users_are_accepted_with_their_first_message(
    bus: TemporaryBus, room: sync.Room, handle: str, caplog: pytest.LogCaptureFixture
) -> None:
    bot = echo_bot(rooms=[room.name], allow=["bob", "role:member"], accept_direct=True)
    stranger = bus.add_user(f"{handle}-x")
    with bus.run_bot(bot, handle):
        assert replies(room) == []
    with sync.connect(profile=bus.profile("bob")) as bob, sync.connect(profile=stranger) as other:
        unwanted = [other.direct(handle), bob.create_room(f"bob-{handle}")]
        unwanted[1].add(handle)
        sent = bob.direct(handle).send("first")
        time.sleep(1.05 - time.time() % 1)  # records have whole seconds
        with bus.run_bot(bot, handle):
            assert next(bob.direct(handle).messages(sent, timeout=TIMEOUT)).text == "first"
            while caplog.text.count("has invited the bot") < len(unwanted):
                time.sleep(0.01)
        assert all(f"unibus room accept {item.id}" in caplog.text for item in unwanted)
    with sync.connect(profile=bus.profile(handle)) as client:
        assert len(client.invitations()) == len(unwanted)


def test_bots_skip_each_other(bus: TemporaryBus, room: sync.Room, handle: str) -> None:
    room.add("bob")
    with bus.run_bot(echo_bot(), handle), bus.run_bot(echo_bot(name=handle, rooms=[room.id]), "bob"):
        for text in ("hello", "again"):  # each bot reads the other's reply before the second message
            sent = room.send(text)
            assert [message.reply_to for message in room.messages(sent, limit=2, timeout=TIMEOUT)] == [sent.id] * 2
    assert [message.bot for message in room.history()] == [False, True, True] * 2


def test_chain_of_bots_is_cut_off(
    bus: TemporaryBus, room: sync.Room, handle: str, caplog: pytest.LogCaptureFixture
) -> None:
    forwarder = Bot(handle, rooms=[room.id], include_bots=True)

    @forwarder.on_message
    async def forward(message: Message) -> None:
        if message.bot:
            await (await forwarder.client.room(room.id)).send(message.text)  # not a reply

    room.add("bob")
    with bus.run_bot(echo_bot(include_bots=True), handle), bus.run_bot(forwarder, "bob"):
        for text in ("hello", "again"):
            chain = room.messages(room.send(text), limit=5, timeout=TIMEOUT)
            assert [(message.text, message.bot_depth) for message in chain] == [(text, n) for n in range(1, 6)]
    assert "cut off a chain of 5 bot messages" in caplog.text


def test_three_bots_that_answer_everything(bus: TemporaryBus, room: sync.Room, handle: str) -> None:
    with ExitStack() as stack:
        for number in range(3):
            bus.add_user(user := f"{handle}-{number}")
            room.add(user)
            stack.enter_context(bus.run_bot(echo_bot(include_bots=True), user))
        room.send("hello")
        for _ in range(5):  # once all have answered a marker, they have handled everything before it
            sent = room.send("marker")
            answers = (message for message in room.messages(sent, timeout=TIMEOUT) if message.reply_to == sent.id)
            assert len(list(islice(answers, 3))) == 3
    count = sum(message.bot and message.text == "hello" for message in room.messages("start", follow=False))
    assert 21 <= count <= 33  # the order decides; with only the depth limited, it is 93


def test_bot_hands_out_tasks_and_collects_the_results(bus: TemporaryBus, room: sync.Room, handle: str) -> None:
    manager, tasks = Bot(handle, rooms=[room.id], include_bots=True), [str(number) for number in range(8)]

    @manager.on_message
    async def manage(message: Message) -> None:
        if message.text == "go":
            await message.reply("plan")
        elif message.text == "plan":
            for task in tasks:
                await message.reply(task)
        else:
            await message.reply(f"got {message.text}")

    worker = Bot(include_bots=True)

    @worker.on_message
    async def work(message: Message) -> None:
        if message.bot:
            await message.reply(message.text)

    room.add("bob")
    with bus.run_bot(manager, "bob"), bus.run_bot(worker, handle):
        results = (message for message in room.messages(room.send("go"), timeout=TIMEOUT) if message.bot_depth == 5)
        assert [message.text for message in islice(results, len(tasks))] == [f"got {task}" for task in tasks]


def test_help_lists_the_senders_commands(bus: TemporaryBus, room: sync.Room, handle: str) -> None:
    bot = echo_bot(prefix="!")

    @bot.command("status")
    async def status(*_: object) -> None:
        """Show the status.

        Notes for developers.
        """

    @bot.command("ping")
    @bot.command("deploy", allow=["bob"])
    async def undocumented(*_: object) -> None:
        pass

    with bus.run_bot(bot, handle):
        room.send("!help")
        assert replies(room) == ["!ping\n!status - Show the status."]


def test_failing_handlers(bus: TemporaryBus, room: sync.Room, handle: str, caplog: pytest.LogCaptureFixture) -> None:
    bot = echo_bot()
    group = ExceptionGroup("tasks", [ValueError(), ExceptionGroup("more tasks", [BrokerUnavailableError()])])
    failures = [ValueError(), asyncio.CancelledError(), SystemExit(), group, BrokerUnavailableError()]

    @bot.command("fail")
    async def fail(message: Message, text: str) -> None:
        if failures:
            raise failures.pop(0)
        await message.reply(text)

    @bot.on_request
    async def parse(request: Request) -> str:
        return str(int(request.text))

    with bus.run_bot(bot, handle):
        with pytest.raises(RequestDeclinedError, match=r": the handler failed$"):
            room.request(handle, "secret", timeout=TIMEOUT)
        assert room.request(handle, "07", timeout=TIMEOUT) == b"7"
        for text in ("/fail", "/fail", "/fail", "/fail is retried", "/failure"):
            room.send(text)
        assert replies(room) == [*[FAILED.format("/fail")] * 3, "is retried", "/failure"]
    assert sum(record.name == "unibus.bot" and bool(record.exc_info) for record in caplog.records) == 4


@pytest.mark.parametrize("queue", [None, "commands"])
def test_commands_without_effect_are_answered(
    bus: TemporaryBus, room: sync.Room, handle: str, queue: str | None, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO", "unibus.bot")
    bot = Bot(queue=queue, attempts=2, include_bots=True, accept_direct=True)
    calls = list[str]()

    @bot.command("echo")
    @bot.command("up")
    @bot.command("deploy", allow=["bob"])
    async def echo(message: Message, text: str) -> None:
        await message.reply(text)

    @bot.command("UP")
    async def fail(_: Message, text: str) -> None:
        calls.append(text)
        raise ValueError("secret")

    with bus.run_bot(bot, handle):
        assert (ask(room, "/Echo a"), ask(room, "/up b")) == ("a", "b")
        room.send("/UP", bot_depth=1)
        assert ask(room, "/UP crash") == FAILED.format("/UP")
        assert calls.count("crash") == (2 if queue else 1)
        assert ask(room, "/ecoh") == "Unknown command /ecoh. Did you mean /echo?"
        for text in ("/ecoh", "/weather", "/deplyo", "/etc/hosts"):
            room.send(text)
        ask(room, "/echo done")
        assert sum(message.handle == handle for message in room.history()) == 5
        assert ask(room.client.direct(handle), "/weather") == "Unknown command /weather. Send /help for a list."
    assert caplog.text.count("unknown command /weather") == 2


@pytest.mark.parametrize(
    ("text", "notice"), [("/fial", "Unknown command /fial. Did you mean /fail?"), ("/fail", FAILED.format("/fail"))]
)
def test_notice_reads_no_earlier_frames(
    bus: TemporaryBus, room: sync.Room, handle: str, monkeypatch: pytest.MonkeyPatch, text: str, notice: str
) -> None:
    bot = Bot()

    @bot.command("fail")
    async def fail(_: Message, _text: str) -> None:
        raise ValueError

    for number in range(20):
        room.send(f"report {number}")
    decrypt = FrameDecryptor.decrypt
    frames = []

    async def count_frame(*arguments: Any, **options: Any) -> Any:
        frames.append(arguments)
        return await decrypt(*arguments, **options)

    with bus.run_bot(bot, handle):
        ask(room, "/help")  # the bot has then caught up
        monkeypatch.setattr(FrameDecryptor, "decrypt", count_frame)
        assert ask(room, text) == notice
    assert 2 <= len(frames) <= 5  # the command and the notice, for both readers, and the bot's own help


@pytest.mark.parametrize("queue", [None, "commands"])
def test_command_that_times_out_is_answered(bus: TemporaryBus, room: sync.Room, handle: str, queue: str | None) -> None:
    bot = Bot(queue=queue, attempts=2, handler_timeout=0.01)
    calls = list[str]()

    @bot.command("hang")
    async def hang(_: Message, text: str) -> None:
        calls.append(text)
        await asyncio.Future()

    with bus.run_bot(bot, handle):
        assert ask(room, "/hang") == FAILED.format("/hang")
        assert len(calls) == (2 if queue else 1)
    assert sum(message.handle == handle for message in room.history()) == 1


def test_hanging_handler_is_cancelled(
    bus: TemporaryBus, room: sync.Room, handle: str, caplog: pytest.LogCaptureFixture
) -> None:
    bot, calls = Bot(handler_timeout=0.01), threading.Semaphore(0)

    @bot.on_message
    async def hang(_: Message) -> None:
        calls.release()
        await asyncio.Future()

    with bus.run_bot(bot, handle):
        for _ in range(2):
            room.send("")
            assert calls.acquire(timeout=TIMEOUT)
    assert "failed: timed out after 0.01 s" in caplog.text


def test_running_handler_finishes_once_at_shutdown(bus: TemporaryBus, room: sync.Room, handle: str) -> None:
    bot, started, finished = echo_bot(), threading.Event(), list[str]()

    @bot.command("slow")
    async def slow(_: Message, text: str) -> None:
        started.set()
        await asyncio.sleep(0.5)
        finished.append(text)

    with bus.run_bot(bot, handle):
        room.send("/slow job")
        assert started.wait(TIMEOUT)
    assert finished == ["job"]
    with bus.run_bot(bot, handle):
        replies(room)
    assert finished == ["job"]


def test_second_instance_fails(bus: TemporaryBus, room: sync.Room, handle: str) -> None:
    with bus.run_bot(echo_bot(), handle):
        replies(room)
        with pytest.raises(CursorInUseError):
            asyncio.run(echo_bot().serve(bus.profile(handle)))


async def test_revocation_ends_the_bot(bus: TemporaryBus, room: sync.Room, handle: str) -> None:
    def revoke() -> None:
        room.client.admin.revoke_user(handle)

    with pytest.raises(UnknownUserError):
        await echo_bot().serve(bus.profile(handle), on_ready=revoke)


@pytest.mark.parametrize("seconds", [0, pytest.param(70, marks=[pytest.mark.slow, pytest.mark.timeout(300)])])
def test_outlives_an_outage(bus: TemporaryBus, room: sync.Room, handle: str, seconds: int) -> None:
    late_bot, ready = Bot("late"), threading.Event()

    async def start_during_outage() -> None:
        task = asyncio.create_task(late_bot.serve(bus.profile(handle), on_ready=ready.set))
        await asyncio.sleep(seconds + 0.5)
        bus.start()
        assert await asyncio.to_thread(ready.wait, TIMEOUT)
        task.cancel()

    with bus.run_bot(echo_bot(), handle):
        replies(room)
        bus.stop()
        asyncio.run(start_during_outage())
        room.send("back")
        assert replies(room) == ["back"]


async def test_requests_replies_and_signals_carry_json(bus: TemporaryBus, room: sync.Room, handle: str) -> None:
    bot = Bot()

    @bot.on_request
    async def book(request: Request) -> dict[str, object]:
        await (await bot.client.room(room.id)).signal([request.json()])
        return {"until": date(2026, 2, 1)}

    with bus.run_bot(bot, handle):
        async with connect(profile=bus.profile("alice")) as client:
            alice = await client.room(room.id)
            async with aclosing(alice.signals()) as signals:
                signal = asyncio.ensure_future(anext(signals))
                reply = await alice.request(handle, {"from": date(2026, 1, 31)}, timeout=TIMEOUT)
                assert reply == b'{"until":"2026-02-01"}'
                assert (await signal).json() == [{"from": "2026-01-31"}]


@pytest.mark.parametrize("queue", [None, "replicas"])
def test_concurrency_applies_to_requests(bus: TemporaryBus, room: sync.Room, handle: str, queue: str | None) -> None:
    bot = Bot(queue=queue, concurrency=3)
    three_running = asyncio.Barrier(3)
    running: set[str] = set()

    @bot.on_request
    async def answer(request: Request) -> str:
        running.add(request.text)
        assert len(running) <= 3
        await three_running.wait()
        await bot.client.users()  # a round trip, during which a fourth handler could start
        running.remove(request.text)
        return request.text

    with bus.run_bot(bot, handle), ThreadPoolExecutor(9) as threads:
        answers = threads.map(lambda text: room.request(handle, text, timeout=TIMEOUT), "abcdefghi")
        assert b"".join(answers) == b"abcdefghi"


def test_request_outlasts_anothers_outage_and_the_shutdown(
    bus: TemporaryBus, room: sync.Room, handle: str, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO", "unibus.bot")
    bot = Bot(concurrency=2, shutdown_timeout=TIMEOUT)
    started = threading.Event()
    failed = threading.Event()

    @bot.on_request
    async def answer(request: Request) -> str:
        if request.text == "outage":
            failed.set()
            raise BrokerUnavailableError
        started.set()
        await asyncio.to_thread(wait_until, lambda: "stopping" in caplog.text, "the shutdown")
        return "finished"

    with ThreadPoolExecutor() as threads, bus.run_bot(bot, handle):
        slow = threads.submit(room.request, handle, "slow", timeout=TIMEOUT)
        assert started.wait(TIMEOUT)
        while not failed.is_set():
            with pytest.raises(ReplyTimeoutError):
                room.request(handle, "outage", timeout=0.2)
    assert slow.result() == b"finished"


async def test_concurrency_without_an_effect_is_refused() -> None:
    with pytest.raises(InvalidInputError, match="at least 1"):
        Bot(concurrency=0)
    with pytest.raises(InvalidInputError, match="applies only to requests"):
        await echo_bot(concurrency=2).serve()
