"""The history checker accepts a valid history and detects each kind of violation."""

from dataclasses import replace

import pytest

from tests.system.chaos.history import MESSAGES, Accepted, Failed, History, Seen, Shown, Written, faults, longest_wait

LOG = "directory"


def good() -> tuple[History, dict[str, Shown]]:
    """Return a valid history and the matching state of two nodes."""
    written = [
        Written(MESSAGES, "ada 0", 0.0, 0.1),
        Written(MESSAGES, "bob 0", 0.0, 0.2),
        Written(MESSAGES, "ada 1", 0.2, 0.3),
        Written(MESSAGES, "ada 2", 1.0, 1.5),
        Written(LOG, "ada admits 0", 0.0, 0.1),
        Written(LOG, "ada admits 1", 0.2, 0.3),
    ]
    kept = {MESSAGES: ["bob 0", "ada 0", "ada 1", "unsure 0", "ada 2"], LOG: ["ada admits 0", "ada admits 1"]}
    history = History(
        written=written,
        seen=[Seen("erin", LOG, 1), Seen("erin", LOG, 2), Seen("bob", LOG, 1)],
        accepted=[Accepted("one", "n1"), Accepted("two", "n2")],
        got={"bob": list(kept[MESSAGES]), "dave": ["bob 0", "ada 0"]},
        removed={"dave": 0.5},
    )
    return history, {"n1": kept, "n2": dict(kept)}


def test_a_good_history_has_no_fault() -> None:
    assert faults(*good()) == []


@pytest.mark.parametrize(
    ("messages", "fault"),
    [
        (["bob 0", "ada 0", "unsure 0", "ada 2"], "n2 lost an acknowledged write in messages: ada 1"),
        (["bob 0", "ada 0", "ada 1", "ada 1", "unsure 0", "ada 2"], "n2 shows ada 1 2 times in messages"),
        (["bob 0", "ada 1", "ada 0", "unsure 0", "ada 2"], "n2 reordered the writes of ada in messages"),
        (["bob 0", "ada 0", "ada 1", "ada 2"], "n1 and n2 diverge in messages"),
    ],
    ids=["lost", "twice", "out of order", "different"],
)
def test_a_node_that_shows_something_else(messages: list[str], fault: str) -> None:
    history, shown = good()
    shown["n2"] = {**shown["n2"], MESSAGES: messages}
    assert any(found.startswith(fault) for found in faults(history, shown))


def test_a_record_that_was_lost() -> None:
    history, shown = good()
    shown = {name: {**one, LOG: ["ada admits 0"]} for name, one in shown.items()}
    assert "n1 lost an acknowledged write in directory: ada admits 1" in faults(history, shown)


@pytest.mark.parametrize(
    ("change", "fault"),
    [
        (
            {"requests": [Accepted("one", "n1"), Accepted("one", "n3")]},
            "one signed request was accepted 2 times, by n1, n3",
        ),
        ({"reads": [Seen("erin", LOG, 2), Seen("erin", LOG, 1)]}, "erin read directory up to 1, after 2"),
        ({"failures": [Failed("ada 3", "no-quorum", 1.0)]}, "ada 3 failed at 1.00: no-quorum"),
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
def test_what_must_never_be_in_a_history(change: dict[str, object], fault: str) -> None:
    history, shown = good()
    assert fault in faults(replace(history, **change), shown)  # type: ignore[arg-type]  # the members of History


def test_the_longest_wait_is_one_writers() -> None:
    history, _ = good()
    assert longest_wait(history, MESSAGES, 0.0, 2.0) == pytest.approx(1.8)
    assert longest_wait(history, LOG, 0.0, 0.4) == pytest.approx(0.2)
