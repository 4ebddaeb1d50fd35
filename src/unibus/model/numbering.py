"""Maps JetStream sequences to the frame numbers in positions. No I/O.

After a restore or a truncation, JetStream gives the sequences of the lost frames to new ones. Frame numbers skip ahead
at that point instead, so a position is never reused. Until the first discontinuity, numbers and sequences are equal.
"""

from bisect import bisect_left
from dataclasses import dataclass
from operator import itemgetter
from typing import Self

MAX_NUMBER = 2**53 - 1
"""The largest integer that every JSON parser reads exactly."""
NUMBERS_PER_SECOND = 1_000_000
"""At a discontinuity, frame numbers skip to the Unix time multiplied by this factor.

No bus stores frames that fast, so the result exceeds every earlier frame number.
"""


@dataclass(frozen=True, slots=True)
class Numbering:
    """A stream's discontinuities, in ascending order.

    After the discontinuity `(sequence, number)`, the frame stored at `sequence + n` has the number `number + n`.
    """

    discontinuities: tuple[tuple[int, int], ...] = ()

    @classmethod
    def from_json(cls, value: object) -> Self:
        """Read the result of `to_json`.

        Raises:
            ValueError: `value` is malformed, or a discontinuity does not go forward.
        """
        if not isinstance(value, list):
            raise ValueError("discontinuities must be a list")  # noqa: TRY004 - invalid data, not a programming error
        previous = -1
        offset = 0
        for discontinuity in value:
            match discontinuity:
                case [int(sequence), int(number)] if previous < sequence and sequence + offset < number <= MAX_NUMBER:
                    previous = sequence
                    offset = number - sequence
                case _:
                    raise ValueError("discontinuities must be ascending [sequence, number] pairs")
        return cls(tuple((sequence, number) for sequence, number in value))

    def to_json(self) -> list[list[int]]:
        """Return the discontinuities as a JSON value."""
        return [list(discontinuity) for discontinuity in self.discontinuities]

    @property
    def last_discontinuity(self) -> int:
        """The number that the latest discontinuity skipped to, or 0."""
        return self.discontinuities[-1][1] if self.discontinuities else 0

    def number(self, sequence: int) -> int:
        """Return the number of the frame stored at `sequence`."""
        index = bisect_left(self.discontinuities, sequence, key=itemgetter(0))
        base_sequence, base_number = self.discontinuities[index - 1] if index else (0, 0)
        return base_number + sequence - base_sequence

    def end(self, last_sequence: int) -> int:
        """Return the highest number that is used or skipped in a stream that ends at `last_sequence`."""
        return self.number(last_sequence + 1) - 1

    def sequence(self, number: int) -> int:
        """Return the last sequence whose number is at most `number`."""
        offset = 0
        for base_sequence, base_number in self.discontinuities:
            if number <= base_number:
                return min(number - offset, base_sequence)
            offset = base_number - base_sequence
        return number - offset

    def with_discontinuity(self, last_sequence: int, now: float, highest_sequence: int = 0) -> Self:
        """Return the numbering for a stream that has lost everything after `last_sequence`.

        Args:
            last_sequence: Where the stream ends now.
            now: Unix seconds. New numbers derive from the clock, because a backup does not show how many frames were
                stored after it was taken, or how often it has been restored.
            highest_sequence: The highest sequence known to have been used, in case the clock is behind.
        """
        highest_number = max(
            [self.end(max(last_sequence, highest_sequence)), *(number for _, number in self.discontinuities)]
        )
        earlier = (discontinuity for discontinuity in self.discontinuities if discontinuity[0] < last_sequence)
        return type(self)((*earlier, (last_sequence, max(int(now * NUMBERS_PER_SECOND), highest_number + 1))))


CONTINUOUS = Numbering()
