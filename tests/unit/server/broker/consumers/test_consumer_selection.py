"""Selecting the consumers that a revocation affects."""

from tests.support.broker.harness import OTHER_ROOM, ROOM
from unibus.model import subjects
from unibus.server.broker.consumers.listing import ConsumerSettings, ListedConsumer, select_revoked


def consumer(user: str, room: str, token: str) -> ListedConsumer:
    settings = ConsumerSettings(
        deliver_subject=subjects.delivery(user, token), filter_subject=subjects.room_messages(room)
    )
    return ListedConsumer(name=token, config=settings)


def test_only_revoked_consumers_are_selected() -> None:
    consumers = [consumer("UBOB", ROOM, "one"), consumer("UBOB", OTHER_ROOM, "two"), consumer("UBOBBY", ROOM, "three")]
    assert select_revoked(consumers, [("UBOB", ROOM)]) == ["one"]
    assert select_revoked(consumers, [("UBOB", None)]) == ["one", "two"]
    assert select_revoked(consumers, [("UBOBBY", None), ("UBOB", OTHER_ROOM)]) == ["two", "three"]
    assert select_revoked([*consumers, ListedConsumer(name="another's")], []) == []
