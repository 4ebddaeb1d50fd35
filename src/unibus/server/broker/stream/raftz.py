"""Queries nats-servers for their part in a Raft group (RAFTZ). Unlike JSZ, this never waits for the store."""

import asyncio
from collections.abc import Sequence

from pydantic import BaseModel, RootModel

from unibus.server.broker.system_connections import SystemConnections

META_GROUP = "_meta_"
"""The group whose log creates and deletes consumers. Each replicated stream has its own group."""


class RaftNode(BaseModel):
    """A replica's id, its election term, and the indexes of the last entries that it has committed and applied.

    `peers` has an entry for the id of each other voter.
    """

    id: str = ""
    peers: dict[str, object] = {}
    term: int
    committed: int
    applied: int


_Raftz = RootModel[dict[str, dict[str, RaftNode]] | None]


async def fetch_raftz(conns: SystemConnections, server_name: str, group: str) -> RaftNode | None:
    """Fetch the state of the nats-server called `server_name`, or None if it is not in the Raft `group`."""
    account = "SYS" if group == META_GROUP else "CORE"
    request = {"server_name": server_name, "exact_match": True, "account": account, "group": group}
    report = await conns.query(_Raftz, "PING.RAFTZ", request)
    return (report.root or {}).get(account, {}).get(group)


async def fetch_group(conns: SystemConnections, server_names: Sequence[str], group: str) -> dict[str, RaftNode]:
    """Fetch the state of each named nats-server that is in the Raft `group`, by name."""
    reports = await asyncio.gather(*(fetch_raftz(conns, name, group) for name in server_names))
    return {name: report for name, report in zip(server_names, reports, strict=True) if report is not None}
