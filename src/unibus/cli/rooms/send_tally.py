"""Counts the lines that `unibus send` has stored, and names those that a failure leaves in doubt or skips."""

import asyncio
from collections import deque
from collections.abc import Sequence
from itertools import groupby

from unibus.cli.output import print_note
from unibus.errors import UnibusError
lazy from unibus import PublishFuture, Receipt

LAST_FRAME_TIMEOUT = 5.0  # seconds that a failing command waits for the frame that is still in flight


class SendTally:
    """The outcomes of messages, which are added in the order of their lines. Lines are numbered from 1."""

    def __init__(self) -> None:
        self.stored_count = 0
        self.confirmed_count = 0  # the stored lines whose confirmations have been printed
        self.last_receipt: Receipt | None = None
        self._doubtful: list[int] = []
        self._unstored: list[int] = []

    @property
    def _line_count(self) -> int:
        return self.stored_count + len(self._doubtful) + len(self._unstored)

    def add_stored(self, receipt: Receipt) -> None:
        """Count the next line as stored."""
        self.stored_count += 1
        self.last_receipt = receipt

    def take_doubtful(self, pending: deque[PublishFuture], *, has_more: bool) -> None:
        """Take the leading messages that are in doubt, and name them at once if sending continues."""
        first = len(self._doubtful)
        while pending and pending[0].is_in_doubt():
            pending.popleft()
            self._doubtful.append(self._line_count + 1)
        if pending or has_more:
            print_note(f"continuing after lines that may not be stored: {format_ranges(self._doubtful[first:])}")

    async def take_remaining(self, pending: deque[PublishFuture]) -> None:
        """Withdraw the queued messages, and take the outcomes of the others, which a failure does not stop."""
        are_withdrawn = [future.withdraw() for future in pending]
        deadline = asyncio.get_running_loop().time() + LAST_FRAME_TIMEOUT
        for is_withdrawn in are_withdrawn:
            future = pending.popleft()
            number = self._line_count + 1
            if is_withdrawn:
                self._unstored.append(number)
                continue
            try:
                async with asyncio.timeout_at(deadline):
                    self.add_stored(await future)
            except TimeoutError:
                self._doubtful.append(number)
            except UnibusError:
                (self._doubtful if future.is_in_doubt() else self._unstored).append(number)

    def print_failure(self) -> None:
        """Print what the error does not say. Apart from the lines that this names, the stored lines are the first."""
        if self.stored_count:
            print_note(f"messages stored before the error: {self.stored_count}")
        if self._doubtful and self._line_count > 1:
            print_note(f"lines that may not be stored: {format_ranges(self._doubtful)}")
        skipped = list(self._unstored)
        last = self._line_count
        while skipped and skipped[-1] == last:
            skipped.pop()
            last -= 1
        if skipped:
            print_note(f"lines that were skipped: {format_ranges(skipped)}")

    def print_stop(self) -> None:
        """Print the first line that got no confirmation, and the outcomes of the lines that were in flight with it."""
        unconfirmed_line = self.confirmed_count + 1
        print_note(f"stopped at line {unconfirmed_line}")
        unconfirmed = set(range(unconfirmed_line, self._line_count + 1))
        if stored := sorted(unconfirmed.difference(self._doubtful, self._unstored)):
            print_note(f"unconfirmed lines that are stored: {format_ranges(stored)}")
        if self._doubtful:
            print_note(f"lines that may not be stored: {format_ranges(self._doubtful)}")


def format_ranges(numbers: Sequence[int]) -> str:
    """Format ascending numbers, as in "3, 7-9"."""
    ranges = []
    for _, group in groupby(enumerate(numbers), key=lambda item: item[1] - item[0]):
        first, *others = (number for _, number in group)
        ranges.append(f"{first}-{others[-1]}" if others else str(first))
    return ", ".join(ranges)
