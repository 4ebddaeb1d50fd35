"""Runs the client's reader on logs and frames that a test supplies, without a server."""

from collections.abc import Mapping
from types import SimpleNamespace
from typing import cast

from unibus.client._context import ClientContext
from unibus.client._reading.delivery import DeliveredFrame
from unibus.client._reading.reader import RoomReader
from unibus.client._state.fork_evidence import ForkEvidence
from unibus.client._state.replay_state import ReplayState
from unibus.client.messages import Position, RejectedFrame
from unibus.model.directory import Directory
from unibus.model.room import VerifiedRoom


async def _nothing_to_do(*_: object) -> None:
    """Stands for fetching records and saving state."""


class OfflineReader:
    """Reads a room from its beginning, with the room keys in `keys`. The caller may extend both logs."""

    def __init__(self, room: VerifiedRoom, directory: Directory, keys: Mapping[int, bytes]) -> None:
        async def get_key(_room: VerifiedRoom, epoch: int) -> bytes:
            return keys[epoch]

        self.evidence = ForkEvidence()
        self._rejected: list[RejectedFrame] = []
        self._sequence = 0
        store = SimpleNamespace(generation=0, fork_evidence=self.evidence, get_replay_state=lambda _: ReplayState())
        syncs = dict.fromkeys(("check_current", "sync_until", "sync_since"), _nothing_to_do)
        context = SimpleNamespace(
            connections=None,
            replica=SimpleNamespace(rooms={room.id: room}, directory=directory, **syncs),
            keyring=SimpleNamespace(get_key=get_key),
            flusher=SimpleNamespace(trust_store=store, mark_dirty=lambda: None, save_if_due=_nothing_to_do),
        )
        start = Position(0, -1)
        self._reader = RoomReader(cast("ClientContext", context), room.id, self._rejected.append, start, follow=True)
        self._reader._validator.start(0)  # noqa: SLF001 - no delivery opens

    async def read(self, subject: str, data: bytes) -> tuple[list[str], int]:
        """Process the next frame, and return the codes of the reported errors and the number of messages."""
        self._sequence += 1
        self._rejected.clear()
        frame = DeliveredFrame(sequence=self._sequence, subject=subject, data=data, stored_at=0, pending=0)
        count = len(list(await self._reader._process(frame, 0)))  # noqa: SLF001 - no delivery opens
        return [rejected.error.code for rejected in self._rejected], count

    def idle(self, seconds: int) -> None:
        """Let time pass without a frame."""
        for _ in range(seconds):
            self._reader._record_idle(1)  # noqa: SLF001 - no delivery opens
