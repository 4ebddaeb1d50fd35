"""The storage quota: when space is low, users who recently stored more than is still free may store no more.

One user can thus take at most half of the remaining space. Usage is counted (`stream.sender_usage`) only while space is
low, and each node decides independently. No frame is ever deleted.
"""

import asyncio
import itertools
from collections.abc import Callable, Collection, Mapping

import nats.errors
from structlog.typing import FilteringBoundLogger

from unibus.errors import QuotaExceededError, UnibusError, UnknownUserError
from unibus.model.subjects import STREAM
from unibus.server.broker.connections.members import Members
from unibus.server.broker.connections.traffic import LOOK_EVERY
from unibus.server.broker.stream.rooms_stream import state_of
from unibus.server.broker.stream.sender_usage import Senders
from unibus.server.broker.system_connections import SystemConnections
from unibus.server.services.interfaces import BusPolicy

EXCEEDED = "disk space is low and some users have exceeded their message quota: see the log for their names"
SCARCE = 10
"""Space is low when less than a tenth of the capacity is free."""
LEAST = 1 << 30
"""Space is also low below this size, which one user can send in four seconds, unless over half is free."""
_IDLE = 5
"""Polling is this many times slower while nobody is connected."""


def scarce(most: int) -> int:
    """Return the number of free bytes below which the quota applies."""
    return min(max(most // SCARCE, LEAST), most // 2)


def exceeding(stored: Mapping[str, int], left: int, most: int, before: Collection[str]) -> frozenset[str]:
    """Return the users who may store no more. Users with little usage are exempt, even if no space is free.

    Args:
        usage: Bytes stored recently, by user.
        free: Bytes still available.
        capacity: Bytes available in total.
        previous: The last result. These users need 25% more free space to be released, which prevents flapping.
    """
    few = scarce(most)
    return frozenset(
        user
        for user, size in stored.items()
        if size > max(left, few // 10) and left < few + (few // 4 if user in before else 0)
    )


class Quota:
    """Enforces the quota on a server that may store `capacity` bytes. `clock` returns Unix seconds.

    Attributes:
        exceeded: The users over their quota, with the error that the ingest service returns for their frames.
    """

    def __init__(
        self,
        links: SystemConnections,
        most: int,
        policy: BusPolicy,
        members: Members,
        cut_off: Callable[[str, UnibusError], None],
        clock: Callable[[], float],
        log: FilteringBoundLogger,
    ) -> None:
        self._links = links
        self._most = most
        self._policy = policy
        self._members = members
        self._cut_off = cut_off
        self._log = log
        self._senders = Senders(links, clock)
        self.exceeded: Mapping[str, QuotaExceededError] = {}

    async def run(self) -> None:
        """Run until cancelled."""
        for turn in itertools.count():
            try:
                if self._members.registry or turn % _IDLE == 0:  # members may be connected to other nodes
                    await self._look()
            except (UnibusError, nats.errors.Error, TimeoutError, OSError) as error:
                self._log.debug("cannot count message usage", reason=str(error))
            await asyncio.sleep(LOOK_EVERY)

    async def _look(self) -> None:
        info = await self._links.js.stream_info(STREAM)
        if info is None:
            return
        state = state_of(info)
        max_bytes = info.config.max_bytes or -1
        most = max_bytes if max_bytes > 0 else self._most
        if most <= 0:
            return  # an external server without a limit
        left = most - state.bytes
        stored: Mapping[str, int] = {}
        if left < 2 * scarce(most):
            stored = await self._senders.stored(state, scarce(most) // 10)
        else:
            self._senders.forget()
        found = exceeding(stored, left, most, self.exceeded)
        await self._update({user: _error(stored[user], left) for user in found if await self._is_user(user)})

    async def _is_user(self, user: str) -> bool:
        try:
            await self._policy.admit(user, ())
        except UnknownUserError:
            return False
        return True

    async def _update(self, errors: Mapping[str, QuotaExceededError]) -> None:
        previous, self.exceeded = self.exceeded, errors
        for user in errors.keys() ^ previous.keys():
            if user in errors:
                self._log.warning("message quota exceeded", user=user, reason=errors[user].message)
                self._cut_off(user, errors[user])
            elif await self._is_user(user):
                self._log.info("message quota no longer exceeded", user=user)


def _error(stored: int, left: int) -> QuotaExceededError:
    return QuotaExceededError(
        f"message quota exceeded: you stored {stored >> 20} MiB in the last week, and only {max(left, 0) >> 20} MiB "
        "are free; shorten your rooms' retention (`unibus room retain`) or ask an admin"
    )
