"""The rules for serving a messages replica that is not known to be intact."""

from dataclasses import replace
from typing import Any

import pytest

from unibus.server.broker.scrub.serving import MAX_WAIT_SECONDS, Comparison, Evidence, Serving, decide_serving


def nodes(names: str) -> frozenset[str]:
    return frozenset(names.split())


def scrub(names: str) -> Comparison:
    return Comparison(compared=nodes(names), matching=nodes(names), is_scrub=True)


def counts(compared: str, equal: str, **findings: bool) -> Comparison:
    return Comparison(compared=nodes(compared), matching=nodes(equal), is_scrub=False, **findings)


AFTER_POWER_CUT = Evidence(
    peers=nodes("n2 n3"),
    comparison=scrub("n2"),
    has_known_damage=False,
    may_have_shrunk=True,
    is_vouched_for=False,
    waited=0.0,
)
FIVE = {"peers": nodes("n2 n3 n4 n5")}
WAITED = {"waited": MAX_WAIT_SECONDS}

CASES: dict[str, tuple[dict[str, Any], Serving]] = {
    "a node is missing": ({}, Serving.WITHHELD),
    "the wait is almost over": ({"waited": MAX_WAIT_SECONDS - 1}, Serving.WITHHELD),
    "the wait is over": (WAITED, Serving.UNCONFIRMED),
    "the wait is over for equal counts": (WAITED | {"comparison": counts("n2", "n2")}, Serving.UNCONFIRMED),
    "the replica has not shrunk": ({"may_have_shrunk": False}, Serving.CONFIRMED),
    "a peer vouches": ({"is_vouched_for": True}, Serving.CONFIRMED),
    "the node has returned": (WAITED | {"comparison": scrub("n2 n3")}, Serving.CONFIRMED),
    "the node has returned with an equal count": ({"comparison": counts("n2 n3", "n2 n3")}, Serving.CONFIRMED),
    "the node has returned with fewer frames": ({"comparison": counts("n2 n3", "n2")}, Serving.CONFIRMED),
    "the node was removed": ({"peers": nodes("n2")}, Serving.CONFIRMED),
    "a spare node has taken its place": (WAITED | {"peers": nodes("n2 n4")}, Serving.UNCONFIRMED),
    "two of five match": (WAITED | FIVE | {"comparison": counts("n2 n3", "n2")}, Serving.WITHHELD),
    "three of five match": (WAITED | FIVE | {"comparison": scrub("n2 n3")}, Serving.UNCONFIRMED),
    "two of four match": (WAITED | {"peers": nodes("n2 n3 n4")}, Serving.WITHHELD),
    "the only replica is scrubbed": ({"peers": nodes(""), "comparison": scrub("")}, Serving.CONFIRMED),
    "the only replica is counted": ({"peers": nodes(""), "comparison": counts("", "")}, Serving.WITHHELD),
}
FAULTS: dict[str, dict[str, Any]] = {
    "known damage": {"has_known_damage": True},
    "a peer has more": {"comparison": counts("n2 n3", "n2", is_short=True)},
    "a blank block": {"comparison": counts("n2 n3", "n2 n3", has_blank_block=True)},
    "an untested nats-server": {"comparison": counts("n2 n3", "n2 n3", is_version_untested=True)},
    "no equal count": {"comparison": counts("n2 n3", "")},
}


@pytest.mark.parametrize(("changes", "expected"), CASES.values(), ids=CASES)
def test_replica_that_may_have_shrunk(changes: dict[str, Any], expected: Serving) -> None:
    assert decide_serving(replace(AFTER_POWER_CUT, **changes)) is expected


@pytest.mark.parametrize("fault", FAULTS.values(), ids=FAULTS)
def test_nothing_outweighs_a_fault(fault: dict[str, Any]) -> None:
    best_case = replace(AFTER_POWER_CUT, may_have_shrunk=False, is_vouched_for=True, waited=3600.0)
    assert decide_serving(best_case) is Serving.CONFIRMED
    assert decide_serving(replace(best_case, **fault)) is Serving.WITHHELD
