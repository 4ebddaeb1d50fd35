"""Passes readers' flow control answers on to their consumers, which in a cluster may be on any server.

nats-server takes a carriage return in a client's subject, but closes a route on which one arrives, with all else that
was on its way there. So a subject that a member wrote must never travel between the servers in CORE unchecked.
"""

import re

from nats.aio.client import Client
from nats.aio.msg import Msg

from unibus.bus.cluster import own_flow_control
from unibus.model.subjects import FLOW_CONTROL

_TOKEN = re.compile(r"[A-Za-z0-9_-]{1,64}")


async def relay_flow_control(core: Client, node: str) -> None:
    """Pass on the answers of the members of `node`, for as long as `core` is connected."""

    async def relay(message: Msg) -> None:
        tokens = message.subject.split(".")[-2:]
        if all(map(_TOKEN.fullmatch, tokens)):
            await core.publish(FLOW_CONTROL.replace("*.*", ".".join(tokens)))

    await core.subscribe(own_flow_control(node), cb=relay)
