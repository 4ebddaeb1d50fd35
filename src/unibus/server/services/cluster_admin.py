"""Cluster administration: raising the replica count and removing dead nodes.

A running node must never be removed, because it would keep serving without receiving changes.
"""

from collections.abc import Awaitable, Callable, Mapping

from unibus.errors import ConstraintError, NotFoundError
from unibus.server.services.audit import AuditLog
from unibus.server.services.authorizer import Authorizer
from unibus.server.services.interfaces import ClusterControl


class ClusterAdminService:
    """Authorizes and audits cluster changes.

    `cluster` is None on a single node. `liveness` maps each node to whether it is up. `delete_heartbeat` deletes a
    node's stored heartbeat, which removes the node from the list of nodes.
    """

    def __init__(
        self,
        authorizer: Authorizer,
        audit: AuditLog,
        cluster: ClusterControl | None,
        liveness: Callable[[], Mapping[str, bool]],
        delete_heartbeat: Callable[[str], Awaitable[None]],
    ) -> None:
        self._authorizer = authorizer
        self._audit = audit
        self._cluster = cluster
        self._liveness = liveness
        self._delete_heartbeat = delete_heartbeat

    async def set_replicas(self, actor: str, replicas: int) -> None:
        """Set the replica count for all data.

        Raises:
            ForbiddenError: `actor` is not an admin.
            ConstraintError: There is no cluster, or it cannot use that count.
        """
        await self._authorize(actor).set_replicas(replicas)
        await self._audit.record("cluster.scale", actor=actor, replicas=replicas)

    async def remove(self, actor: str, node: str) -> None:
        """Permanently remove a dead node.

        Raises:
            ForbiddenError: `actor` is not an admin.
            NotFoundError: The node is unknown.
            ConstraintError: There is no cluster, or the node is still running.
        """
        cluster = self._authorize(actor)
        alive = self._liveness().get(node)
        if alive is None:
            raise NotFoundError(f"this cluster has no node named {node}: see /healthz for the list")
        if alive:
            raise ConstraintError(f"{node} is still running: stop it permanently, then retry after a few seconds")
        await cluster.remove_peer(node)
        await self._delete_heartbeat(node)
        await self._audit.record("cluster.remove", actor=actor, node=node)

    def _authorize(self, actor: str) -> ClusterControl:
        self._authorizer.require_admin(actor)
        if self._cluster is None:
            raise ConstraintError("this node is not part of a cluster: it was started without --cluster-name")
        return self._cluster
