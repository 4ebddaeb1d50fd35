"""Eviction in the per-sender LRU cache."""

from unibus.client._state.sender_lru import PerSenderLRU


def test_evicts_oldest_session_of_largest_sender() -> None:
    cache = PerSenderLRU[int](4)

    def put(text: str) -> str | None:
        return cache.put((text[0], text[1:].encode()), 0)

    def contains(*texts: str) -> list[bool]:
        return [cache.get((text[0], text[1:].encode())) is not None for text in texts]

    assert [put(text) for text in ("a1", "a2", "a3", "b1")] == [None] * 4
    assert [put(text) for text in ("a1", *["b1"] * 9)] == [None] * 10  # updates do not count as new sessions
    assert put("c1") == "a"
    assert contains("a1", "a2", "a3", "b1", "c1") == [True, False, True, True, True]
    assert [put("d1"), put("e1")] == ["a", "a"]
    assert contains("a1", "b1", "c1", "d1", "e1") == [False, True, True, True, True]
    assert len(cache) == 4
