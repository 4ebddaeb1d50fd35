"""Eviction in the per-sender LRU cache."""

from unibus.client._state.sender_lru import PerSenderLRU


def test_who_has_most_sessions_loses_the_one_heard_of_longest_ago() -> None:
    fair = PerSenderLRU[int](4)

    def put(text: str) -> str | None:
        return fair.put((text[0], text[1:].encode()), 0)

    def kept(*texts: str) -> list[bool]:
        return [fair.get((text[0], text[1:].encode())) is not None for text in texts]

    assert [put(text) for text in ("a1", "a2", "a3", "b1")] == [None] * 4
    assert [put(text) for text in ("a1", *["b1"] * 9)] == [None] * 10  # updates do not count as new sessions
    assert put("c1") == "a"
    assert kept("a1", "a2", "a3", "b1", "c1") == [True, False, True, True, True]
    assert [put("d1"), put("e1")] == ["a", "a"]
    assert kept("a1", "b1", "c1", "d1", "e1") == [False, True, True, True, True]
    assert len(fair) == 4
