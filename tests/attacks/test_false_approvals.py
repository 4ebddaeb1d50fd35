"""Only an approver's timely answer approves, any refusal wins, and junk from others blocks no question."""

import asyncio
import cProfile
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta

import pytest
import pytest_asyncio

from tests.attacks.poisoning import poison_key
from tests.support.builders import identity
from tests.support.devices import stage_theft
from tests.support.frame_injection import inject_frame, withhold_frame
from tests.support.internals import new_sealer, session_of
from tests.support.questions import DISGUISED, REVEALED, Ops, Team, run_team, say, shift_asker_clock, wait_for_text
from tests.support.stored_frames import read_frame
from unibus import Alert, Decision, connect
from unibus.cli.rooms.pending import _explain_ignored
from unibus.client._attention.asker import Asker
from unibus.client._deletion import build_deletion
from unibus.client.messages import encode_message
from unibus.errors import InvalidInputError
from unibus.model.headers import TextWithMembers, add_headers
from unibus.model.room.deletions import Deletions

pytestmark = pytest.mark.asyncio(loop_scope="module")


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def team(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Team]:
    async with run_team(tmp_path_factory.mktemp("approvals") / "data") as team:
        yield team


@pytest_asyncio.fixture(loop_scope="module")
async def ops(team: Team) -> Ops:
    return await Ops.create(team)


async def assert_still_open(ops: Ops, question: str) -> None:
    """Check that nothing so far has counted, by letting cyd decide."""
    denial = await say(ops.cyd, "deny", question)
    decision = await ops.ada.wait_for_decision(question)
    assert (decision.status, decision.reply) == ("refused", denial)


async def assert_withdrawn(ops: Ops, question: str, cause: str) -> None:
    assert (await ops.ada.wait_for_decision(question)).status == "withdrawn"
    (closing,) = await ops.closings(question)
    assert closing.startswith("Withdrawn.")
    assert cause in closing


@contextmanager
def paused_for(attack: Callable[[str], Awaitable[None]]) -> Iterator[None]:
    """Run `attack` with the question's id before the asker looks for answers, as if its machine slept."""

    async def decide_later(asker: Asker) -> Decision | None:
        patch.undo()
        await attack(asker._id)  # noqa: SLF001 - `ask` has not returned it yet
        return await asker._decide()  # noqa: SLF001 - the original

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Asker, "_decide", decide_later)
        yield


def closing(answer: str | None) -> str:
    return TextWithMembers("Approved by bob.", closing={"status": "answered", "answer": answer})


async def test_others_bots_and_relayed_messages_do_not_answer(team: Team, ops: Ops) -> None:
    earlier, question = await ops.send_question(), await ops.send_question()
    await ops.bob.send("approve", reply_to=earlier)
    for room in (ops.eve, ops.ada):
        await room.send("approve", reply_to=question)
    async with connect(team.bus.url, identity("bob"), bot=True) as bot:
        await (await bot.room(ops.bob.id)).send("approve", reply_to=question)
    sources: list[object] = ["token", "", 0, False, [], {}, "x" * 65]
    for source in sources:
        await session_of(ops.bob).outbox.enqueue(add_headers({"reply_to": question, "source": source}, b"approve"))
    await assert_still_open(ops, question)


async def test_removed_and_demoted_members_do_not_answer(ops: Ops) -> None:
    question = await ops.send_question(approvers=["bob", "cyd", "eve"])
    for room in (ops.bob, ops.eve):
        await room.send("approve", reply_to=question)
    await ops.cyd.remove("eve")
    await ops.cyd.set_role("bob", "reader")
    await assert_still_open(ops, question)


@pytest.mark.changes_bus
async def test_revoked_device_neither_answers_nor_takes_back_a_denial(team: Team) -> None:
    async with stage_theft(team.clients["ada"], team.bus.url, team.bus.url, first=False) as theft:
        room = theft.admin_room
        accepted, pending = [(await room.send_question("Pay?", [theft.handle])).id for _ in range(2)]
        for question in (accepted, pending):
            await theft.thief_room.send("approve", reply_to=question)
        assert await room.wait_for_decision(accepted)
        denied = (await room.send_question("Pay?", [theft.handle])).id
        await theft.thief_room.delete_message(await say(theft.owner_room, "deny", denied))
        await theft.revoke()
        await theft.owner_room.send("deny", reply_to=pending)
        await theft.owner_room.send("approve", reply_to=denied)
        statuses = [(await room.wait_for_decision(question)).status for question in (accepted, pending, denied)]
    assert statuses == ["withdrawn", "refused", "withdrawn"]


