"""The blocking API, for scripts, web frameworks and notebooks.

The asyncio client runs in a background thread, so it stays connected between calls and can be shared by threads.
Members, arguments, results and errors are the same as for the asyncio classes with the same names. In addition,
iterators take a `timeout`: the seconds to wait for each item before `TimeoutError` closes the iterator. Callbacks other
than a queue's handler run in the background thread, so they must be quick and cannot use the client.

The messages in `OpenItems` are those of the asyncio API, so reply to such a message with
`room.send("ack", reply_to=message)`.
"""

# Lazy, so that a program that only sends does not load the queues, the spool and the admin API.
lazy from unibus.sync._admin import Admin, Devices
lazy from unibus.sync._client import Client, LazyClient, connect, connect_lazily
lazy from unibus.sync._messages import Message
lazy from unibus.sync._queues import Job, JobMessage, Queue, WorkOptions
lazy from unibus.sync._replies import Decision, Request
lazy from unibus.sync._room import IdempotentSender, PublishFuture, Room
lazy from unibus.sync._spool import Spool, spool

__all__ = [
    "Admin",
    "Client",
    "Decision",
    "Devices",
    "IdempotentSender",
    "Job",
    "JobMessage",
    "LazyClient",
    "Message",
    "PublishFuture",
    "Queue",
    "Request",
    "Room",
    "Spool",
    "WorkOptions",
    "connect",
    "connect_lazily",
    "spool",
]
