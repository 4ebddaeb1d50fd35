"""Tells a monitor on another machine that alerts can arrive. When this machine is dead, only that one can notify."""

import asyncio
import logging
import time
from collections.abc import Callable

from yarl import URL

from unibus._errors import UnreachableError
from unibus.apps import outbound
from unibus.apps.pager.notice import describe_ping_failure
from unibus.apps.pager.session import UserSession

# In seconds.
INTERVAL = 60.0
TIMEOUT = 10.0
MAX_SILENT_FAILURES = 2
_log = logging.getLogger(__name__)


async def ping_monitor(url: URL, session: UserSession, pushes_work: Callable[[], bool]) -> None:
    """Until cancelled, request `url` every minute while the self-test finds that alerts can arrive."""

    def should_ping() -> bool:
        return session.has_evidence and session.find_failure(pushes_work=pushes_work()) is None

    session.status.monitor_host = url.host
    failures = 0
    failing_since = 0.0
    while True:
        await session.changes.wait_until(should_ping)
        error = await _request(url)
        if not error:
            session.status.pinged_at = time.time()
        failures = failures + 1 if error else 0
        if failures == 1:
            failing_since = time.monotonic()
        if failures == MAX_SILENT_FAILURES + 1:  # with a mistyped address, the monitor never starts to expect pings
            _log.warning("cannot ping %s: %s", url.origin(), error)  # the rest of the URL is a secret
            session.status.ping_problem = describe_ping_failure(str(url.origin()), error, failing_since)
            session.changes.notify()
        elif session.status.ping_problem and not error:
            session.status.ping_problem = None
            session.changes.notify()
        await asyncio.sleep(INTERVAL)


async def _request(url: URL) -> str:
    """Return what went wrong, or an empty string. A redirect is a failure, because it may lead to a login page."""
    try:
        async with outbound.request("GET", url, timeout=TIMEOUT) as response:
            return "" if 200 <= response.status < 300 else f"it responded with {response.status}"
    except UnreachableError as error:
        return error.message
