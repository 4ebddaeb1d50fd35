"""A program asks, a person answers, and the room and the program agree on the decision."""

import asyncio
import signal
import sys
from collections.abc import AsyncIterator, Generator
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest
import pytest_asyncio

import unibus.sync
from tests.support.builders import identity
from tests.support.clients import TIMEOUT
from tests.support.polling import eventually
from tests.support.questions import Ops, Team, run_team, say, shift_asker_clock, wait_for_text
from unibus import Bot, Decision, Message, PublishFuture
from unibus._util.tasks import cancel_tasks
from unibus.client._config.profiles import Profile
from unibus.errors import InvalidInputError, NotFoundError, UnavailableError
from unibus.model.headers import TextWithMembers

pytestmark = pytest.mark.asyncio(loop_scope="module")

BLOCKING_ASKER = """
import sys, unibus.sync
try:
    with unibus.sync.connect(sys.argv[1], unibus.Identity.from_seed(sys.argv[2])) as client:
        client.room(sys.argv[3]).ask("Interrupt me?", ["bob"])
except KeyboardInterrupt:
    sys.exit(130)
"""


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def team(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Team]:
    async with run_team(tmp_path_factory.mktemp("questions") / "data", process=True) as team:
        yield team


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def ops(team: Team) -> Ops:
    return await Ops.create(team)


@pytest.mark.parametrize(
    ("choices", "typed", "status", "answer", "closing"),
    [
        (("approve", "deny"), "approve", "approved", "approve", "Approved by bob."),
        (("approve", "deny"), " Approve.\n", "approved", "approve", "Approved by bob."),
        (("approve", "deny"), "deny", "refused", "deny", "Denied by bob."),
        (["Now", "Tonight", "Never"], "now!", "approved", "Now", "Answered by bob: Now"),
        (["Now", "Tonight", "Never"], "tonight", "refused", "Tonight", "Answered by bob: Tonight"),
        ((), "approve", "answered", "approve", "Answered by bob."),
    ],
)
async def test_answer_decides(ops: Ops, choices: list[str], typed: str, status: str, answer: str, closing: str) -> None:
    call, question = await ops.ask(choices=choices)
    reply = await say(ops.bob, typed, question)
    decision = await call
    assert (decision.id, decision.status, decision.answer, decision.reply) == (question, status, answer, reply)
    assert bool(decision) is (status == "approved")
    assert await ops.closings(question) == [closing]


async def test_direct_room_needs_no_approvers_even_before_it_is_accepted(team: Team) -> None:
    room = await team.clients["ada"].direct("bob")
    call = asyncio.create_task(room.ask_text("Which region?"))
    question = await wait_for_text(room, "Which region?")
    await (await team.clients["bob"].accept(room.id)).send(" eu-west.\n", reply_to=question.id)
    assert await call == "eu-west."


async def test_own_user_answers_if_allowed(ops: Ops) -> None:
    call, question = await ops.ask(approvers=["ada"], allow_self=True)
    await ops.ada.send("approve", reply_to=question)
    assert await call


async def test_deadline(ops: Ops, monkeypatch: pytest.MonkeyPatch) -> None:
    approved, unattended = await ops.send_question(timeout=600), await ops.send_question(timeout=1)
    for question in (approved, unattended):
        await ops.bob.send("approve", reply_to=question)
    decision = await ops.ada.wait_for_decision(approved)
    call, ignored = await ops.ask(timeout=2)
    assert [(await call).status, bool(await call)] == ["expired", False]
    await ops.bob.send("approve", reply_to=ignored)
    shift_asker_clock(monkeypatch, timedelta(seconds=601))  # now the deadline of `approved` has passed too
    assert await ops.ada.wait_for_decision(approved) == decision
    assert await ops.closings(approved) == ["Approved by bob."]
    for question in (ignored, unattended):
        assert (await ops.ada.wait_for_decision(question)).status == "expired"
        assert await ops.closings(question) == ["Expired without a decision."]


@pytest.mark.parametrize(
    ("answer", "status", "closing"),
    [("deny", "refused", "Denied by bob."), ("approve", "expired", "Expired without a decision.")],
)
async def test_only_a_denial_outlasts_the_askers_sleep(
    ops: Ops, monkeypatch: pytest.MonkeyPatch, answer: str, status: str, closing: str
) -> None:
    question = await ops.send_question(timeout=600)
    await ops.cyd.send("approve", reply_to=question)
    await ops.bob.send(answer, reply_to=question)
    shift_asker_clock(monkeypatch, timedelta(seconds=602))
    for _ in range(2):
        assert (await ops.ada.wait_for_decision(question)).status == status
    assert await ops.closings(question) == [closing]


async def test_denial_overrides_a_closing_as_expired(ops: Ops) -> None:
    question = await ops.send_question()
    await ops.bob.send("deny", reply_to=question)
    await ops.ada.send(TextWithMembers("Expired.", closing={"status": "expired"}), reply_to=question)
    assert (await ops.ada.wait_for_decision(question)).status == "refused"


