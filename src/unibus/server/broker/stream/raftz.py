"""Queries one nats-server for its part in a stream's Raft group (RAFTZ). Unlike JSZ, this never waits for the store."""

from pydantic import BaseModel, RootModel

from unibus.server.broker.system_connections import SystemConnections

_ACCOUNT = "CORE"


class RaftNode(BaseModel):
    """A replica's election term, and the indexes of the last entries that it has committed and applied."""

    term: int
    committed: int
    applied: int


_Raftz = RootModel[dict[str, dict[str, RaftNode]] | None]


async def fetch_raftz(conns: SystemConnections, server_name: str, group: str) -> RaftNode | None:
    """Fetch the state of the nats-server called `server_name`, or None if it is not in the Raft `group`."""
    request = {"server_name": server_name, "exact_match": True, "account": _ACCOUNT, "group": group}
    report = await conns.query(_Raftz, "PING.RAFTZ", request)
    return (report.root or {}).get(_ACCOUNT, {}).get(group)
