"""Differential fuzzing: the Python model and the JavaScript client must agree on random, validly signed records.

For a longer run, set `UNIBUS_TEST_FUZZ_SEEDS` to a range such as `100-200`, and pass `--timeout=0`.
"""

import json
import os

import pytest

from tests.system.interop.fuzzing.world import Step, World
from tests.system.interop.js_client import run
from unibus.model.bodies import DIRECTORY_TYPES, ROOM_TYPES
from unibus.model.room.rules import RuleContext

pytestmark = pytest.mark.slow

RECORDS_PER_BUS = 400
FIRST_SEED, LAST_SEED = map(int, os.environ.get("UNIBUS_TEST_FUZZ_SEEDS", "1-6").split("-"))


async def first_disagreement(node: str, steps: list[Step]) -> tuple[Step, object] | None:
    """Return the first step for which JavaScript has another result, and that result."""
    status, output = await run(node, "fuzzing/replay.js", stdin=json.dumps([step.input for step in steps]).encode())
    assert status == 0
    pairs = zip(steps, json.loads(output), strict=True)
    return next(((step, result) for step, result in pairs if step.result != result), None)


@pytest.mark.timeout(600)  # it computes for up to a minute, and shares the processor with other workers
async def test_implementations_agree(node: str) -> None:
    accepted: set[str] = set()
    rejected: set[str] = set()
    for seed in range(FIRST_SEED, LAST_SEED + 1):
        steps = World(seed).run(RECORDS_PER_BUS)
        if disagreement := await first_disagreement(node, steps):
            step, result = disagreement
            assert step.result == result, f"seed {seed}, {step.label}: {step.input}"
        for step in steps:
            (rejected if isinstance(step.result, str) else accepted).add(step.label)
    labels = {*(f"directory {name}" for name in DIRECTORY_TYPES), *(f"room {name}" for name in ROOM_TYPES)}
    assert accepted == rejected == labels | {"frame", "headers"}


async def test_removed_rule_is_detected(node: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(RuleContext, "require_owner", lambda *_: None)
    disagreement = await first_disagreement(node, World(1).run(RECORDS_PER_BUS))
    assert disagreement is not None
    assert disagreement[1] == "forbidden"