@pytest.mark.changes_bus
async def test_revoked_device_hides_no_alert(team: Team) -> None:
    async with stage_theft(team.clients["ada"], team.bus.url, team.bus.url, first=False) as theft:
        room = theft.admin_room
        for name, reply in {"taken": "ack", "hidden": "resolved", "over": "resolved"}.items():
            await theft.thief_room.send(reply, reply_to=await room.send(Alert(name, status="firing", sequence_id=name)))
        await theft.thief_room.send("ack", reply_to=await room.send(Alert("urgent", priority=5)))
        await room.send(Alert("", status="resolved", sequence_id="over"))
        running = await room.open_items()
        saved = running.save(datetime.now(UTC))
        await theft.revoke()
        await team.clients["ada"].room(room.id)
        for items in (running, await room.open_items(saved), await room.open_items()):
            found = {it.message.text: it.acknowledgement for it in items.alerts.values() if it.is_open}
            assert found == {"taken": None, "hidden": None, "urgent": None}


async def test_another_member_cannot_close(ops: Ops) -> None:
    question = await ops.send_question()
    approval = await ops.eve.send("approve", reply_to=question)
    for room in (ops.eve, ops.bob):
        await room.send(closing(approval.id), reply_to=question)
    await ops.ada.send(closing(approval.id), reply_to=question, source="a token")
    await assert_still_open(ops, question)


async def test_own_user_cannot_forge_an_approval(ops: Ops) -> None:
    for claimed in range(4):
        question = await ops.send_question()
        await ops.bob.send("deny", reply_to=question)
        second, outsider = [(await room.send("approve", reply_to=question)).id for room in (ops.cyd, ops.eve)]
        await ops.ada.send(closing([None, second, outsider, question][claimed]), reply_to=question)
        assert (await ops.ada.wait_for_decision(question)).status == "refused"
    question = await ops.send_question()
    outsider = (await ops.eve.send("approve", reply_to=question)).id
    await ops.ada.send(closing(outsider), reply_to=question)
    assert (await ops.ada.wait_for_decision(question)).status == "withdrawn"


@pytest.mark.parametrize("changes", [{}, {"number": 1}], ids=["true record", "false frame number"])
async def test_owner_cannot_delete_a_denial(ops: Ops, changes: dict[str, int]) -> None:
    question = await ops.send_question()
    body = build_deletion(Deletions(), await say(ops.bob, "deny", question), whole_frame=True)
    assert body is not None
    await session_of(ops.cyd).log.append(lambda: body.model_copy(update=changes))
    await ops.cyd.send("approve", reply_to=question)
    await assert_withdrawn(ops, question, "A message from bob was deleted")


@pytest.mark.parametrize("attack", ["remove", "demote", "revoke the user", "revoke the device"])
@pytest.mark.changes_bus
async def test_voiding_a_denial_lets_no_approval_count(team: Team, attack: str) -> None:
    async with stage_theft(team.clients["ada"], team.bus.url, team.bus.url, first=False) as theft:
        room = theft.admin_room
        await room.add("cyd")
        questions = [(await room.send_question("Pay?", [theft.handle, "cyd"])).id for _ in range(3)]
        denied, approved, denied_later = questions
        await theft.thief_room.send("deny", reply_to=denied)
        await theft.thief_room.send("approve", reply_to=approved)
        for question in questions:
            await (await team.clients["cyd"].room(room.id)).send("approve", reply_to=question)
        await theft.thief_room.send("deny", reply_to=denied_later)
        if attack == "remove":
            await room.remove(theft.handle)
        elif attack == "demote":
            await room.set_role(theft.handle, "reader")
        elif attack == "revoke the user":
            await team.clients["ada"].admin.revoke_user(theft.handle)
        else:
            await theft.revoke()
        statuses = [(await room.wait_for_decision(question)).status for question in questions]
    assert statuses == ["withdrawn", "approved", "withdrawn"]


