"""Deletes the consumers of closed deliveries, and remembers each one until it is certainly gone.

Deletion can fail during a leader election or a reload. The consumer would then keep delivering, so a reader who has
lost access cannot log in until a retry succeeds.
"""

import asyncio
import contextlib
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from weakref import WeakValueDictionary

from structlog.typing import FilteringBoundLogger

from unibus._errors import BrokerUnavailableError
from unibus._util.tasks import cancel_tasks
from unibus.model import subjects
from unibus.server.broker.consumers import registry
from unibus.server.broker.consumers.listing import list_consumer_names
from unibus.server.broker.process.status import fetch_leader
from unibus.server.broker.settings.cluster import NodeIdentity
from unibus.server.broker.stream.raftz import META_GROUP, RaftNode, fetch_group
from unibus.server.broker.system_connections import SystemConnections

DELETE_TIMEOUT = 2.0
"""Seconds that JetStream has to delete a consumer before its user is disconnected instead."""
_RETRY_INTERVAL = 0.5
_LEADER_CATCH_UP_SECONDS = 3.0
"""Seconds after which a newly elected leader knows all consumers."""


@dataclass(slots=True)
class _PendingDeletion:
    """A closed delivery whose consumer may still exist.

    Attributes:
        revoked: The reader has lost access, and deleting the consumer failed.
        leader: The leader that reported "consumer not found".
        not_found_at: When `leader` first reported that, by the event loop's clock.
        meta_index: An index of the meta group's log, up to which the log contains the deletion.
    """

    delivery: registry.Delivery
    revoked: bool = False
    leader: str | None = None
    not_found_at: float = 0.0
    meta_index: int | None = None


