"""Answers `/healthz` and `/readyz` for a whole server. Anyone may ask, so a report names no room, and is cached."""

import asyncio
import time
from collections.abc import Awaitable, Callable
from typing import Any

import aiohttp
from aiohttp import web
from pydantic import ValidationError

from unibus._machine.server_layout import ServerLayout
from unibus.apps._server import has_gateway
from unibus.apps.pager.self_test.verdict import PUSHES_REFUSED, ROOM_PROBLEM
from unibus.apps.ui.session.session import Session
from unibus.model.api.health import Health

# In seconds.
PROBE_TIMEOUT = 4.0  # less than the proxy waits for this report
CACHE_LIFETIME = 1.0
_OK = "ok"
_KEY_UNCONFIRMED = "node-key-unconfirmed"
Report = dict[str, Any]


class ServerHealth:
    """Reports each part as `ok`, `degraded` or `down`. If the interface itself is down, the proxy answers with 503."""

    def __init__(self, session: Session, pushes_work: Callable[[], bool]) -> None:
        self._session = session
        self._pushes_work = pushes_work
        self._layout = ServerLayout.load()

    def routes(self) -> list[web.RouteDef]:
        """Return the routes."""
        return [
            web.get("/healthz", _CachedReport(self._check_health).respond),
            web.get("/readyz", _CachedReport(self._check_readiness).respond),
        ]

    async def _check_health(self) -> Report:
        parts = await self._probe_parts(node_path="/healthz")
        # Before the first run, there is no bus to reach.
        is_working = self._session.account.profile is None or self._session.is_online
        parts["interface"] = _OK if is_working else "degraded"
        # The self-test and the node's key are no parts, because an upgrade goes back unless all parts are ok.
        self_test = self._report_self_test()
        if parts.get("node") == _KEY_UNCONFIRMED:
            parts["node"] = _OK
            return _build_report(parts, has_failed=True) | {"self_test": self_test, "node_key": "unconfirmed"}
        return _build_report(parts, has_failed=self_test["cause"] is not None) | {"self_test": self_test}

    def _report_self_test(self) -> dict[str, str | None]:
        """Report only a lasting failure. A push service's refusal is recorded only once it has lasted."""
        session = self._session
        session.status.track_outage(session.find_failure())
        failure = session.status.outage or (None if self._pushes_work() else PUSHES_REFUSED)
        if failure is None and session.status.room_problems:
            failure = ROOM_PROBLEM
        evidence = session.probes.evidence if session.probes else None
        return {
            "cause": failure.cause if failure else None,
            "detail": failure.detail if failure else None,
            "address": evidence.address.state if evidence else None,
        }

    async def _check_readiness(self) -> Report:
        """Ignore warnings and the self-test: a proxy such as Traefik drops the route to a server that is not ready."""
        parts = await self._probe_parts(node_path="/readyz")
        if parts.get("gateway") == "degraded":  # it responds, and tells each sender what is wrong
            parts["gateway"] = _OK
        return _build_report(parts | {"interface": _OK})

    async def _probe_parts(self, node_path: str) -> dict[str, str]:
        profile = self._session.account.profile
        urls = {}
        if self._layout.runs_node(profile.url if profile else None):
            urls["node"] = self._layout.node_url + node_path
        if has_gateway():
            urls["gateway"] = f"{self._layout.gateway_url}/v1/health"
        async with aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(PROBE_TIMEOUT)) as http:
            states = await asyncio.gather(*(_probe(http, url) for url in urls.values()))
        return dict(zip(urls, states, strict=True))


class _CachedReport:
    """Answers all requests from one run of `fetch_report`."""

    def __init__(self, fetch_report: Callable[[], Awaitable[Report]]) -> None:
        self._fetch_report = fetch_report
        self._check: asyncio.Task[Report] | None = None
        self._checked_at = 0.0

    async def respond(self, _request: web.Request) -> web.Response:
        is_stale = time.monotonic() - self._checked_at > CACHE_LIFETIME
        if self._check is None or (self._check.done() and is_stale):
            self._check = asyncio.create_task(self._refresh(), name="server health")
        report = await asyncio.shield(self._check)
        return web.json_response(report | {"time": time.time()}, status=200 if report["status"] == _OK else 503)

    async def _refresh(self) -> Report:
        report = await self._fetch_report()
        self._checked_at = time.monotonic()
        return report


def _build_report(parts: dict[str, str], *, has_failed: bool = False) -> Report:
    """Extend what a node reports through a proxy, so that `unibus health --brief` can read the report."""
    is_healthy = not has_failed and all(state == _OK for state in parts.values())
    return {"status": _OK if is_healthy else "degraded", "parts": parts}


async def _probe(http: aiohttp.ClientSession, url: str) -> str:
    try:
        async with http.get(url, allow_redirects=False) as response:
            if response.status == 200:
                return _OK
            return _KEY_UNCONFIRMED if _lacks_only_confirmation(await response.read()) else "degraded"
    except aiohttp.ClientError, TimeoutError:
        return "down"


def _lacks_only_confirmation(body: bytes) -> bool:
    """Return whether `body` is the report of a node whose only problem is its unconfirmed key."""
    try:
        health = Health.model_validate_json(body)
    except ValidationError:
        return False
    return [health.reason_codes.get(reason) for reason in health.reasons] == [_KEY_UNCONFIRMED]
