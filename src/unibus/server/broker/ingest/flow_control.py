"""Forwards readers' flow control responses to their consumers in the JetStream account."""

import asyncio
import contextlib
import re

from nats.aio.client import Client
from nats.aio.msg import Msg
from nats.aio.subscription import Subscription

from unibus.model.subjects import FLOW_CONTROL, STREAM
from unibus.server.broker.settings.cluster import node_local

WINDOW_SECONDS = 0.5
WINDOW_MESSAGES = 1_000
_OVERLAP_SECONDS = 0.05
_IDLE_SECONDS = 5.0
"""Seconds after which an unused subscription is replaced too: messages that nats-server drops can use up its limit."""
_NAME = r"[\w-]{1,64}"
_SUBJECT = re.compile(rf"(\$JS\.FC\.(?:{_NAME}\.{_NAME}\.)?{STREAM}\.{_NAME}\.{_NAME})(?:\.|\Z)", re.ASCII)


async def forward_flow_control(members: Client, core: Client, node: str | None) -> None:
    """Forward the well-formed responses that are published on `node`, until cancelled.

    A response does not name its sender, so the ingest service cannot tell whom to disconnect for a flood. Each
    subscription therefore has a message limit, and nats-server discards the excess instead of making the daemon
    read it. Consumers ignore duplicate responses and ask again for lost responses in their next idle heartbeat.
    """
    used = asyncio.Event()

    async def forward(message: Msg) -> None:
        used.set()
        if match := _SUBJECT.match(message.subject):
            await core.publish(match[1])

    previous: list[Subscription] = []
    while True:
        used.clear()
        current = []
        for subject in FLOW_CONTROL:
            subscription = await members.subscribe(node_local(subject, node), cb=forward)
            await subscription.unsubscribe(limit=WINDOW_MESSAGES)
            current.append(subscription)
        await asyncio.sleep(_OVERLAP_SECONDS)
        for subscription in previous:
            await subscription.unsubscribe()
        previous = current
        await asyncio.sleep(WINDOW_SECONDS - _OVERLAP_SECONDS)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_IDLE_SECONDS):
                await used.wait()
