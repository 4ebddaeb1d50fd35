"""The next unclaimed jobs of a queue, in bounded memory. No I/O."""

from collections import deque
from collections.abc import Callable, Iterator

from unibus.client._queues.events import JobRef
from unibus.client.messages import Message

MAX_BYTES = 32 * 2**20
MAX_REFUSALS = 500  # in one update, which must fit in a frame
_MESSAGE_OVERHEAD = 1024  # estimated bytes in addition to the payload and the headers


class Backlog:
    """Holds every unclaimed job up to the position `through`. Later jobs must be read again once there is space."""

    def __init__(self, through: tuple[int, int]) -> None:
        self.through = through
        self._jobs: deque[tuple[JobRef, Message, int]] = deque()
        self._bytes = 0
        # The ids of the jobs that passed `screen`. Caching is safe, because each job is checked again before it runs.
        self._passed: set[str] = set()

    def __iter__(self) -> Iterator[JobRef]:
        return (ref for ref, _, _ in self._jobs)

    @property
    def is_full(self) -> bool:
        return self._bytes >= MAX_BYTES

    @property
    def is_low(self) -> bool:
        return self._bytes < MAX_BYTES // 2

    def add(self, message: Message) -> None:
        """Add the job that follows `through`. A job that was added or claimed before is ignored."""
        place = (message.position.sequence, message.position.offset)
        if place > self.through:
            size = len(message.data) + sum(len(name + value) for name, value in message.headers.items())
            self._jobs.append(((message.id, place), message, size + _MESSAGE_OVERHEAD))
            self._bytes += size + _MESSAGE_OVERHEAD
            self.through = place

    def screen(
        self, count: int, limit: int, check: Callable[[Message], str | None]
    ) -> tuple[tuple[JobRef, ...], list[tuple[Message, str]]]:
        """Return the next jobs to claim, and the jobs among them that `check` refuses, each with its reason.

        At most `limit` of the jobs pass `check`. After `count` passing jobs, the list ends before the next refused job,
        because the worker's claim would probably not reach that job.
        """
        claim = list[JobRef]()
        refused = list[tuple[Message, str]]()
        for ref, message, _ in self._jobs:
            reason = None if ref[0] in self._passed else check(message)
            if len(claim) - len(refused) >= (limit if reason is None else count) or len(refused) >= MAX_REFUSALS:
                break
            claim.append(ref)
            if reason is None:
                self._passed.add(ref[0])
            else:
                refused.append((message, reason))
        return tuple(claim), refused

    def take_through(self, place: tuple[int, int]) -> dict[str, Message]:
        """Remove the jobs up to a position, and return them by id."""
        self.through = max(self.through, place)
        taken = {}
        while self._jobs and self._jobs[0][0][1] <= place:
            (job_id, _), message, size = self._jobs.popleft()
            taken[job_id] = message
            self._bytes -= size
            self._passed.discard(job_id)
        return taken
