"""Makes nats-server begin a new block, so that new messages are not stored behind a damaged one.

After a crash, nats-server truncates each block at its first damaged message. JetStream can neither delete such a
message, nor tell which block holds it, nor close a block. But a deleted message keeps its space in the last block, so
writing and purging a block's worth of padding closes that block. The damage stays, and is still reported.

Records are not padded. A node notices lost records by the absence of the newest record, which padding would preserve.
"""

import contextlib

from unibus.model.subjects import STREAM, room_messages
from unibus.server.broker.stream.limits import BLOBS_STREAM
from unibus.server.broker.stream.loss import LossDetector
from unibus.server.broker.system_connections import SystemConnections
from unibus.server.store.jetstream import Publication

PADDING_SUBJECTS = {STREAM: room_messages("padding", "padding"), BLOBS_STREAM: "$O.unibus-blobs.C.padding"}
"""No room, user or upload can have this id."""
_MAX_BLOCK_BYTES = 8 << 20
_PIECE_BYTES = 256 << 10


class BlockPadder:
    """Writes padding. `loss_detector` is None in a cluster, where purges need no notice.

    Attributes:
        last_sequence: The sequence of the latest padding in the message stream, or 0.
    """

    def __init__(self, conns: SystemConnections, loss_detector: LossDetector | None) -> None:
        self._conns = conns
        self._loss_detector = loss_detector
        self.last_sequence = 0

    async def pad_last_block(self, stream: str) -> None:
        """Fill the stream's last block, one piece at a time so that a nearly full store has room for it.

        Raises:
            BrokerUnavailableError: The block may still be in use.
        """
        js = self._conns.scan_js()
        piece = Publication(PADDING_SUBJECTS[stream], bytes(_PIECE_BYTES), {})
        detector = self._loss_detector if stream == STREAM else None
        if detector:
            # The padding would conceal a truncation, whether it has already happened or a crash causes it meanwhile.
            detector.replica_suspect = True
            await detector.update(self._conns)
        for _ in range(_MAX_BLOCK_BYTES // _PIECE_BYTES):
            sequence = await js.publish([piece])
            if stream == STREAM:
                self.last_sequence = sequence
            async with detector.purging() if detector else contextlib.nullcontext():
                await js.purge(stream, piece.subject)
        if detector:
            await detector.update(self._conns)  # resume counting, so that a loss in the next crash is reported
