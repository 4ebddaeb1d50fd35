"""Reports status to systemd and pings its watchdog, using sd_notify(3)."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace

from unibus._machine.sd_notify import send_fields, socket_address, watchdog_interval
from unibus._machine.server_layout import RECOVERY_TIMEOUT
from unibus._util.tasks import wait_for_tick
from unibus.model.api.health import BrokerStatus
from unibus.server.broker.session.scope import START_TIMEOUT, STOP_TIMEOUT
from unibus.server.broker.session.supervisor import MAX_RESTART_DELAY

STALL_TIMEOUT = RECOVERY_TIMEOUT + START_TIMEOUT + MAX_RESTART_DELAY + 6 * STOP_TIMEOUT
"""Seconds within which nats-server is either up or restarted again, even on an overloaded machine."""
_STATUS_INTERVAL = 15.0


@dataclass(frozen=True, slots=True)
class Liveness:
    """When the broker's supervisor last made progress, on the monotonic clock.

    A restart attempt counts as progress: a full disk or a lost quorum is no reason to restart the daemon.
    """

    last_progress: float
    restarts: object = 0

    def update(self, broker: BrokerStatus, now: float) -> Liveness:
        """Return the state after observing `broker`."""
        has_progressed = broker.up or broker.restarts != self.restarts
        return replace(self, last_progress=now, restarts=broker.restarts) if has_progressed else self

    def is_alive(self, now: float) -> bool:
        """Return whether the supervisor has made progress recently."""
        return now - self.last_progress < STALL_TIMEOUT


class SystemdNotifier:
    """Sends notifications to the service manager, or does nothing if `environment` has no `NOTIFY_SOCKET`."""

    def __init__(self, environment: Mapping[str, str], pid: int) -> None:
        self._address = socket_address(environment.get("NOTIFY_SOCKET", ""))
        self.is_enabled = self._address is not None
        self.interval = watchdog_interval(environment, pid)

    def notify(self, **fields: str) -> None:
        """Send `fields`, such as READY="1", in one message. Errors are ignored."""
        send_fields(self._address, fields)

    async def run_watchdog(
        self,
        get_status: Callable[[], BrokerStatus],
        describe_status: Callable[[BrokerStatus], Mapping[str, str]],
        clock: Callable[[], float],
    ) -> None:
        """Report the broker's status periodically, and ping the watchdog while the supervisor makes progress.

        `clock` is monotonic. The check uses nothing that clients can exhaust, such as connections: an attacker who
        could starve the watchdog could restart the daemon at will.
        """
        liveness = Liveness(clock())
        while True:
            broker = get_status()
            now = clock()
            liveness = liveness.update(broker, now)
            self.notify(**describe_status(broker), **({"WATCHDOG": "1"} if liveness.is_alive(now) else {}))
            await wait_for_tick(self.interval or _STATUS_INTERVAL)
