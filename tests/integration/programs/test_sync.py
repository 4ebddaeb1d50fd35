"""The blocking client."""

import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from unibus import sync
from unibus.errors import InvalidInputError, KeyStoreError
from unibus.testing import TemporaryBus


def test_threads_share_a_client(room: sync.Room) -> None:
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(room.send, "abcdefgh"))
    assert sorted(message.text for message in room.messages("start", follow=False)) == list("abcdefgh")


async def test_works_inside_an_event_loop_and_closes(bus: TemporaryBus, room: sync.Room, handle: str) -> None:
    with sync.connect(profile=bus.profile(handle)) as client:
        (own_room,) = client.rooms()
        room.send("hello")
        messages = own_room.messages("start")
        assert next(messages).text == "hello"
        with pytest.raises(TimeoutError):
            next(own_room.messages(timeout=0.05))
    with pytest.raises(InvalidInputError, match="closed"):
        next(messages)


def test_failed_connect_leaves_no_thread(bus: TemporaryBus) -> None:
    before = set(threading.enumerate())
    with pytest.raises(KeyStoreError):
        sync.connect(profile=bus.profile("nobody"))
    assert set(threading.enumerate()) <= before