async def test_denial_under_a_key_that_the_asker_lacks(team: Team) -> None:
    ops = await Ops.create(team, history="since-join")

    async def attack(question: str) -> None:
        await poison_key(team.clients["eve"], ops.eve, victims=[team.clients["ada"].user_id])
        await team.clients["bob"].room(ops.bob.id)
        await ops.bob.send("deny", reply_to=question)
        await ops.cyd.rotate()
        await ops.cyd.send("approve", reply_to=question)

    with paused_for(attack):
        decision = await ops.ada.ask("Deploy?", ["bob", "cyd"])
    assert decision.status == "withdrawn"
    await assert_withdrawn(ops, decision.id, "sealed-key-invalid")


async def test_denial_while_the_asker_is_out_of_the_room(team: Team) -> None:
    ops = await Ops.create(team, history="since-join")
    question = await ops.send_question()
    await ops.cyd.remove("ada")
    await team.clients["bob"].room(ops.bob.id)
    await ops.bob.send("deny", reply_to=question)
    await ops.cyd.add("ada")
    await ops.cyd.send("approve", reply_to=question)
    ops.ada = await team.clients["ada"].accept(ops.ada.id)
    await assert_withdrawn(ops, question, "ada was not in the room for a time")


async def test_corrupted_frame_of_an_approver(team: Team, ops: Ops) -> None:
    question = await ops.send_question()
    await inject_frame(team.bus.node, ops.bob.id, team.clients["bob"].user_id, b"once a denial")
    await ops.cyd.send("approve", reply_to=question)
    await assert_withdrawn(ops, question, "A message could not be read")


@pytest.mark.parametrize(
    "replies",
    [
        [("bob", "deny\nnot on a Friday"), ("cyd", "approve")],
        [("bob", "approve"), ("cyd", "Deny, use staging")],
        [("bob", "approve"), ("bob", "deny")],
    ],
)
async def test_any_refusal_wins(ops: Ops, replies: list[tuple[str, str]]) -> None:
    question = await ops.send_question()
    sent = [await say(getattr(ops, handle), text, question) for handle, text in replies]
    (refusal,) = (message for message in sent if message.text != "approve")
    decision = await ops.ada.wait_for_decision(question)
    assert (decision.status, decision.answer, decision.reply) == ("refused", "deny", refusal)
    assert await ops.closings(question) == [f"Denied by {refusal.handle}."]


async def test_refusal_just_before_the_closing_wins(ops: Ops, monkeypatch: pytest.MonkeyPatch) -> None:
    question = await ops.send_question()
    close = Asker._close  # noqa: SLF001 - the moment between deciding and saying so

    async def close_after_a_denial(asker: Asker, decision: Decision) -> None:
        await ops.cyd.send("deny", reply_to=question)
        await close(asker, decision)

    monkeypatch.setattr(Asker, "_close", close_after_a_denial)
    await ops.bob.send("approve", reply_to=question)
    assert (await ops.ada.wait_for_decision(question)).status == "refused"
    texts = [message.text for message in await ops.bob.history(2)]
    assert texts == ["Approved by bob.", "Not approved after all. Denied by cyd."]


async def test_answer_that_is_late_only_by_the_askers_clock(ops: Ops, monkeypatch: pytest.MonkeyPatch) -> None:
    """The approver and the server think that there is time, and the asker has not noticed the deadline yet."""
    monkeypatch.setattr("unibus.client._attention.asker.POLL_INTERVAL", 2)

    async def sleep_past_the_deadline(question: str) -> None:
        await ops.bob.send("approve", reply_to=question)
        shift_asker_clock(monkeypatch, timedelta(seconds=610))

    question = await ops.send_question(timeout=600)
    with paused_for(sleep_past_the_deadline):
        assert (await ops.ada.wait_for_decision(question)).status == "expired"
    assert await ops.closings(question) == ["Expired without a decision."]


@pytest.mark.parametrize("resumed", [False, True])
async def test_answer_that_is_late_only_by_other_clocks(
    ops: Ops, monkeypatch: pytest.MonkeyPatch, resumed: bool
) -> None:
    shift_asker_clock(monkeypatch, timedelta(seconds=-617))
    if resumed:
        question = await ops.send_question(timeout=600)
        await ops.bob.send("approve", reply_to=question)
        call = asyncio.create_task(ops.ada.wait_for_decision(question))
    else:
        call, question = await ops.ask(timeout=600)
        await ops.bob.send("a typo, which gets an explanation of its own", reply_to=question)
        await ops.bob.send("approve", reply_to=question)
    await wait_for_text(ops.bob, "@bob That did not count as an answer. It came after the deadline")
    monkeypatch.undo()
    assert (await call).status == "expired"
    assert await ops.closings(question) == ["Expired without a decision."]


