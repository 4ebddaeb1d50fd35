"""The chaos suite's generator is repeatable and varied, and asks only for what a cluster promises."""

from functools import reduce
from itertools import accumulate

import pytest

from tests.system.chaos.events import Event, apply, generate, initial_state, plan_repair

STORIES = [generate(seed) for seed in range(300)]


def test_a_seed_always_gives_the_same_three_to_six_events() -> None:
    assert [generate(seed) for seed in range(300)] == STORIES
    assert {len(story.events) for story in STORIES} == {3, 4, 5, 6}


def test_the_stories_include_every_procedure_interrupted_and_each_kind_of_cluster() -> None:
    interrupted = {event.action for story in STORIES for event in story.events if event.interrupt_after}
    assert interrupted == {"remove", "add", "roll", "scale", "back up"}
    assert {(story.size, bool(story.old_node)) for story in STORIES} == {(3, False), (3, True), (5, False), (5, True)}


def test_at_most_one_copy_of_the_data_is_ever_missing_and_the_repair_is_complete() -> None:
    for story in STORIES:
        states = list(accumulate(story.events, apply, initial=initial_state(story.size)))
        for state in states:
            assert len(set(state.members) - state.empty) >= state.replicas - 1, story
        assert reduce(apply, plan_repair(states[-1]), states[-1]).is_whole, story


@pytest.mark.parametrize(
    ("events", "must_serve"),
    [
        ([Event("kill", ("n3",), away=("n3",))], True),
        ([Event("break link", ("n1", "n2"))], True),
        ([Event("break link", ("n1", "n2")), Event("kill", ("n3",), away=("n3",))], False),
        ([Event("isolate", ("n1",)), Event("empty disk", ("n2",))], False),
        ([Event("empty disk", ("n2",)), Event("isolate", ("n1",))], True),
        ([Event("empty disk", ("n2",), pause=1), Event("isolate", ("n1",))], False),
    ],
)
def test_only_a_connected_majority_with_intact_disks_must_serve(events: list[Event], must_serve: bool) -> None:
    assert reduce(apply, events, initial_state(3)).must_serve is must_serve