class ConsumerDeleter:
    """The pending deletions of one session.

    `identity` is None outside a cluster. `list_peers` returns the names of the other nodes that are up.
    """

    def __init__(
        self,
        conns: SystemConnections,
        log: FilteringBoundLogger,
        identity: NodeIdentity | None,
        list_peers: Callable[[], Iterable[str]],
    ) -> None:
        self._conns = conns
        self._log = log
        self._identity = identity
        self._list_peers = list_peers
        self._deletions: dict[str, _PendingDeletion] = {}
        self._retry_task: asyncio.Task[None] | None = None
        self._consumer_locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        """By token. Keeps a deletion from overtaking the creation, and so from reporting a false success."""

    async def close(self) -> None:
        """Stop retrying."""
        await cancel_tasks(self._retry_task)

    def creating(self, delivery: registry.Delivery) -> asyncio.Lock:
        """Return the lock to hold while the delivery's consumer is being created."""
        return self._consumer_locks.setdefault(delivery.token, asyncio.Lock())

    def list_unrevoked(self) -> list[registry.Delivery]:
        """Return the deliveries whose deletion is pending, and does not yet block their reader's logins."""
        return [deletion.delivery for deletion in self._deletions.values() if not deletion.revoked]

    def list_revoked_users(self) -> set[str]:
        """Return the users who have a revoked delivery that may still be active."""
        return {deletion.delivery.user for deletion in self._deletions.values() if deletion.revoked}

    async def delete(self, delivery: registry.Delivery, *, revoked: bool) -> None:
        """Delete the consumer, or keep trying in the background. `revoked` says that its reader has lost access."""
        deletion = self._deletions.setdefault(delivery.token, _PendingDeletion(delivery))
        deletion.leader = None  # an earlier "not found" may concern an older consumer of this name
        try:
            await self._delete_and_confirm(deletion)
        except BrokerUnavailableError as error:
            deletion.revoked |= revoked
            self._log.warning("cannot delete consumer yet", user=delivery.user, reason=error.message)
        finally:
            if delivery.token in self._deletions:
                self._schedule_retry()

    def delete_later(self, delivery: registry.Delivery) -> None:
        """Delete the consumer in the background."""
        self._deletions.setdefault(delivery.token, _PendingDeletion(delivery))
        self._schedule_retry()

    async def finish_room(self, room: str) -> None:
        """Finish the pending deletions of `room`.

        Raises:
            BrokerUnavailableError: One of those consumers may still exist.
        """
        for deletion in list(self._deletions.values()):
            if deletion.delivery.room == room and deletion.delivery.token in self._deletions:
                await self._delete_and_confirm(deletion)

    def _schedule_retry(self) -> None:
        if self._retry_task is None or self._retry_task.done():
            self._retry_task = asyncio.create_task(self._retry_deletions(), name="consumer deletion retry")

    async def _retry_deletions(self) -> None:
        while self._deletions and not self._conns.lost.done():
            for token in tuple(self._deletions):
                with contextlib.suppress(BrokerUnavailableError):
                    if (deletion := self._deletions.get(token)) is not None:
                        await self._delete_and_confirm(deletion)
            if self._identity is not None:
                with contextlib.suppress(BrokerUnavailableError):
                    await self._forget_unlisted(self._identity)
            await asyncio.sleep(_RETRY_INTERVAL)

    async def _delete_and_confirm(self, deletion: _PendingDeletion) -> None:
        """Delete the consumer, and fail unless it is certainly gone.

        In a cluster, "consumer not found" proves nothing. That response also comes from a leaderless nats-server that
        does not host the consumer, from a new leader that has not caught up, and from a leader that proposed the
        deletion without a quorum.
        """
        identity = self._identity
        token = deletion.delivery.token
        leader = await fetch_leader(self._conns, identity.node) if identity else None
        if identity is not None and deletion.revoked:
            # Stop waiting for a slow creation, because the removed reader could subscribe through another node.
            self._consumer_locks.pop(token, None)
        deleted = await self._delete_consumer(token)
        if not deleted and identity is not None:
            if deletion.leader != leader:
                deletion.leader = leader
                deletion.meta_index = None
                deletion.not_found_at = asyncio.get_running_loop().time()
            raise BrokerUnavailableError("the cluster leader did not find the consumer; deletion is unconfirmed")
        self._deletions.pop(token, None)

    async def _delete_consumer(self, token: str) -> bool:
        """Wait for a creation in progress, delete the consumer, and return whether JetStream found it."""
        try:
            async with asyncio.timeout(DELETE_TIMEOUT), self._consumer_locks.setdefault(token, asyncio.Lock()):
                return await self._conns.js.delete_consumer(subjects.STREAM, token)
        except TimeoutError:
            raise BrokerUnavailableError(f"JetStream did not delete the consumer within {DELETE_TIMEOUT:g} s") from None

    async def _forget_unlisted(self, identity: NodeIdentity) -> None:
        """Treat consumers as deleted once a stable leader has neither found nor listed them for a while."""
        cutoff = asyncio.get_running_loop().time() - _LEADER_CATCH_UP_SECONDS
        if not any(
            deletion.leader is not None and deletion.not_found_at <= cutoff for deletion in self._deletions.values()
        ):
            return
        leader = await fetch_leader(self._conns, identity.node)
        names = await list_consumer_names(self._conns)
        nodes: dict[str, RaftNode] = {}
        if self._conns.scan_deadlines.is_postponed:
            # The leader forgets a consumer at once, but a node that is reading may delete it only after the read.
            nodes = await fetch_group(self._conns, [identity.node, *self._list_peers()], META_GROUP)
        if await fetch_leader(self._conns, identity.node) != leader:
            return
        for token, deletion in tuple(self._deletions.items()):
            if deletion.leader != leader or deletion.not_found_at > cutoff or token in names:
                continue
            if deletion.meta_index is None:  # fixed once, so that later requests cannot prolong the wait
                deletion.meta_index = max((node.committed for node in nodes.values()), default=0)
            if all(node.applied >= deletion.meta_index for node in nodes.values()):
                del self._deletions[token]
