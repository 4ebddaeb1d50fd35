"""Checks in the background that the gateway can serve its tokens. Only the log names rooms: the routes are public."""

import asyncio
import logging

from aiohttp import web

from unibus.apps.gateway.bus import Bus
from unibus.apps.gateway.tokens import TokenStore
from unibus.errors import NotFoundError, UnavailableError, UnibusError, UnknownUserError

CHECK_INTERVAL = 5.0  # seconds
_REASONS = ("bus-unreachable", "revoked", "room-lost", "other")
_log = logging.getLogger(__name__)


class HealthMonitor:
    """Serves the result of the last check."""

    def __init__(self, bus: Bus, tokens: TokenStore) -> None:
        self._bus, self._tokens = bus, tokens
        self._problems: dict[str, str] = {}  # by reason
        self._checked = asyncio.Event()

    def routes(self) -> list[web.RouteDef]:
        """Return the routes."""
        return [web.get("/v1/health", self._report_health), web.get("/metrics", self._report_metrics)]

    async def run(self) -> None:
        """Check until cancelled, and log each change."""
        while True:
            problems = await self._check()
            for reason in problems.keys() - self._problems.keys():
                _log.warning("unhealthy (%s): %s", reason, problems[reason])
            if self._problems and not problems:
                _log.warning("healthy again")
            self._problems = problems
            self._checked.set()
            await asyncio.sleep(CHECK_INTERVAL)

    async def _check(self) -> dict[str, str]:
        try:
            lost = ", ".join(await self._find_lost_rooms())
        except UnknownUserError:
            return {
                "revoked": "the gateway's user or device was revoked, or is unknown: give it a new one and restart it"
            }
        except Exception as error:  # noqa: BLE001 - a stale result would hide the failure
            reason = "bus-unreachable" if isinstance(error, UnavailableError) else "other"
            return {reason: error.message if isinstance(error, UnibusError) else repr(error)}
        advice = "ask an owner to add it as a member, or revoke those tokens"
        return {"room-lost": f"the gateway can no longer serve its tokens in {lost}: {advice}"} if lost else {}

    async def _find_lost_rooms(self) -> list[str]:
        tokens, client = self._tokens.list(), await self._bus.client()
        names = {room_id: name for token in tokens for name, room_id in (*token.read.items(), *token.write.items())}
        written = {room_id for token in tokens for room_id in token.write.values()}
        await self._bus.call(client.users())
        lost, room = [], None
        for room_id, name in names.items():
            try:
                room = await self._bus.call(client.room(room_id))
            except NotFoundError:
                lost.append(name)
                continue
            if room_id in written and not room.writable:
                lost.append(name)
        if room is not None:
            await self._bus.call(room.history(1, on_rejected=lambda _: None))  # everything above avoids NATS
        return lost

    async def _report_health(self, _request: web.Request) -> web.Response:
        await self._checked.wait()
        return web.json_response({"healthy": not self._problems}, status=503 if self._problems else 200)

    async def _report_metrics(self, _request: web.Request) -> web.Response:
        await self._checked.wait()
        name = "unibus_gateway_unhealthy"
        lines = [f"# HELP {name} Whether /v1/health fails for this reason.", f"# TYPE {name} gauge"]
        lines += [f'{name}{{reason="{reason}"}} {int(reason in self._problems)}' for reason in _REASONS]
        return web.Response(text="\n".join(lines) + "\n")
