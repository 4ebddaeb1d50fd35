"""Server nonces: no request is accepted twice, and memory is bounded."""

import sys
from itertools import count

import pytest
from hypothesis import given
from hypothesis import strategies as st

from unibus._errors import NonceUnknownError
from unibus.crypto.httpsig import is_server_nonce
from unibus.server.http.nonces import MAX_CLAIMS, ROTATION_INTERVAL, ServerNonces

ALICE, BOB = "U" + "A" * 55, "U" + "B" * 55


class FakeNode:
    """One process's nonces with a manual clock. Nonces are unique across instances."""

    random = count(1)

    def __init__(self, max_claims: int = 3) -> None:
        self.now = 0.0
        self.nonces = ServerNonces(
            lambda size: next(self.random).to_bytes(size), lambda: self.now, max_claims=max_claims
        )

    def claim(self, server_nonce: str, nonce: str, user: str = ALICE) -> bool | None:
        """Return whether the request is accepted, or None if the server nonce is unknown."""
        try:
            return self.nonces.claim(server_nonce, user, nonce)
        except NonceUnknownError:
            return None

    def force_rotation(self) -> None:
        before, numbers = self.nonces.current(), count()
        while self.nonces.current() == before:
            assert self.claim(before, f"filling {next(numbers)}", BOB)


def test_nonce_has_valid_syntax() -> None:
    assert is_server_nonce(FakeNode().nonces.current())


def test_claim_is_scoped_to_user_and_server_nonce() -> None:
    node = FakeNode()
    first = node.nonces.current()
    assert [node.claim(first, "a"), node.claim(first, "a")] == [True, False]
    assert node.claim(first, "a", BOB)
    node.force_rotation()
    assert node.claim(node.nonces.current(), "a")


def test_replay_fails_across_rotations() -> None:
    node = FakeNode()
    first = node.nonces.current()
    assert node.claim(first, "a")
    node.force_rotation()
    assert node.claim(first, "a") is False
    assert node.claim(first, "b") is True
    node.force_rotation()
    assert node.claim(first, "a") is None
    assert node.claim(first, "c") is None
    with pytest.raises(NonceUnknownError):
        node.nonces.check(first)


def test_other_process_rejects_the_nonce() -> None:
    node, other = FakeNode(), FakeNode()
    assert node.claim(node.nonces.current(), "a")
    assert other.claim(node.nonces.current(), "a") is None
    assert other.claim("", "a") is None


def test_claims_under_previous_nonce_are_bounded() -> None:
    node = FakeNode(max_claims=5)
    first = node.nonces.current()
    node.force_rotation()
    accepted = [node.claim(first, f"more {number}") for number in range(10)]
    assert accepted == [True] * 5 + [None] * 5


def test_nonce_rotates_over_time_only_if_used() -> None:
    node = FakeNode()
    first = node.nonces.current()
    node.now += 10 * ROTATION_INTERVAL
    assert node.nonces.current() == first
    assert node.claim(first, "a")
    second = node.nonces.current()
    assert second != first
    node.now += ROTATION_INTERVAL - 1
    assert node.nonces.current() == second
    assert node.claim(first, "b")
    node.now += 1
    assert node.nonces.current() != second
    assert node.claim(first, "c") is None
    assert node.claim(second, "c")


def test_an_idle_node_forgets_its_claims() -> None:
    node = FakeNode(max_claims=1000)
    for number in range(1500):
        assert node.claim(node.nonces.current(), str(number))
    for _ in range(2):
        node.now += ROTATION_INTERVAL
        node.nonces.current()
    assert claim_bytes(node.nonces) < 1000


def claim_bytes(nonces: ServerNonces) -> int:
    return sum(sys.getsizeof(claims) + sum(map(sys.getsizeof, claims)) for claims in nonces._claims.values())  # noqa: SLF001 - to measure it


def test_memory_is_bounded() -> None:
    node = FakeNode(max_claims=MAX_CLAIMS)
    for number in range(2 * MAX_CLAIMS - 1):
        assert node.claim(node.nonces.current(), f"{number:022}")
    assert claim_bytes(node.nonces) < 11_000_000


@given(
    st.lists(
        st.tuples(st.integers(0, 5), st.integers(0, 3), st.sampled_from([0.0, 1.0, ROTATION_INTERVAL])), max_size=60
    )
)
def test_nothing_is_accepted_twice(steps: list[tuple[int, int, float]]) -> None:
    """Each step advances the clock and claims one of a few nonces under some issued server nonce."""
    node = FakeNode(max_claims=4)
    issued, accepted = [node.nonces.current()], set[tuple[str, int]]()
    for age, nonce, delay in steps:
        node.now += delay
        if node.nonces.current() not in issued:
            issued.append(node.nonces.current())
        server_nonce = issued[max(0, len(issued) - 1 - age)]
        result = node.claim(server_nonce, str(nonce))
        assert result is not True or (server_nonce, nonce) not in accepted
        assert result is not None or server_nonce != issued[-1]
        if result:
            accepted.add((server_nonce, nonce))
