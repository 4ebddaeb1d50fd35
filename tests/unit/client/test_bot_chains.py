"""`BotChains`, with bots that exchange encoded messages in a list."""

import itertools
from datetime import UTC, datetime

import pytest

from unibus import Message, Position
from unibus.client._bots.chains import BotChains, next_mark
from unibus.client.messages import BotMark, FrameInfo, encode_message
from unibus.model.headers import split_headers

_numbers = itertools.count(1)


def make_message(sender: str, mark: BotMark | None = None) -> Message:
    block, data = split_headers(encode_message("hello", mark))
    frame = FrameInfo(f"{next(_numbers):040x}")
    return Message("room", sender, sender, data, datetime.now(UTC), Position(1, 0), block, frame)


def answer(chains: BotChains, sender: str, message: Message, count: int = 1) -> list[Message]:
    if chains.explain_cutoff(message):
        return []
    with chains.handling(message):
        return [make_message(sender, next_mark(None)) for _ in range(count)]


def run_echo_bots(count: int, max_depth: int = 5, answers: int = 1) -> list[Message]:
    bots, room = {f"bot{number}": BotChains(max_depth) for number in range(count)}, [make_message("alice")]
    for message in room:
        for name in sorted(bots.keys() - {message.sender_id}):
            room.extend(answer(bots[name], name, message, answers))
    return room[1:]


@pytest.mark.parametrize(("bots", "messages"), [(3, 21), (5, 105), (10, 910)])
def test_bots_that_answer_everything(bots: int, messages: int) -> None:
    assert len(run_echo_bots(bots)) == messages


def test_bots_that_answer_twice_do_not_escape_the_limit() -> None:
    assert len(run_echo_bots(6, answers=2)) < 6**3 * 2**5  # with only the depth limited, it is 133,332


@pytest.mark.parametrize("max_depth", [1, 2, 5, 6, 20])
def test_two_bots_take_turns_up_to_the_limit(max_depth: int) -> None:
    bots, chain = [BotChains(max_depth), BotChains(max_depth)], [make_message("alice")]
    for turn, message in enumerate(chain):
        chain.extend(answer(bots[turn % 2], f"bot{turn % 2}", message))
    assert chain[-1].bot_depth == max_depth


def test_nested_tasks_all_run() -> None:
    messages = [make_message("alice")]
    for stage in range(5):
        chains = BotChains()
        messages = [task for message in messages for task in answer(chains, f"bot{stage}", message, 3)]
    assert len(messages) == 3**5


def test_only_answers_count_and_a_retry_counts_once() -> None:
    chains, messages = BotChains(), [make_message("bot", BotMark(3, "chain")) for _ in range(5)]
    for message in messages:
        answer(chains, "me", message, 0)
    order = [0, 0, 0, 1, 2, 2, 3]
    assert [len(answer(chains, "me", messages[index])) for index in order] == [1] * 6 + [0]


def test_false_marks_cut_off_only_their_sender() -> None:
    chains, question = BotChains(), make_message("alice")
    for depth in (1, 2, 3, 4, 2**40):
        answer(chains, "me", make_message("mallory", BotMark(depth, question.id)))
    assert chains.explain_cutoff(make_message("mallory", BotMark(3, question.id)))
    assert chains.explain_cutoff(question) is None
    assert chains.explain_cutoff(make_message("bot", BotMark(3, question.id))) is None


def test_relayed_false_marks_do_not_cut_off_results() -> None:
    worker, manager, question = BotChains(), BotChains(), make_message("alice")
    for _ in range(10):
        (result,) = answer(worker, "worker", make_message("mallory", BotMark(1, question.id)))
        answer(manager, "manager", result)
    (task,) = answer(manager, "manager", question)
    (result,) = answer(worker, "worker", task)
    assert manager.explain_cutoff(result) is None


def test_old_chains_are_forgotten(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("unibus.client._bots.chains.MAX_REMEMBERED", 10)
    chains, messages = BotChains(), [make_message("bot", BotMark(3, "old")) for _ in range(4)]
    assert [len(answer(chains, "me", message)) for message in messages] == [1, 1, 1, 0]
    for number in range(10):
        answer(chains, "me", make_message("mallory", BotMark(1, str(number))))
    assert chains.explain_cutoff(messages[-1]) is None
