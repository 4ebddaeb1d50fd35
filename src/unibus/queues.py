"""Queue groups, whose workers share a room's messages. Provisional: they may change in a minor release."""

from unibus.client._queues.queue import Job, Queue

__all__ = ["Job", "Queue"]