async def test_denial_is_read_once_the_network_is_back(ops: Ops, monkeypatch: pytest.MonkeyPatch) -> None:
    failures: list[None] = []

    def fail(*_: object, **__: object) -> None:
        failures.append(None)
        raise UnavailableError("the network is down")

    with monkeypatch.context() as outage:
        outage.setattr(unibus.Room, "messages", fail)
        call = asyncio.create_task(ops.ada.ask("Asleep?", ["bob"], timeout=600))
        await eventually(lambda: len(failures) >= 1)
        (question,) = await ops.bob.history(1)
        await question.reply("deny")
        shift_asker_clock(monkeypatch, timedelta(hours=1))
        failures.clear()
        await eventually(lambda: len(failures) >= 2 or call.done())
    assert (await call).status == "refused"
    assert await ops.closings(question.id) == ["Denied by bob."]


async def test_cancelling_withdraws(ops: Ops) -> None:
    call, question = await ops.ask()
    await ops.bob.send("hm", reply_to=question)
    await wait_for_text(ops.bob, "@bob That did not count")  # so the call is past sending
    await cancel_tasks(call)
    await ops.bob.send("approve", reply_to=question)
    assert await ops.closings(question) == ["Withdrawn."]
    assert (await ops.ada.wait_for_decision(question)).status == "withdrawn"


async def test_cancelling_before_the_acknowledgement_withdraws(ops: Ops, monkeypatch: pytest.MonkeyPatch) -> None:
    def cancel_once_stored(sending: PublishFuture) -> Generator[Any]:
        monkeypatch.undo()
        yield from sending.__await__()
        raise asyncio.CancelledError

    monkeypatch.setattr(PublishFuture, "__await__", cancel_once_stored)
    with pytest.raises(asyncio.CancelledError):
        await ops.ada.ask("Too quick?", ["bob"])
    assert await ops.closings((await wait_for_text(ops.bob, "Too quick?")).id) == ["Withdrawn."]


async def test_ctrl_c_withdraws(team: Team, ops: Ops) -> None:
    arguments = team.bus.url, identity("ada").seed, ops.ada.id
    process = await asyncio.create_subprocess_exec(sys.executable, "-c", BLOCKING_ASKER, *arguments)
    try:
        question = await wait_for_text(ops.eve, "Interrupt me?")
        await ops.cyd.send("approve", reply_to=question.id)
        await wait_for_text(ops.eve, "@cyd That did not count")
    finally:
        process.send_signal(signal.SIGINT)
        assert await process.wait() == 130
    assert await ops.closings(question.id) == ["Withdrawn."]


async def test_deleting_withdraws(ops: Ops) -> None:
    call = asyncio.create_task(ops.ada.ask("Delete me?", ["bob"]))
    question = await wait_for_text(ops.cyd, "Delete me?")
    await question.delete()
    await ops.bob.send("approve", reply_to=question.id)
    assert (await call).status == "withdrawn"
    with pytest.raises(NotFoundError, match="or it was deleted"):
        await ops.ada.wait_for_decision(question.id)


async def test_removed_asker_gets_an_error(team: Team) -> None:
    ops = await Ops.create(team)
    call, _ = await ops.ask()
    await ops.cyd.remove("ada")
    with pytest.raises(NotFoundError):
        await call


async def test_closing_the_client_ends_the_wait(team: Team, ops: Ops) -> None:
    async with team.bus.connect_as("ada") as client:
        call = asyncio.create_task((await client.room(ops.ada.id)).ask("Close me?", ["eve"], timeout=TIMEOUT))
        await (await wait_for_text(ops.eve, "Close me?")).reply("hm")
        await wait_for_text(ops.eve, "@eve That did not count")
    with pytest.raises(UnavailableError, match="closed"):
        await call


async def test_blocking_api(team: Team, ops: Ops) -> None:
    def ask() -> Decision:
        with unibus.sync.connect(team.bus.url, identity("ada")) as client:
            room = client.room(ops.ada.id)
            decision = room.ask("Blocking?", ["@bob"])
            assert room.wait_for_decision(decision.id) == decision
            assert isinstance(decision.reply, unibus.sync.Message)
            return decision

    call = asyncio.create_task(asyncio.to_thread(ask))
    await (await wait_for_text(ops.bob, "Blocking?")).reply("approve")
    assert await call


