"""Reports status to systemd and pings its watchdog, using sd_notify(3).

Untrusted text must never inject a field, and sending must never stall the event loop.
"""

import asyncio
import contextlib
import socket
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace

from unibus.model.api.health import BrokerStatus
from unibus.server.broker.process.backoff import MAX_DELAY
from unibus.server.broker.session.scope import START_TIMEOUT, STOP_TIMEOUT

STALL_TIMEOUT = START_TIMEOUT + MAX_DELAY + 6 * STOP_TIMEOUT
"""Seconds within which nats-server is either up or restarted again, even on an overloaded machine."""
_MAX_STATUS_LENGTH = 250
_SEND_TIMEOUT = 0.2
_STATUS_INTERVAL = 15.0


def encode_message(fields: Mapping[str, str]) -> bytes:
    """Encode a datagram. Unprintable characters become spaces, so that a value cannot inject fields."""
    return "\n".join(f"{name}={_sanitize(value)}" for name, value in fields.items()).encode("utf-8", "replace")


def socket_address(name: str) -> str | None:
    """Convert NOTIFY_SOCKET, a path or `@` and an abstract name, to a socket address. Return None if it is neither."""
    if name.startswith("@"):
        return "\0" + name[1:]
    return name if name.startswith("/") else None


def watchdog_interval(environment: Mapping[str, str], pid: int) -> float | None:
    """Return half the watchdog timeout in seconds (sd_watchdog_enabled(3)), or None if it is disabled."""
    microseconds = environment.get("WATCHDOG_USEC", "")
    if not (microseconds.isascii() and microseconds.isdigit()) or int(microseconds) == 0:
        return None
    if environment.get("WATCHDOG_PID", str(pid)) != str(pid):
        return None  # inherited from a parent process
    return int(microseconds) / 2e6


@dataclass(frozen=True, slots=True)
class Liveness:
    """When the broker's supervisor last made progress, on the monotonic clock.

    A restart attempt counts as progress: a full disk or a lost quorum is no reason to restart the daemon.
    """

    last_progress: float
    restarts: object = 0

    def update(self, broker: BrokerStatus, now: float) -> "Liveness":
        """Return the state after observing `broker`."""
        has_progressed = broker.up or broker.restarts != self.restarts
        return replace(self, last_progress=now, restarts=broker.restarts) if has_progressed else self

    def is_alive(self, now: float) -> bool:
        """Return whether the supervisor has made progress recently."""
        return now - self.last_progress < STALL_TIMEOUT


class SystemdNotifier:
    """Sends notifications to the service manager, or does nothing if `environment` names none."""

    def __init__(self, environment: Mapping[str, str], pid: int) -> None:
        self._address = socket_address(environment.get("NOTIFY_SOCKET", ""))
        self.is_enabled = self._address is not None
        self.interval = watchdog_interval(environment, pid)

    def notify(self, **fields: str) -> None:
        """Send `fields`, such as READY="1", in one message. Errors are ignored."""
        if self._address is None:
            return
        with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sock:
            sock.settimeout(_SEND_TIMEOUT)  # the receiver's queue is short and may be briefly full
            sock.sendto(encode_message(fields), self._address)

    async def run_watchdog(
        self,
        get_status: Callable[[], BrokerStatus],
        format_status: Callable[[BrokerStatus], str],
        clock: Callable[[], float],
    ) -> None:
        """Report the broker's status periodically, and ping the watchdog while the supervisor makes progress.

        `clock` is monotonic. The check uses nothing that clients can exhaust, such as connections: an attacker who
        could starve the watchdog could restart the daemon at will.
        """
        liveness = Liveness(clock())
        while True:
            broker, now = get_status(), clock()
            liveness = liveness.update(broker, now)
            self.notify(STATUS=format_status(broker), **({"WATCHDOG": "1"} if liveness.is_alive(now) else {}))
            await asyncio.sleep(self.interval or _STATUS_INTERVAL)


def _sanitize(text: str) -> str:
    return "".join(c if c.isprintable() else " " for c in text)[:_MAX_STATUS_LENGTH]
