"""Finds members who fill the store: once little room is left, whoever stored more than that lately may store no more.

So one member can take half of the last room, and the others still have the rest. The daemon counts what each of them
has stored (`server.broker.stream.sender_usage`), but only when room gets short. Every node counts and decides for itself. Must never
delete a frame.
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

EXCEEDED = "members who have stored more messages than there is room left may store no more: the log names them"
SCARCE = 10
"""Room is short when less than one part in so many is left …"""
LEAST = 1 << 30
"""… or less than so many bytes, which one member can send in four seconds; but never while more than half is left."""
_IDLE = 5
"""While nobody is connected, only every so many looks are taken."""


def scarce(most: int) -> int:
    """How many bytes left of `most` are so few that it matters who has stored how much."""
    return min(max(most // SCARCE, LEAST), most // 2)


def exceeding(stored: Mapping[str, int], left: int, most: int, before: Collection[str]) -> frozenset[str]:
    """The users who may store no more, given the bytes that each has `stored`, and that `left` of `most` are left.

    Users who have stored little never exceed their quota, even if no room is left. Those who exceeded it `before` need
    a quarter more room to be free of it, so that they are not disconnected again and again.
    """
    few = scarce(most)
    return frozenset(
        user
        for user, size in stored.items()
        if size > max(left, few // 10) and left < few + (few // 4 if user in before else 0)
    )


class Quota:
    """Tracks who has `exceeded` their quota, with the error that the ingest service returns for their frames.

    `most` is how many bytes the server may store. `cut_off` is called with each user who exceeds it, and the error.
    `clock` gives Unix seconds.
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
                self._log.debug("stored messages could not be counted", reason=str(error))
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
        """Whether `user` is on the bus: somebody who was revoked cannot store anything."""
        try:
            await self._policy.admit(user, ())
        except UnknownUserError:
            return False
        return True

    async def _update(self, errors: Mapping[str, QuotaExceededError]) -> None:
        previous, self.exceeded = self.exceeded, errors
        for user in errors.keys() ^ previous.keys():
            if user in errors:
                self._log.warning("a member may store no more messages", user=user, reason=errors[user].message)
                self._cut_off(user, errors[user])
            elif await self._is_user(user):
                self._log.info("a member may store messages again", user=user)


def _error(stored: int, left: int) -> QuotaExceededError:
    return QuotaExceededError(
        f"message quota exceeded: you stored {stored >> 20} MiB in the last week, and only {max(left, 0) >> 20} MiB "
        "are free; shorten your rooms' retention (`unibus room retain`) or ask an admin"
    )
