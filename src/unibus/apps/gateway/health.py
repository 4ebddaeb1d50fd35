"""Checks in the background that the gateway can serve its tokens. The routes are public, and so name no room."""

import asyncio
import logging
import math
import re
import time
from contextlib import suppress
from typing import get_args

from aiohttp import hdrs, web

from unibus import Client, Room
from unibus._errors import NoQuorumError, StorageUnavailableError
from unibus._util.rate_limit import TokenBuckets
from unibus._util.tasks import BackgroundTasks, wait_for_tick
from unibus._util.text import sanitize
from unibus.apps._sources.status import GatewayReason, StatusFile
from unibus.apps._sources.tokens import PING_PREFIX, TOKEN_PREFIX, TokenStore
from unibus.apps.gateway.access import find_token, read_secret
from unibus.apps.gateway.bus import Bus
from unibus.apps.gateway.heartbeats import OwnCheck
from unibus.client.room import verify_room_key
from unibus.errors import (
    NotFoundError,
    QuotaExceededError,
    UnavailableError,
    UnibusError,
    UnknownUserError,
    VerificationError,
)

CHECK_INTERVAL = 5.0  # seconds
READER_CHECK_INTERVAL = 60.0  # seconds between two test readers, while the bus works; each costs the node a consumer
# Refusals that are logged, for each token and status.
LOG_RATE = 1 / 60  # per second
LOG_BURST = 5
_log = logging.getLogger(__name__)