async def test_terminal_with_a_slow_clock_explains_a_late_approval(ops: Ops, monkeypatch: pytest.MonkeyPatch) -> None:
    offset = timedelta(seconds=-617)
    shift_asker_clock(monkeypatch, offset)
    approval = await say(ops.bob, "approve", await ops.send_question(timeout=600))
    reason = _explain_ignored(await ops.bob.open_items(), approval, datetime.now(UTC) + offset)
    assert reason == "it came after the question's deadline"


async def test_closing_does_not_make_a_late_approval_count(ops: Ops, monkeypatch: pytest.MonkeyPatch) -> None:
    shift_asker_clock(monkeypatch, timedelta(seconds=-617))
    question = await ops.send_question(timeout=600)
    approval = await ops.bob.send("approve", reply_to=question)
    await ops.ada.send(closing(approval.id), reply_to=question)
    assert (await ops.ada.wait_for_decision(question)).status == "withdrawn"


async def test_approval_expires_soon_after_the_deadline(ops: Ops, monkeypatch: pytest.MonkeyPatch) -> None:
    approved, denied = await ops.send_question(timeout=600), await ops.send_question(timeout=600)
    await ops.bob.send("approve", reply_to=approved)
    await ops.bob.send("deny", reply_to=denied)
    for seconds, status in ((0, "approved"), (610, "approved"), (670, "expired")):
        shift_asker_clock(monkeypatch, timedelta(seconds=seconds))
        assert (await ops.ada.wait_for_decision(approved)).status == status
        assert (await ops.ada.wait_for_decision(denied)).status == "refused"


async def test_forgotten_await_is_no_approval(ops: Ops) -> None:
    calls = ops.ada.ask("Deploy?", ["bob"]), ops.ada.ask_text("Which?", ["bob"]), ops.ada.wait_for_decision("id")
    for call in calls:
        with pytest.raises(TypeError, match="write `await`"):
            bool(call)


async def test_retention_cannot_remove_a_denial(ops: Ops) -> None:
    async def attack(question: str) -> None:
        await ops.bob.send("deny", reply_to=question)
        for _ in range(4):
            await ops.cyd.send(bytes(20_000))
        await ops.cyd.set_retention(max_age=None, max_bytes=2**16)
        await ops.cyd.send("approve", reply_to=question)

    question = await ops.send_question()
    with paused_for(attack):
        await assert_withdrawn(ops, question, "retention limit")


async def test_invisible_characters_are_spelled_out(ops: Ops) -> None:
    await ops.ada.send_question("Restart?\u202e\r\x1b[8m\u2028And drop", ["bob"])
    assert (await wait_for_text(ops.bob, "Restart?")).text.startswith("Restart?⟨U+202E⟩⟨U+000D⟩⟨U+001B⟩[8m⟨U+2028⟩And")


async def test_marks_and_blanks_neither_reorder_nor_pad(ops: Ops) -> None:
    await ops.ada.send_question("Copy \u05d0\n\u200fstaging \u200fprod\xa0? \u2003\xa0\u2800\r\n\r\n  Now", ["bob"])
    shown = "Copy \u05d0\n⟨U+200F⟩staging ⟨U+200F⟩prod\xa0? ⟨U+2003⟩⟨U+00A0⟩⟨U+2800⟩\r\n\r\n  Now"
    assert (await wait_for_text(ops.bob, "Copy")).text.startswith(shown)


async def test_asker_reveals_disguises_for_older_readers(ops: Ops) -> None:
    await ops.ada.send_question(f" {DISGUISED}\xa0\n", ["bob"])
    assert (await wait_for_text(ops.bob, "git")).text.startswith(f"{REVEALED}⟨U+00A0⟩\n\nReply")


