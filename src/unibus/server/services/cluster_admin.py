"""What an admin can do to the cluster: raise the number of replicas, and remove a node that is gone for good.

Must never remove a node that is up: it would go on serving without learning of any change.
"""

from collections.abc import Awaitable, Callable, Mapping

from unibus.errors import ConstraintError, NotFoundError
from unibus.server.services.audit import Audit
from unibus.server.services.authorizer import Authorizer
from unibus.server.services.interfaces import ClusterPlace


class Nodes:
    """`known` gives the nodes of the cluster and whether each is up; `forget` removes one of them.

    `place` is None on a single node.
    """

    def __init__(
        self,
        gate: Authorizer,
        audit: Audit,
        place: ClusterPlace | None,
        known: Callable[[], Mapping[str, bool]],
        forget: Callable[[str], Awaitable[None]],
    ) -> None:
        self._gate = gate
        self._audit = audit
        self._place = place
        self._known = known
        self._forget = forget

    async def keep_on(self, actor: str, replicas: int) -> None:
        """Store everything on so many nodes. Raises Forbidden, ConstraintError, BrokerUnavailableError."""
        await self._checked(actor).keep_on(replicas)
        await self._audit.done("cluster.scale", actor=actor, replicas=replicas)

    async def remove(self, actor: str, node: str) -> None:
        """Remove a node that is gone for good. Raises Forbidden, NotFoundError, ConstraintError, BrokerUnavailableError."""
        place = self._checked(actor)
        alive = self._known().get(node)
        if alive is None:
            raise NotFoundError(f"no node of this cluster is called {node}: /healthz names them")
        if alive:
            raise ConstraintError(f"{node} is there: end it for good first, and try again some seconds later")
        await place.give_up(node)
        await self._forget(node)
        await self._audit.done("cluster.remove", actor=actor, node=node)

    def _checked(self, actor: str) -> ClusterPlace:
        self._gate.admin(actor)
        if self._place is None:
            raise ConstraintError("this node is in no cluster")
        return self._place
