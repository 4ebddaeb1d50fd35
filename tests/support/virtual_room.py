"""A room in memory on a virtual clock, in which the real workers of a queue run hours within a second."""

import asyncio
import selectors
from contextvars import ContextVar
from datetime import UTC, datetime
from types import SimpleNamespace

from unibus.client._checkpoint import Checkpoint
from unibus.client._queues.events import Purge, Release, Retry, Snapshot, encode_event
from unibus.client._queues.log import QueueLog
from unibus.client._reading.cursor import RewindRange
from unibus.client._reading.reader import Batch
from unibus.client.messages import Bookmark, FrameInfo, Position, Receipt, iter_frame_messages
from unibus.crypto.frames import Envelope
from unibus.crypto.nkeys import DeviceId
from unibus.errors import UnavailableError

EPOCH = 2_000_000_000.0  # Unix seconds at the start
WORKER = "worker"  # the user of all workers
clock_error = ContextVar("clock_error", default=0.0)
"""Seconds by which the wall clock of the current task's machine is ahead."""


class _SkippingSelector(selectors.SelectSelector):
    now = 0.0

    def select(self, timeout=None):
        assert timeout is not None, "every task waits forever"
        self.now += timeout
        return []


class VirtualLoop(asyncio.SelectorEventLoop):
    """Jumps to the next timer instead of waiting for it."""

    def __init__(self):
        self._skipper = _SkippingSelector()
        super().__init__(self._skipper)

    def time(self):
        return self._skipper.now


def true_time():
    return EPOCH + asyncio.get_running_loop().time()


VIRTUAL_TIME = SimpleNamespace(
    monotonic=lambda: asyncio.get_running_loop().time(), time=lambda: true_time() + clock_error.get()
)
"""Stands in for the module `time`."""


class VirtualRoom:
    """Stores frames, and knows which devices are revoked and which messages are deleted."""

    def __init__(self, random):
        self.random = random
        self.frames = []
        self.clock_error = 0.0
        self.revoked = set()
        self.deleted = set()
        self.observers = set()
        self.grown = asyncio.Event()

    def store(self, user, device, payloads):
        """Store one frame, and return its messages."""
        sequence = len(self.frames) + 1
        checkpoint = Checkpoint(sequence, int((true_time() + self.clock_error) * 1_000_000))
        frame = FrameInfo(f"{sequence:040x}", Envelope(0, DeviceId(device), b"", 0), checkpoint, len(payloads))
        sent_at = datetime.fromtimestamp(true_time(), UTC)
        messages = iter_frame_messages("room", user, user, sent_at, frame, payloads, 0, self, queue_events=True)
        self.frames.append(list(messages))
        self.grown.set()
        self.grown = asyncio.Event()
        return self.frames[-1]

    def revoke(self, device):
        self.revoked.add(device)
        for observer in list(self.observers):
            observer()

    def _is_deleted(self, _sender, message_id):
        return message_id in self.deleted

    def choose_latency(self):
        return self.random.choice([0.001, 0.01, 0.1, 1.0]) * self.random.random()


class VirtualLog(QueueLog):
    """One device's connection to the queue "q". Only sending and reading are replaced."""

    def __init__(self, room, device):
        directory = SimpleNamespace(
            active_user_of=lambda device: None if device.nkey in room.revoked else WORKER,
            handle_of=lambda user: user,
            owner_of=lambda handle: SimpleNamespace(user=handle),
        )
        deletions = SimpleNamespace(count=1, hides=room._is_deleted, find_erased=lambda *_: ())  # noqa: SLF001 - same module
        state = SimpleNamespace(deletions=deletions, retentions=(), created=EPOCH, role=lambda *_: "member")
        state.declarations = {}
        session = SimpleNamespace(log=SimpleNamespace(id="room", name="room", state=state))
        super().__init__(SimpleNamespace(directory=directory, replica=room, user=WORKER), session, room, "q", {WORKER})
        self.device = device
        self.is_dead = False

    def _report_revoked(self, message):
        pass

    async def send(self, event, _precondition=None):
        room = self._room
        if self.is_dead:
            raise UnavailableError("the process is dead")
        stored = asyncio.Future()

        def store():  # also if the sender has died meanwhile
            if self.device not in room.revoked:
                stored.set_result(room.store(WORKER, self.device, [encode_event("q", event)])[0])

        asyncio.get_running_loop().call_later(room.choose_latency(), store)
        message = await asyncio.shield(stored)
        await asyncio.sleep(room.choose_latency())
        if room.random.random() < 0.02:
            raise UnavailableError("the acknowledgement was lost")
        return Receipt(*message.position, message.id.partition("-")[0])

    async def read(self, start, *, follow=False, **_options):
        room = self._room
        await asyncio.sleep(room.choose_latency())
        end = len(room.frames)
        if isinstance(start, RewindRange):
            after = Position(max(0, (start.after or end) - start.frames), 2**31)
            end = min(end, start.through or end)
        else:
            after = start.position
        yield Batch(start=SimpleNamespace(after=after.sequence, bookmark=Bookmark(after)))
        index = max(0, after.sequence - 1)
        while follow or index < end:
            if index >= len(room.frames):
                await room.grown.wait()
                await asyncio.sleep(room.choose_latency())
                continue
            yield Batch(messages=[item for item in room.frames[index] if item.position > after and not item.deleted])
            index += 1


class UnawareLog(VirtualLog):
    """The connection of a worker that knows no delayed jobs, and so drops their events and fields."""

    def is_delayed_job(self, _message):
        return False

    def event_in(self, message):
        event = super().event_in(message)
        if isinstance(event, Release) or (isinstance(event, Snapshot) and event.type != "checkpoint"):
            return None
        return _drop_new_fields(event)

    async def send(self, event, _precondition=None):
        return await super().send(_drop_new_fields(event))


def _drop_new_fields(event):
    fields = {
        Snapshot: {"marks": None, "first_delayed": None, "start_due": 0},
        Purge: {"delayed": None},
        Retry: {"evicted_delayed": ()},
    }
    return event.model_copy(update=fields[type(event)]) if type(event) in fields else event
