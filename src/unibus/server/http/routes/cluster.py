"""Cluster administration: changing the replica count and removing nodes."""

from aiohttp import web

from unibus._errors import BrokerUnavailableError, StorageUnavailableError
from unibus.errors import ConstraintError, ForbiddenError, NotFoundError
from unibus.model.api.schemas import NodeName, RemovedNodeView, ReplicaCount, ReplicaCountView
from unibus.server.http.auth import Authenticator
from unibus.server.http.body import json_response, parse_model
from unibus.server.http.limits import HttpLimits
from unibus.server.http.operations import Auth, Operation, ResponseSpec
from unibus.server.services.cluster_admin import ClusterAdminService


class ClusterApi:
    """The cluster administration endpoints."""

    def __init__(self, authenticator: Authenticator, admin: ClusterAdminService, limits: HttpLimits) -> None:
        self._authenticator = authenticator
        self._admin = admin
        self._limits = limits

    def operations(self) -> list[Operation]:
        """Return the operation declarations."""
        errors = (ForbiddenError, ConstraintError, BrokerUnavailableError, StorageUnavailableError)
        return [
            Operation(
                "POST",
                "/v1/cluster/replicas",
                self.set_replicas,
                Auth.USER,
                [ResponseSpec(200, "The new replica count; replication may still be in progress", ReplicaCountView)],
                request_body=ReplicaCount,
                errors=errors,
            ),
            Operation(
                "POST",
                "/v1/cluster/remove",
                self.remove_node,
                Auth.USER,
                [ResponseSpec(200, "The removed node", RemovedNodeView)],
                request_body=NodeName,
                errors=(*errors, NotFoundError),
            ),
        ]

    async def set_replicas(self, request: web.Request) -> web.Response:
        """Raise the replica count of records, messages and blobs, without downtime. Requires an admin."""
        caller = await self._authenticator.authenticate(request, self._limits.record_body)
        body = parse_model(ReplicaCount, caller.body)
        await self._admin.set_replicas(caller.user, body.replicas)
        return json_response(ReplicaCountView(replicas=body.replicas))

    async def remove_node(self, request: web.Request) -> web.Response:
        """Remove a permanently lost node. Requires an admin. A live node cannot be removed."""
        caller = await self._authenticator.authenticate(request, self._limits.record_body)
        body = parse_model(NodeName, caller.body)
        await self._admin.remove(caller.user, body.node)
        return json_response(RemovedNodeView(node=body.node))