@pytest.mark.parametrize(
    ("code", "choice"),
    [("“ " * 8 + "\r" * 19_000 + ";", "deny"), ("é" * 10**6, "deny"), ("ls", "é" * 10**6)],
    ids=["grows when spelled out", "long block", "long choice"],
)
async def test_oversized_question_takes_little_work(ops: Ops, code: str, choice: str) -> None:
    with cProfile.Profile() as profile, pytest.raises(InvalidInputError, match="characters"):
        await ops.send_question(code=code, choices=["approve", choice])
    calls = sum(entry.callcount for entry in profile.getstats())  # unlike time, this does not depend on the machine
    assert calls < 300_000


async def test_replayed_approval_answers_no_later_question(team: Team, ops: Ops) -> None:
    approval = await say(ops.bob, "approve", await ops.send_question())
    frame = await read_frame(team.bus.node, approval.position.sequence)
    assert frame is not None
    question = await ops.send_question()
    await inject_frame(team.bus.node, ops.bob.id, approval.sender_id, frame)
    await assert_still_open(ops, question)


async def test_withheld_denial_is_noticed(team: Team, ops: Ops) -> None:
    question = await ops.send_question()
    await ops.bob.send("let me see")
    denial = await ops.bob.send("deny", reply_to=question)
    await withhold_frame(team.bus.node, denial.sequence)
    await ops.bob.send("I said no")
    await ops.cyd.send("approve", reply_to=question)
    await assert_withdrawn(ops, question, "frame-missing")


async def test_reordered_denial_is_noticed(team: Team, ops: Ops) -> None:
    async def attack(question: str) -> None:
        bob = team.clients["bob"]
        seal = await new_sealer(bob, ops.bob).prepare()
        frames = [seal([encode_message(text, reply_to=question)]).data for text in ("deny", "approve")]
        for frame in reversed(frames):
            await inject_frame(team.bus.node, ops.bob.id, bob.user_id, frame)

    await ops.eve.send("earlier")  # a reader that starts later sees no gap before a session's first frame
    with paused_for(attack):
        decision = await ops.ada.ask("Deploy?", ["bob"])
    await assert_withdrawn(ops, decision.id, "frame-reordered")
    assert not decision


@pytest.mark.parametrize("deadline_passes", [False, True])
async def test_caller_and_room_agree_when_closings_race(
    ops: Ops, monkeypatch: pytest.MonkeyPatch, deadline_passes: bool
) -> None:
    question, close = await ops.send_question(timeout=1 if deadline_passes else 30), Asker._close  # noqa: SLF001

    async def close_slowly(asker: Asker, decision: Decision) -> None:
        monkeypatch.undo()
        if not deadline_passes:  # another process is faster
            await ops.ada.send(TextWithMembers("Withdrawn.", closing={"status": "withdrawn"}), reply_to=question)
        await close(asker, decision)
        if deadline_passes and decision:  # the acknowledgement is late
            await asyncio.Event().wait()

    monkeypatch.setattr(Asker, "_close", close_slowly)
    await ops.bob.send("approve", reply_to=question)
    decision = await ops.ada.wait_for_decision(question)
    assert bool(decision) is ((await ops.closings(question))[0] == "Approved by bob.")


async def test_ordinary_use_and_floods_block_nothing(team: Team, ops: Ops) -> None:
    old = await say(ops.bob, "old")
    away = await ops.send_question()
    (call, question), (other_call, other) = await ops.ask(), await ops.ask()
    typo = await say(ops.bob, "aprove", question)
    await wait_for_text(ops.bob, "@bob")
    for message in (old, typo):
        await message.delete()
    await ops.cyd.delete_message(await say(ops.eve, "spam"))
    for number in range(1000):
        junk = {"reply_to": question, "closing": {"status": "withdrawn"}, "question": number}
        session_of(ops.eve).outbox.enqueue(add_headers(junk, b"deny"))
    await ops.eve.flush()
    forged = await new_sealer(team.clients["bob"], ops.bob).prepare()
    for frame in (b"garbage", forged([b"a copy of bob's frame"]).data):
        await inject_frame(team.bus.node, ops.eve.id, team.clients["eve"].user_id, frame)
    for text, target in (("deny", other), ("approve", question), ("approve", away)):
        await ops.bob.send(text, reply_to=target)
    decisions = await call, await other_call, await ops.ada.wait_for_decision(away)
    assert [decision.status for decision in decisions] == ["approved", "refused", "approved"]
