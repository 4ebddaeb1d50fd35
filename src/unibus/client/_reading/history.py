"""Reads a page of a room's history.

The node cannot see how many messages an encrypted frame holds, so it rewinds by a number of frames. If the frames hold
too few messages, the read starts again further back. A page thus always comes from one forward pass, and gets the same
order, gap and replay checks as any other read. A caller that pages backwards starts with about as many frames as its
last page needed.

*Hidden* messages, which have a `kind`, do not count towards a page, so a flood of them could make the search very long.
Each sender therefore has a budget for hidden messages. Once a sender exceeds the budget, the search skips each of the
sender's frames whose first undeleted message is hidden. At twice the budget the search ends, but only if it has found
a message: callers take an empty page for an empty room, and would process the whole history again.
"""

from collections import defaultdict, deque
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, aclosing
from math import ceil

from unibus.client._reading.cursor import RewindRange
from unibus.client._reading.reader import RoomReader
from unibus.client.messages import Message, Position, RejectedFrame
from unibus.errors import InvalidInputError, LimitReachedError
from unibus.model.headers import QUEUE_EVENT, split_headers
from unibus.model.numbering import MAX_NUMBER

EXPECTED_MESSAGE_BYTES = 2048
MAX_REJECTIONS = 1000  # reported per page
HIDDEN_BUDGET = 1000  # messages with a `kind` per sender, plus 10 for each requested message
_QUEUE_EVENT_COST = 1 / 50  # ordinary queues have long runs of events
_BYTES_PER_MESSAGE = 16 * 1024  # downloading this much counts as one more message
_GROWTH = 4
_FRAMES_MARGIN = 1.5  # the previous page's frames may have been fuller


class _HiddenMessages:
    """Counts what each sender's messages with a `kind` have cost one search."""

    def __init__(self, room: str, budget: int) -> None:
        self._room = room
        self.budget = budget
        self.spent = defaultdict[str, float](float)
        self.reports: dict[str, RejectedFrame] = {}  # for each sender's latest skipped frame

    def skip_frame(self, sequence: int, sender: str, handle: str, messages: Sequence[bytes]) -> bool:
        """Charge the sender for a frame of hidden messages, and return whether the frame exceeds the budget."""
        block = split_headers(messages[0])[0] if messages else None
        if block is None or block.kind is None:
            return False
        cost = _QUEUE_EVENT_COST if block.kind == QUEUE_EVENT else 1
        spent = self.spent[sender] + cost * sum(map(len, messages)) / _BYTES_PER_MESSAGE
        if spent + cost * len(messages) <= self.budget:
            self.spent[sender] = spent + cost * len(messages)
            return False
        self.spent[sender] = max(spent, self.budget) + cost  # only the first message was parsed
        if sender not in self.reports or sequence > self.reports[sender].sequence:
            error = LimitReachedError(
                f"{handle} sent so many hidden messages of the kind {block.kind!r} that the search for the last "
                "messages could not read them all, so some messages may be missing: "
                f"`unibus tail {self._room} --since start` reads them all"
            )
            self.reports[sender] = RejectedFrame(self._room, sequence, sender, error)
        return True


async def read_page(
    room: str,
    open_reader: Callable[[Callable[[RejectedFrame], None], RewindRange], AbstractContextManager[RoomReader]],
    limit: int,
    before: Position | None,
    on_rejected: Callable[[RejectedFrame], None],
    max_bytes: int,
    messages_per_frame: float,
) -> list[Message]:
    """Return the last `limit` messages before a position. `messages_per_frame` is a guess that affects only speed."""
    if not 1 <= limit <= MAX_NUMBER:
        raise InvalidInputError(f"limit must be between 1 and {MAX_NUMBER}, got {limit}")
    # The frame of `before` is read again, which reveals a gap between two pages.
    start = through = None if before is None else before.sequence
    usual_frames = limit if before is None else limit + 1
    frames = usual_frames if before is None else min(limit, ceil(_FRAMES_MARGIN * limit / messages_per_frame)) + 1
    size = usual_frames * EXPECTED_MESSAGE_BYTES
    hidden = _HiddenMessages(room, HIDDEN_BUDGET + 10 * limit)
    while True:
        page = deque[Message]()
        rejections = deque[RejectedFrame](maxlen=MAX_REJECTIONS)
        size = min(size, MAX_NUMBER)
        bytes_read = 0
        page_bytes = 0
        with open_reader(rejections.append, RewindRange(start, min(frames, MAX_NUMBER), size, through)) as reader:
            reader.skip_frame = hidden.skip_frame
            async with aclosing(reader.batches()) as batches:
                async for batch in batches:
                    start = batch.start.after if batch.start else start
                    for message in batch.messages:
                        bytes_read += len(message.data) or 1
                        if before is None or message.position < before:
                            page.append(message)
                            page_bytes += message.footprint
                        while len(page) > limit or (page and 0 < max_bytes <= page_bytes - page[0].footprint):
                            page_bytes -= page.popleft().footprint
        # The node ignores `size` when asked for many frames. With `max_bytes`, therefore, ask for more frames only if
        # this pass read less than `size`.
        has_enough_frames = max_bytes and bytes_read >= size
        frames = max(frames * (1 if has_enough_frames else _GROWTH), usual_frames)
        size *= _GROWTH
        is_full = len(page) == limit or 0 < max_bytes <= page_bytes
        if is_full or not start or (page and max(hidden.spent.values(), default=0) > 2 * hidden.budget):
            break
        if not bytes_read and not rejections:  # typically a queue's claims, which need not be read again
            through = start
    first = page[0].position.sequence if is_full else 0
    for rejection in (item for item in (*hidden.reports.values(), *rejections) if item.sequence >= first):
        on_rejected(rejection)
    return list(page)


def measure_messages_per_frame(page: Sequence[Message]) -> float:
    """Return how many of a page's messages share a frame on average, or 1 for an empty page."""
    return len(page) / len({message.position.sequence for message in page}) if page else 1.0
