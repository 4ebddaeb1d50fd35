"""Queries nats-server for its clients' connections (CONNZ)."""

from datetime import datetime

from pydantic import BaseModel

from unibus.server.broker.process.config import MEMBER_ACCOUNT
from unibus.server.broker.system_connections import SystemConnections

PAGE_SIZE = 128
"""Connections per CONNZ page.

Members choose their connection names, so a page can reach 13 MB. A page must fit the system connection's buffer.
"""


class ConnzEntry(BaseModel):
    """One connection. `account` and `authorized_user` are set only with the option `auth`, and after a login."""

    cid: int
    in_msgs: int
    in_bytes: int
    pending_bytes: int
    subscriptions: int
    last_activity: datetime
    ip: str = ""
    port: int = 0
    account: str = ""
    authorized_user: str = ""


class ConnzPage(BaseModel):
    """One page out of `total` connections. `now` is nats-server's time."""

    now: datetime
    total: int
    connections: list[ConnzEntry] = []


async def fetch_connections(conns: SystemConnections, server_id: str, **options: object) -> ConnzPage:
    """Fetch a page of the members' connections, with the CONNZ options `limit`, `offset` and `sort`."""
    return await conns.query(ConnzPage, f"{server_id}.CONNZ", {"acc": MEMBER_ACCOUNT, **options})


async def fetch_all_connections(conns: SystemConnections) -> list[ConnzEntry]:
    """Fetch the connections of every account. No connection is missed that is open from start to finish."""
    target = f"{conns.server_id}.CONNZ"
    total = (await conns.query(ConnzPage, target, {"limit": 1})).total
    entries: dict[int, ConnzEntry] = {}
    # When a connection closes, the later entries move forward. So the last page is fetched first.
    for offset in reversed(range(0, total, PAGE_SIZE)):
        page = await conns.query(ConnzPage, target, {"auth": True, "sort": "cid", "limit": PAGE_SIZE, "offset": offset})
        entries |= {entry.cid: entry for entry in page.connections}
    return list(entries.values())
