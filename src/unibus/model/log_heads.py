"""Compact history of a log's heads, at 32 bytes per record."""

from dataclasses import dataclass, field

from unibus.crypto.heads import EMPTY_HEAD, Head

_DIGEST_BYTES = len(EMPTY_HEAD.digest)


@dataclass(slots=True)
class LogHeads:
    """The head after each record of a log. `last` is the current one."""

    last: Head = EMPTY_HEAD
    _digests: bytearray = field(default_factory=bytearray)

    def append(self, head: Head) -> None:
        """Add the head that follows `last`."""
        self.last = head
        self._digests += head.digest

    def at(self, sequence: int) -> Head | None:
        """Return the head after record `sequence`, or None if there is no such record."""
        if not 0 < sequence <= self.last.sequence:
            return None
        return Head(sequence, bytes(self._digests[(sequence - 1) * _DIGEST_BYTES : sequence * _DIGEST_BYTES]))
