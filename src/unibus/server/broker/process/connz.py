"""Queries nats-server for the members' connections (CONNZ)."""

from datetime import datetime

from pydantic import BaseModel

from unibus.server.broker.process.config import MEMBER_ACCOUNT
from unibus.server.broker.system_connections import SystemConnections


class ConnzEntry(BaseModel):
    """One connection."""

    cid: int
    in_msgs: int
    in_bytes: int
    pending_bytes: int
    subscriptions: int
    last_activity: datetime


class ConnzPage(BaseModel):
    """One page out of `total` connections. `now` is nats-server's time."""

    now: datetime
    total: int
    connections: list[ConnzEntry] = []


async def fetch_connections(conns: SystemConnections, server_id: str, **options: object) -> ConnzPage:
    """Fetch a page of connections, with the CONNZ options `limit`, `offset` and `sort`."""
    return await conns.query(ConnzPage, f"{server_id}.CONNZ", {"acc": MEMBER_ACCOUNT, **options})