async def test_handlers_may_wait_longer_than_their_timeout(team: Team, tmp_path: Path) -> None:
    ops, limit = await Ops.create(team), 1.5
    bot, bot_ready, queue_ready = Bot(rooms=[ops.ada.id], handler_timeout=limit), asyncio.Event(), asyncio.Event()

    @bot.command("deploy")
    async def deploy(message: Message, _: str) -> None:
        room = await bot.client.room(message.room_id)
        await message.reply(f"bot: {(await room.ask('From a bot?', ['bob'])).status}")

    async def work(_: Message) -> str:
        return f"queue: {(await ops.cyd.ask('From a queue?', ['bob'])).status}"

    (tmp_path / "ada.nk").write_text(identity("ada").seed)
    (tmp_path / "ada.nk").chmod(0o600)
    profile = Profile("bot", url=team.bus.url, identity=tmp_path / "ada.nk", state=tmp_path / "state.json")
    queue = ops.cyd.queue("jobs")
    tasks = [
        asyncio.create_task(bot.serve(profile, on_ready=bot_ready.set)),
        asyncio.create_task(queue.work(work, handler_timeout=limit, allow=["eve"], on_ready=queue_ready.set)),
    ]
    try:
        await asyncio.wait_for(asyncio.gather(bot_ready.wait(), queue_ready.wait()), TIMEOUT)
        await ops.eve.send("/deploy")
        questions = [await wait_for_text(ops.bob, text) for text in ("From a bot?", "From a queue?")]
        await asyncio.sleep(limit)  # the person is slower than the handlers' timeout
        for question in questions:
            await question.reply("approve")
        for text in ("bot: approved", "queue: approved"):
            await wait_for_text(ops.bob, text)
    finally:
        await cancel_tasks(*tasks)


async def test_near_misses_are_explained_once_per_person(team: Team) -> None:
    ops = await Ops.create(team)
    question = await ops.send_question()
    wait = asyncio.create_task(ops.ada.wait_for_decision(question))
    await ops.cyd.send("only chat")
    await ops.bob.send("Approve")
    await ops.bob.send("yes please", reply_to=question)
    await wait_for_text(ops.bob, "@bob")
    await cancel_tasks(wait)  # which leaves it open
    async with team.bus.connect_as("ada") as other:
        wait = asyncio.create_task((await other.room(ops.ada.id)).wait_for_decision(question))
        for room in (ops.bob, ops.eve, ops.eve):
            await room.send("approve", reply_to=question if room is ops.eve else None)
        await wait_for_text(ops.bob, "@eve")
        await ops.bob.send("approve", reply_to=question)
        assert await wait
    assert [message.text for message in await ops.bob.history() if message.bot] == [
        "@bob That did not count as an answer. Reply to the question itself with approve or deny.",
        "@eve That did not count as an answer. Only bob or cyd can answer this question.",
        "Approved by bob.",
    ]


async def test_only_the_user_and_source_that_asked_can_wait(ops: Ops) -> None:
    question = await ops.send_question(source="backups")
    reply = await ops.bob.send("approve", reply_to=question)
    for room, wanted, source in [
        (ops.ada, question, None),
        (ops.ada, question, "other"),
        (ops.eve, question, "backups"),
        (ops.bob, reply.id, None),
        (ops.ada, "garbage", "backups"),
    ]:
        with pytest.raises(NotFoundError, match="you asked no question"):
            await room.wait_for_decision(wanted, source=source)
    first, second = await asyncio.gather(*[ops.ada.wait_for_decision(question, source="backups") for _ in range(2)])
    assert (first.status, first.question.text, second) == ("approved", "Deploy?", first)
    assert await ops.closings(question) == ["Approved by bob."]


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        ({"text": " \n"}, "empty"),
        ({"text": "Delete caf\udce9?"}, "not valid UTF-8"),
        ({"text": f"Restart?{' ' * 1700}And drop the database?"}, "readable as a whole"),
        ({"text": "Restart?" + "\n" * 22 + "And drop the database?"}, "readable as a whole"),
        ({"text": "Restart?" + "\u200b" * 300}, "readable as a whole"),
        *[({"approvers": approvers}, "say who may answer") for approvers in ((), None)],
        ({"approvers": ["bob", "ada"]}, "ada is asking"),
        ({"approvers": ["nobody"]}, "not in this room"),
        *[({"timeout": timeout}, "invalid timeout") for timeout in (0, 604_801, float("nan"), None, "60")],
        *[
            ({"choices": choices}, "invalid choices")
            for choices in ("ab", ["a"], ["a", "A."], ["a", "."], ["a", "b\u200b"], [1, 2], {"a", "b"}, iter("ab"))
        ],
    ],
)
async def test_bad_arguments(ops: Ops, arguments: dict[str, Any], error: str) -> None:
    defaults: dict[str, Any] = {"text": "Deploy?", "approvers": ["bob"]}
    with pytest.raises((InvalidInputError, NotFoundError), match=error):
        await ops.ada.send_question(**defaults | arguments)


async def test_waits_through_a_crash_of_the_node(team: Team, ops: Ops) -> None:
    call, question = await ops.ask()
    await team.bus.kill()
    await team.bus.start()
    await ops.bob.send("approve", reply_to=question)
    assert await call
    assert await ops.closings(question) == ["Approved by bob."]
