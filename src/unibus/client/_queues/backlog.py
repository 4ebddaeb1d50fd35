"""The next unclaimed jobs of a queue, in bounded memory. No I/O."""

from collections import deque
from collections.abc import Callable, Iterator

from unibus.client._queues.events import JobRef
from unibus.client._queues.verdicts import Refuse, Run, Skip, Verdict
from unibus.client.messages import Message, has_headers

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
            size = estimate_size(message)
            self._jobs.append(((message.id, place), message, size))
            self._bytes += size
            self.through = place

    def screen(
        self, count: int, limit: int, check: Callable[[Message], Verdict]
    ) -> tuple[tuple[JobRef, ...], list[tuple[Message, Skip | Refuse]]]:
        """Return the next jobs to claim, and the jobs among them that `check` skips or refuses, each with its verdict.

        At most `limit` of the jobs pass `check`. After `count` passing jobs, the list ends before the next refused job,
        because the worker's claim would probably not reach that job.
        """
        claim = list[JobRef]()
        refused = list[tuple[Message, Skip | Refuse]]()
        for ref, message, _ in self._jobs:
            verdict = Run() if ref[0] in self._passed else check(message)
            max_passing = limit if isinstance(verdict, Run) else count
            if len(claim) - len(refused) >= max_passing or len(refused) >= MAX_REFUSALS:
                break
            claim.append(ref)
            if isinstance(verdict, Run):
                self._passed.add(ref[0])
            else:
                refused.append((message, verdict))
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


def estimate_size(message: Message) -> int:
    """Return roughly how many bytes of memory a job's message takes."""
    headers = sum(len(name + value) for name, value in message.headers.items()) if has_headers(message) else 0
    return len(message.data) + headers + _MESSAGE_OVERHEAD
