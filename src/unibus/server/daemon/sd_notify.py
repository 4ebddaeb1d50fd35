"""Reports status to systemd and pings its watchdog, using sd_notify(3).

Untrusted text must never inject a field, and sending must never stall the event loop.
"""

import asyncio
import contextlib
import socket
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace

from unibus.model.health import BrokerStatus
from unibus.server.broker.process.backoff import LONGEST
from unibus.server.broker.session.scope import READY_WITHIN, STOP_GRACE

STUCK_AFTER = READY_WITHIN + LONGEST + 6 * STOP_GRACE
"""Seconds within which nats-server is either up or restarted again, even on an overloaded machine."""
_LONGEST_STATUS = 250
_SEND_WITHIN = 0.2
_STATUS_EVERY = 15.0


def message(fields: Mapping[str, str]) -> bytes:
    """Encode a datagram. Unprintable characters become spaces, so that a value cannot inject fields."""
    return "\n".join(f"{name}={_one_line(value)}" for name, value in fields.items()).encode("utf-8", "replace")


def address(name: str) -> str | None:
    """Convert NOTIFY_SOCKET, a path or `@` and an abstract name, to a socket address. Return None if it is neither."""
    if name.startswith("@"):
        return "\0" + name[1:]
    return name if name.startswith("/") else None


def watchdog_interval(variables: Mapping[str, str], pid: int) -> float | None:
    """Return half the watchdog timeout in seconds (sd_watchdog_enabled(3)), or None if it is disabled."""
    wanted = variables.get("WATCHDOG_USEC", "")
    if not (wanted.isascii() and wanted.isdigit()) or int(wanted) == 0:
        return None
    if variables.get("WATCHDOG_PID", str(pid)) != str(pid):
        return None  # inherited from a parent process
    return int(wanted) / 2e6


@dataclass(frozen=True, slots=True)
class Pulse:
    """When the broker's supervisor last made progress, on the monotonic clock.

    A restart attempt counts as progress: a full disk or a lost quorum is no reason to restart the daemon.
    """

    at: float
    restarts: object = 0

    def after(self, bus: BrokerStatus, now: float) -> "Pulse":
        """Return the state after observing `broker`."""
        cared_for = bus.up or bus.restarts != self.restarts
        return replace(self, at=now, restarts=bus.restarts) if cared_for else self

    def alive(self, now: float) -> bool:
        """Return whether the supervisor has made progress recently."""
        return now - self.at < STUCK_AFTER


class Manager:
    """Sends notifications to the service manager, or does nothing if `environment` names none."""

    def __init__(self, variables: Mapping[str, str], pid: int) -> None:
        self._address = address(variables.get("NOTIFY_SOCKET", ""))
        self.interval = watchdog_interval(variables, pid)

    def tell(self, **fields: str) -> None:
        """Send `fields`, such as READY="1", in one message. Errors are ignored."""
        if self._address is None:
            return
        with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as to_manager:
            to_manager.settimeout(_SEND_WITHIN)  # the receiver's queue is short and may be briefly full
            to_manager.sendto(message(fields), self._address)

    async def keep_informed(
        self, look: Callable[[], BrokerStatus], said: Callable[[BrokerStatus], str], clock: Callable[[], float]
    ) -> None:
        """Report the broker's status periodically, and ping the watchdog while the supervisor makes progress.

        `clock` is monotonic. The check uses nothing that clients can exhaust, such as connections: an attacker who
        could starve the watchdog could restart the daemon at will.
        """
        pulse = Pulse(clock())
        while True:
            bus, now = look(), clock()
            pulse = pulse.after(bus, now)
            self.tell(STATUS=said(bus), **({"WATCHDOG": "1"} if pulse.alive(now) else {}))
            await asyncio.sleep(self.interval or _STATUS_EVERY)


def _one_line(text: str) -> str:
    return "".join(c if c.isprintable() else " " for c in text)[:_LONGEST_STATUS]
