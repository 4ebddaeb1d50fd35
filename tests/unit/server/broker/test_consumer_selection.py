"""Selecting the consumers that a revocation affects."""

from tests.integration.server.broker.stage import OTHER_ROOM, ROOM
from unibus.model import subjects
from unibus.server.broker.consumers.listing import Consumer, Settings, lost


def consumer(user: str, room: str, token: str) -> Consumer:
    settings = Settings(deliver_subject=subjects.delivery(user, token), filter_subject=subjects.room_messages(room))
    return Consumer(name=token, config=settings)


def test_only_what_was_lost_is_ended() -> None:
    found = [consumer("UBOB", ROOM, "one"), consumer("UBOB", OTHER_ROOM, "two"), consumer("UBOBBY", ROOM, "three")]
    assert lost(found, [("UBOB", ROOM)]) == ["one"]
    assert lost(found, [("UBOB", None)]) == ["one", "two"]
    assert lost(found, [("UBOBBY", None), ("UBOB", OTHER_ROOM)]) == ["two", "three"]
    assert lost([*found, Consumer(name="another's")], []) == []
