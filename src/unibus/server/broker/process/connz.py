"""The connections that members have, as nats-server tells of them (CONNZ)."""

from datetime import datetime

from pydantic import BaseModel

from unibus.server.broker.process.config import MEMBERS
from unibus.server.broker.system_connections import SystemConnections


class Connection(BaseModel):
    """One connection. `subscriptions_list` is empty unless the subjects were asked for, with `subscriptions`."""

    cid: int
    in_msgs: int
    in_bytes: int
    pending_bytes: int
    subscriptions: int
    last_activity: datetime
    subscriptions_list: list[str] = []


class Page(BaseModel):
    """Some of `total` connections; `now` is the server's time."""

    now: datetime
    total: int
    connections: list[Connection] = []


async def ask_connections(links: SystemConnections, server: str, **options: object) -> Page:
    """A page of the members' connections at the server with the id `server`. Raises BrokerUnavailableError.

    `options` are those of CONNZ: `limit`, `offset`, `sort`, `subscriptions`.
    """
    return await links.described("its connections", Page, f"{server}.CONNZ", {"acc": MEMBERS, **options})