class HealthMonitor:
    """Serves the result of the last check, and the number of refused requests."""

    def __init__(
        self, bus: Bus, tokens: TokenStore, status: StatusFile, tasks: BackgroundTasks, server_origin: str | None = None
    ) -> None:
        self._bus = bus
        self._tokens = tokens
        self._status = status
        self._tasks = tasks
        self._server_origin = server_origin  # of the whole server that this process is part of
        self._problems: dict[GatewayReason, str] = {}
        self._lost_rooms: dict[str, str] = {}  # what is wrong, by room id
        self._checked = asyncio.Event()
        self._reader_worked_at = -math.inf  # on the monotonic clock
        self._own_check = OwnCheck(bus)
        self._refused = dict.fromkeys(("valid", "unknown", "none"), 0)  # by token
        self._log_limits = TokenBuckets(LOG_RATE, LOG_BURST, max_keys=1000)

    def routes(self) -> list[web.RouteDef]:
        """Return the routes."""
        return [web.get("/v1/health", self._report_health), web.get("/metrics", self._report_metrics)]

    async def can_deliver(self) -> bool:
        """Return whether the last check found the bus usable. A lost room does not affect the other rooms."""
        await self._checked.wait()
        return self._problems.keys() <= {"room-lost"}

    def record_refusal(self, request: web.Request, status: int, reason: str) -> None:
        """Count and log an error response."""
        if status == 404 and request.method in {"GET", "HEAD"}:
            return  # clients probe for features, and no alert is lost
        secret = read_secret(request)
        token = None
        with suppress(UnibusError):  # the health check reports a damaged token file
            token = find_token(self._tokens, request)
        if token:
            kind = "valid"
        elif secret.startswith((TOKEN_PREFIX, PING_PREFIX)):
            kind = "unknown"
        else:
            kind = "none"
        self._refused[kind] += 1
        name = repr(token.name) if token else kind
        if not self._log_limits.acquire_or_delay(f"{name} {status}", time.monotonic()):
            # Behind a proxy, only these tell which sender it was. They are its own word.
            claims = {"room": request.match_info.get("topic"), "forwarded for": request.headers.get("X-Forwarded-For")}
            reason = reason[:300] + "".join(f"; {key} {value[:64]!r}" for key, value in claims.items() if value)
            reason = sanitize(re.sub(rf"({TOKEN_PREFIX}|{PING_PREFIX})\w*", "TOKEN", reason))  # it can quote the URL
            _log.warning("refused a request from %s (token: %s) with %d: %s", request.remote, name, status, reason)

    async def run(self) -> None:
        """Check until cancelled, and log each change. Ping for the gateway while it can serve its other rooms."""
        try:
            await self._check_repeatedly()
        finally:
            self._checked.set()  # if the first check has failed, nobody must keep waiting for its result

    async def _check_repeatedly(self) -> None:
        while True:
            problems = await self._check()
            should_ping = problems.keys() <= {"room-lost"}
            problems |= _describe_lack_of_space(self._own_check.error)
            for reason, detail in problems.items():
                have_rooms_changed = reason == "room-lost" and detail != self._problems.get(reason)
                if reason not in self._problems or have_rooms_changed:
                    _log.warning("unhealthy (%s): %s", reason, detail)
            if self._problems and not problems:
                _log.warning("healthy again")
            with suppress(UnibusError):  # the owner is then paged without the room's name
                await self._save_lost_rooms(self._lost_rooms if problems.keys() == {"room-lost"} else {})
            self._problems = problems
            self._checked.set()
            if should_ping:
                await self._own_check.ping_if_due()
            await wait_for_tick(CHECK_INTERVAL)

    async def _check(self) -> dict[GatewayReason, str]:
        try:
            if self._server_origin:  # this sends nothing, unless the mark is new or a restore has lost it
                client = await self._bus.client()
                await self._bus.call(client.devices.declare_server(self._server_origin))
            self._lost_rooms = await self._find_lost_rooms()
        except UnknownUserError:
            return {
                "revoked": (
                    "the gateway's user or device was revoked, or is unknown: "
                    "give the gateway a new identity and restart it"
                )
            }
        except Exception as error:  # noqa: BLE001 - a stale result would hide the failure
            reason: GatewayReason = "bus-unreachable" if isinstance(error, UnavailableError) else "other"
            return {reason: error.message if isinstance(error, UnibusError) else repr(error)}
        return {"room-lost": "; ".join(self._lost_rooms.values())} if self._lost_rooms else {}

    async def _find_lost_rooms(self) -> dict[str, str]:
        tokens = self._tokens.list()
        client = await self._bus.client()
        names = {room_id: name for token in tokens for name, room_id in (token.read | token.sending_rooms).items()}
        written = {room_id for token in tokens for room_id in token.sending_rooms.values()}
        await self._bus.call(client.users())
        lost = {}
        for own_room in self._own_check.rooms:
            if own_room.writable and (problem := await self._find_key_problem(own_room)):
                lost[own_room.id] = problem
        room = None
        for room_id, name in names.items():
            try:
                room = await self._bus.call(client.room(room_id))
            except NotFoundError:
                lost[room_id] = _describe_lost_access(name, is_archived=False)
                continue
            if room_id in written and not room.writable:
                lost[room_id] = _describe_lost_access(name, is_archived=room.archived)
            elif problem := await self._find_key_problem(room):
                lost[room_id] = problem
        if room is not None and self._is_reader_check_due(client):
            await self._bus.call(_open_reader(room))  # everything above avoids NATS
            self._reader_worked_at = time.monotonic()
        return lost

    def _is_reader_check_due(self, client: Client) -> bool:
        """The client's own pings reveal a lost connection to NATS, and only a working reader ends an outage."""
        if client.connection_error or self._problems.keys() & {"bus-unreachable", "other"}:
            return True
        return time.monotonic() - self._reader_worked_at >= READER_CHECK_INTERVAL

    async def _find_key_problem(self, room: Room) -> str | None:
        try:
            await self._bus.call(verify_room_key(room))
        except (VerificationError, NotFoundError) as error:
            return error.message
        return None

    async def _save_lost_rooms(self, lost_rooms: dict[str, str]) -> None:
        def write() -> None:
            with self._status.edit() as saved:
                saved.lost_rooms = lost_rooms

        if self._status.load().lost_rooms != lost_rooms:
            await asyncio.to_thread(write)

    async def _list_reasons(self) -> list[GatewayReason]:
        """Read the failed tasks at each request, because the task that runs the checks may be one of them."""
        await self._checked.wait()
        return [*self._problems, "task-failed"] if self._tasks.failing else list(self._problems)

    async def _report_health(self, request: web.Request) -> web.Response:
        reasons = await self._list_reasons()
        if not reasons:
            return web.json_response({"healthy": True})
        report: dict[str, object] = {"healthy": False}
        if hdrs.X_FORWARDED_FOR not in request.headers:  # a proxy publishes this route, but not the metrics
            report["reason_codes"] = reasons
        return web.json_response(report, status=503)

    async def _report_metrics(self, request: web.Request) -> web.Response:
        if self._server_origin and hdrs.X_FORWARDED_FOR in request.headers:  # which a whole server's proxy always adds
            raise web.HTTPNotFound
        reasons = await self._list_reasons()
        name = "unibus_gateway_unhealthy"
        lines = [f"# HELP {name} Whether /v1/health fails for this reason.", f"# TYPE {name} gauge"]
        lines += [f'{name}{{reason="{reason}"}} {int(reason in reasons)}' for reason in get_args(GatewayReason)]
        name = "unibus_gateway_refused_requests_total"
        lines += [f"# HELP {name} Requests that got an error.", f"# TYPE {name} counter"]
        lines += [f'{name}{{token="{kind}"}} {count}' for kind, count in self._refused.items()]
        return web.Response(text="\n".join(lines) + "\n")


async def _open_reader(room: Room) -> None:
    """Check that the node serves readers. Read no stored message, which a node that is still loading would refuse."""
    async for _ in room.messages("now", follow=False, on_rejected=lambda _: None):
        pass


def _describe_lost_access(name: str, *, is_archived: bool) -> str:
    advice = "the room is archived, so" if is_archived else "ask a room owner to add the gateway as a member, or"
    return f"the gateway can no longer serve its sources in {name}: {advice} revoke those sources"


def _describe_lack_of_space(error: UnibusError | None) -> dict[GatewayReason, str]:
    """Return the problem, by reason, if the gateway's own ping found no space. The other checks only read."""
    if isinstance(error, QuotaExceededError):
        return {"quota-exceeded": error.message}
    cause = error.__cause__ if error else None  # `Bus.call` wraps the node's error
    if isinstance(cause, StorageUnavailableError) and not isinstance(cause, NoQuorumError):
        return {"storage-full": cause.message}
    return {}
