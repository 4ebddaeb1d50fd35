"""Follows a queue until one of its jobs ends."""

from contextlib import aclosing

from unibus._util.tasks import wait_first
from unibus.client._queues.events import Snapshot, Update
from unibus.client._queues.log import QueueLog
from unibus.client._queues.state import QueueState
from unibus.client.messages import Message, Receipt
from unibus.errors import JobError

QUEUE_HEADER = "queue"
"""Names the queue in a worker's reply, because one user can run several queues in a room."""


async def wait_for_result(queue: QueueLog, state: QueueState, job: Receipt) -> Message | None:
    """Return the reply to this user's `job` once it is done, or raise `JobError`. `state` must precede the job."""
    replies: dict[str | None, Message] = {}

    def is_deleted() -> bool:
        return queue.session.log.state.deletions.hides(queue.context.user, job.id)

    async def follow() -> None:
        async with aclosing(queue.follow(state)) as frames:
            while True:
                for message in await anext(frames):
                    event = queue.apply(state, message)
                    if message.reply_to == job.id and message.handle in queue.workers and not message.device_revoked:
                        replies[message.headers.get(QUEUE_HEADER)] = message
                    if is_deleted() or (isinstance(event, Update) and job.id in dict(event.done)):
                        return
                    if failed := state.failed.get(job.id):
                        raise JobError(f"job {job} failed: {failed.error}", retry=False)
                    passed = event.start if isinstance(event, Snapshot) else state.waiting_after
                    if job <= passed and job.id not in state.active:
                        raise JobError(f"job {job} was purged, skipped, or removed by retention", retry=False)

    await wait_first(follow(), queue.wait_until(is_deleted))  # no message need follow a deletion
    if is_deleted():
        raise JobError(f"job {job} was cancelled or deleted", retry=False)
    return replies.get(queue.name) or replies.get(None)  # a handler may also reply by itself
