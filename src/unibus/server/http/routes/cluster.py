"""Cluster administration: changing the replica count and removing nodes."""

from aiohttp import web

from unibus.errors import (
    BrokerUnavailableError,
    ConstraintError,
    ForbiddenError,
    NotFoundError,
    StorageUnavailableError,
)
from unibus.model.wire import NodeName, Replicas
from unibus.server.http.auth import Authenticator
from unibus.server.http.body import answer, read_model
from unibus.server.http.limits import Limits
from unibus.server.http.operations import Answer, Asker, Operation
from unibus.server.services.cluster_admin import Nodes


class ClusterApi:
    """The cluster administration endpoints."""

    def __init__(self, authenticator: Authenticator, nodes: Nodes, limits: Limits) -> None:
        self._authenticator = authenticator
        self._nodes = nodes
        self._limits = limits

    def operations(self) -> list[Operation]:
        """Return the operation declarations."""
        problems = (ForbiddenError, ConstraintError, BrokerUnavailableError, StorageUnavailableError)
        return [
            Operation(
                "POST",
                "/v1/cluster/replicas",
                self.replicas,
                Asker.USER,
                [Answer(200, "The new replica count; replication may still be in progress", Replicas)],
                takes=Replicas,
                problems=problems,
            ),
            Operation(
                "POST",
                "/v1/cluster/remove",
                self.remove_node,
                Asker.USER,
                [Answer(200, "The removed node", NodeName)],
                takes=NodeName,
                problems=(*problems, NotFoundError),
            ),
        ]

    async def replicas(self, request: web.Request) -> web.Response:
        """Raise the replica count of records, messages and blobs, without downtime. Requires an admin."""
        caller = await self._authenticator.authenticate(request, self._limits.record_body)
        wanted = read_model(Replicas, caller.body)
        await self._nodes.keep_on(caller.user, wanted.replicas)
        return answer(wanted)

    async def remove_node(self, request: web.Request) -> web.Response:
        """Remove a permanently lost node. Requires an admin. A live node cannot be removed."""
        caller = await self._authenticator.authenticate(request, self._limits.record_body)
        named = read_model(NodeName, caller.body)
        await self._nodes.remove(caller.user, named.node)
        return answer(named)
