"""The chaos suite's history checker accepts a valid history and detects each kind of violation."""

from dataclasses import replace

import pytest

from tests.system.chaos.history import (
    MESSAGES,
    AcceptedRequest,
    AckedWrite,
    FailedOperation,
    HeadRead,
    History,
    NodeState,
    find_violations,
    longest_wait,
)

LOG = "directory"


def valid_history() -> tuple[History, dict[str, NodeState]]:
    """Return a valid history and the matching state of two nodes."""
    writes = [
        AckedWrite(MESSAGES, "ada 0", 0.0, 0.1),
        AckedWrite(MESSAGES, "bob 0", 0.0, 0.2),
        AckedWrite(MESSAGES, "ada 1", 0.2, 0.3),
        AckedWrite(MESSAGES, "ada 2", 1.0, 1.5),
        AckedWrite(LOG, "ada admits 0", 0.0, 0.1),
        AckedWrite(LOG, "ada admits 1", 0.2, 0.3),
    ]
    state = {MESSAGES: ["bob 0", "ada 0", "ada 1", "unsure 0", "ada 2"], LOG: ["ada admits 0", "ada admits 1"]}
    history = History(
        writes=writes,
        reads=[HeadRead("erin", LOG, 1), HeadRead("erin", LOG, 2), HeadRead("bob", LOG, 1)],
        requests=[AcceptedRequest("one", "n1"), AcceptedRequest("two", "n2")],
        received={"bob": list(state[MESSAGES]), "dave": ["bob 0", "ada 0"]},
        removed={"dave": 0.5},
    )
    return history, {"n1": state, "n2": dict(state)}


def test_valid_history() -> None:
    assert find_violations(*valid_history()) == []


@pytest.mark.parametrize(
    ("messages", "expected"),
    [
        (["bob 0", "ada 0", "unsure 0", "ada 2"], "n2 lost an acknowledged write in messages: ada 1"),
        (["bob 0", "ada 0", "ada 1", "ada 1", "unsure 0", "ada 2"], "n2 shows ada 1 2 times in messages"),
        (["bob 0", "ada 1", "ada 0", "unsure 0", "ada 2"], "n2 reordered the writes of ada in messages"),
        (["bob 0", "ada 0", "ada 1", "ada 2"], "n1 and n2 diverge in messages"),
    ],
    ids=["lost", "twice", "out of order", "different"],
)
def test_divergent_node(messages: list[str], expected: str) -> None:
    history, states = valid_history()
    states["n2"] = {**states["n2"], MESSAGES: messages}
    assert any(violation.startswith(expected) for violation in find_violations(history, states))


def test_lost_record() -> None:
    history, states = valid_history()
    states = {name: {**state, LOG: ["ada admits 0"]} for name, state in states.items()}
    assert "n1 lost an acknowledged write in directory: ada admits 1" in find_violations(history, states)


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        (
            {"requests": [AcceptedRequest("one", "n1"), AcceptedRequest("one", "n3")]},
            "one signed request was accepted 2 times, by n1, n3",
        ),
        ({"reads": [HeadRead("erin", LOG, 2), HeadRead("erin", LOG, 1)]}, "erin read directory up to 1, after 2"),
        ({"failures": [FailedOperation("ada 3", "no-quorum", 1.0)]}, "ada 3 failed at 1.00: no-quorum"),
        ({"rejections": ["frame-invalid"]}, "a message was rejected: frame-invalid"),
        ({"received": {"bob": ["bob 0", "ada 0"]}}, "bob received 2 of 5 messages"),
        ({"received": {"bob": ["ada 0", "bob 0"]}}, "bob received the wrong message at index 0 of 2"),
        (
            {"received": {"dave": ["bob 0", "ada 0", "ada 1", "unsure 0", "ada 2"]}},
            "dave received a message sent after the removal: ada 2",
        ),
    ],
    ids=["replay", "backwards", "failed", "rejected", "not all", "another order", "after the removal"],
)
def test_client_side_violation(change: dict[str, object], expected: str) -> None:
    history, states = valid_history()
    assert expected in find_violations(replace(history, **change), states)  # type: ignore[arg-type]  # the members of History


def test_longest_wait_is_per_writer() -> None:
    history, _ = valid_history()
    assert longest_wait(history, MESSAGES, 0.0, 2.0) == pytest.approx(1.8)
    assert longest_wait(history, LOG, 0.0, 0.4) == pytest.approx(0.2)
