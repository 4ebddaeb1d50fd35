"""Sends the pings of tokens that have a period, and the gateway's own. Readers decide when one is overdue."""

import asyncio
import logging
import time
from collections import defaultdict
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from unibus import Alert, Receipt
from unibus.apps._sources import checks
from unibus.apps._sources.tokens import Token, TokenStore
from unibus.apps.gateway.activity import ActivityLog
from unibus.apps.gateway.bus import Bus
from unibus.errors import UnibusError

SKIP_FRACTION = 0.02  # a ping is not stored if it would move the deadline by less of the period than this
ROOM_SEARCH_INTERVAL = 30.0  # seconds, while the gateway has no room for its own pings
REARM_RETRY_INTERVAL = 30.0  # seconds
_log = logging.getLogger(__name__)


class TokenChecks:
    """Turns what tokens do into the messages of their checks."""

    def __init__(self, bus: Bus, tokens: TokenStore, activity: ActivityLog) -> None:
        self._bus = bus
        self._tokens = tokens
        self._activity = activity
        self._locks: defaultdict[str, asyncio.Lock] = defaultdict(asyncio.Lock)

    async def report_success(self, name: str) -> None:
        """Move the deadline of the token with this name, and resolve its failure."""
        async with self._take_turn(name) as token:
            receipt = await self._ping(token)
            if receipt:
                self._activity.record_message(token, token.first_room_id(), receipt)

    async def report_failure(self, name: str, exit_status: str | None, output: str) -> None:
        """Open an urgent alert for the token with this name."""
        async with self._take_turn(name) as token:
            failed_at = self._activity.get(token).failed_at
            if not failed_at:
                # This comes first, because a message can be stored although sending it fails.
                failed_at = time.time()
                self._activity.update(token, failed_at=failed_at)
                await self._activity.save()
            receipt = await self._send(token, checks.build_failure(token, exit_status, output, failed_at))
            self._activity.record_message(token, token.first_room_id(), receipt)

    async def report_message(self, token: Token, room_id: str, receipt: Receipt) -> None:
        """Count a stored message as a ping, unless that would resolve a failure."""
        self._activity.record_message(token, room_id, receipt)
        if token.heartbeat is None:
            return
        try:
            await self._bus.call(self._ping_unless_failed(token.name))
        except UnibusError as error:  # the request must succeed, or its sender would repeat the message
            _log.warning("the message of token %r did not count as a ping: %s", token.name, error.message)

    async def rearm_retired(self) -> None:
        """Arm the checks that a newer gateway retired before a rollback. Retry until every room has its checks."""
        armed: set[str] = set()  # if the token file cannot be written, a retry must not page again
        logged: list[str] = []
        while problems := await self._try_rearm(armed):
            if problems != logged:
                _log.warning("cannot arm the checks that a newer gateway retired: %s", "; ".join(problems))
                logged = problems
            await asyncio.sleep(REARM_RETRY_INTERVAL)

    async def _try_rearm(self, armed: set[str]) -> list[str]:
        """Arm each retired check that is not in `armed`, add its name there, and return what went wrong."""
        try:
            names = [token.name for token in self._tokens.list() if token.heartbeat and token.heartbeat.retired]
        except UnibusError as error:
            return [error.message]
        problems = []
        for name in names:
            try:
                if name not in armed:
                    await self._rearm(name)
                    armed.add(name)
                self._tokens.clear_retired(name)
            except UnibusError as error:
                problems.append(f"token {name!r}: {error.message}")
        return problems

    async def _rearm(self, name: str) -> None:
        async with self._take_turn(name) as token:
            room = await self._bus.room(token.first_room_id())
            for alert in checks.build_rearming(token, self._activity.get(token), room.retention.max_age, time.time()):
                await self._send(token, alert)

    @asynccontextmanager
    async def _take_turn(self, name: str) -> AsyncIterator[Token]:
        """Keep a token's reports in order. Yield it as it is now, so that none revives a check that was retired."""
        async with self._locks[name]:
            yield self._tokens.get(name)

    async def _ping_unless_failed(self, name: str) -> None:
        async with self._take_turn(name) as token:
            if not self._activity.get(token).failed_at:
                await self._ping(token)

    async def _ping(self, token: Token) -> Receipt | None:
        if token.heartbeat is None:
            return None
        period = token.heartbeat.period
        activity = self._activity.get(token)
        now = time.time()
        if not activity.failed_at and 0 <= now - activity.ping_at < period * SKIP_FRACTION:
            return None
        receipt = await self._send(token, checks.build_ping(token, period))
        self._activity.update(token, ping_at=now, failed_at=0)
        if activity.failed_at:  # or after a crash, the job would still count as failed
            await self._activity.save()
        return receipt

    async def _send(self, token: Token, alert: Alert) -> Receipt:
        room = await self._bus.room(token.first_room_id())
        return await self._bus.call(room.send(alert, source=token.source))


class OwnCheck:
    """The gateway's pings for itself, twice in each period."""

    def __init__(self, bus: Bus) -> None:
        self._bus = bus
        self._tried_at = 0.0  # by the wall clock, which also runs while the machine is suspended
        self._interval = 0.0
        self._problem: str | None = None

    async def ping_if_due(self) -> None:
        """Call this after each health check that finds the gateway able to deliver."""
        now = time.time()
        if 0 <= now - self._tried_at < self._interval:
            return
        self._tried_at = now
        try:
            problem = await self._ping()
        except UnibusError as error:
            problem = f"cannot send the gateway's own ping: {error.message}"
        self._interval = ROOM_SEARCH_INTERVAL if problem else checks.OWN_PERIOD / 2
        if problem and problem != self._problem:
            _log.warning("%s", problem)
        self._problem = problem

    async def _ping(self) -> str | None:
        client = await self._bus.client()
        name = checks.own_room_name(client.user.handle)
        rooms = await self._bus.call(client.rooms(on_invalid=lambda _room_id, _error: None))
        own_rooms = [room for room in rooms if room.name == name and room.writable]
        for room in own_rooms:
            await self._bus.call(room.send(checks.build_own_ping()))
        return None if own_rooms else f"nobody is paged if this gateway stops: add it to a room named {name}"
