"""A room and a validator for the frame validation tests."""

import pytest

from tests.support.builders import device
from tests.support.world import World
from unibus.client._reading.validator import FrameValidator
from unibus.crypto.frames import Envelope, FrameContent
from unibus.errors import UnibusError

SESSION = bytes(16)


class RoomScenario:
    """Ada's room, with bob as a member and rae as a reader. Dan is a user outside the room."""

    def __init__(self) -> None:
        self.world = World()
        self.world.add_users("bob", "rae", "dan")
        self.room = self.world.create_room()
        self.world.add(self.room, "bob")
        self.world.add(self.room, "rae", "reader")
        self.validator = FrameValidator()
        self.counter = 0

    def frame(self, by: str) -> tuple[Envelope, FrameContent]:
        """Build an honest frame at the current heads."""
        state = self.world.rooms[self.room]
        self.counter += 1
        envelope = Envelope(state.epoch.number, device(by), SESSION, self.counter)
        return envelope, FrameContent(0, state.head, self.world.directory.head, (b"hello",))

    def accept(self, frame: tuple[Envelope, FrameContent], sequence: int = 0) -> None:
        self.validator.accept(*frame, self.world.rooms[self.room], self.world.directory, sequence)

    def assert_rejected(
        self, frame: tuple[Envelope, FrameContent], error_type: type[UnibusError], pattern: str, sequence: int = 0
    ) -> None:
        with pytest.raises(error_type, match=pattern) as exc_info:
            self.accept(frame, sequence)
        assert type(exc_info.value) is error_type
