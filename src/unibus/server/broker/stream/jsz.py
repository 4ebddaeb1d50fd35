"""Queries one nats-server for the streams that it stores (JSZ)."""

from pydantic import BaseModel

from unibus.server.broker.system_connections import SystemConnections


class ReplicaState(BaseModel):
    """The counters of one node's replica of a stream."""

    messages: int
    bytes: int
    last_seq: int

    @property
    def deleted(self) -> int:
        """The number of messages that were stored once and no longer are."""
        return self.last_seq - self.messages


class _StreamDetail(BaseModel):
    name: str
    state: ReplicaState


class _AccountDetail(BaseModel):
    stream_detail: list[_StreamDetail] = []


class Jsz(BaseModel):
    """A nats-server's replicas."""

    account_details: list[_AccountDetail] = []

    @property
    def replicas(self) -> dict[str, ReplicaState]:
        """The replicas by stream name."""
        return {stream.name: stream.state for account in self.account_details for stream in account.stream_detail}


async def fetch_jsz(conns: SystemConnections, server_name: str) -> Jsz:
    """Fetch the report of the nats-server called `server_name`."""
    request = {"server_name": server_name, "exact_match": True, "account": "CORE", "streams": True}
    return await conns.query(Jsz, "PING.JSZ", request)
