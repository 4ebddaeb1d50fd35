"""Queries nats-server for the members' connections (CONNZ)."""

from datetime import datetime

from pydantic import BaseModel

from unibus.server.broker.process.config import MEMBERS
from unibus.server.broker.system_connections import SystemConnections


class Connection(BaseModel):
    """One connection. `subscriptions_list` is filled only with the option `subscriptions`."""

    cid: int
    in_msgs: int
    in_bytes: int
    pending_bytes: int
    subscriptions: int
    last_activity: datetime
    subscriptions_list: list[str] = []


class Page(BaseModel):
    """One page out of `total` connections. `now` is the server's time."""

    now: datetime
    total: int
    connections: list[Connection] = []


async def ask_connections(links: SystemConnections, server: str, **options: object) -> Page:
    """Fetch a page of connections, with the CONNZ options `limit`, `offset`, `sort` and `subscriptions`.

    Raises:
        BrokerUnavailableError: The request to nats-server failed.
    """
    return await links.described(Page, f"{server}.CONNZ", {"acc": MEMBERS, **options})
