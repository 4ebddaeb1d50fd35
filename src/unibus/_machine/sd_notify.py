"""Sends sd_notify(3) messages. Untrusted text must never inject a field, and sending must not stall the event loop."""

import asyncio
import contextlib
import os
import socket
from collections.abc import Mapping

_MAX_STATUS_LENGTH = 250
_SEND_TIMEOUT = 0.2
_EXIT_TIME = 30.0  # seconds to clean up and disconnect


def encode_message(fields: Mapping[str, str]) -> bytes:
    """Encode a datagram. Unprintable characters become spaces, so that a value cannot inject fields."""
    return "\n".join(f"{name}={_sanitize(value)}" for name, value in fields.items()).encode("utf-8", "replace")


def socket_address(name: str) -> str | None:
    """Convert NOTIFY_SOCKET, a path or `@` and an abstract name, to a socket address. Return None if it is neither."""
    if name.startswith("@"):
        return "\0" + name[1:]
    return name if name.startswith("/") else None


def send_fields(address: str | None, fields: Mapping[str, str]) -> None:
    """Send `fields` in one message, if there is an address. Errors are ignored."""
    if address is not None:
        with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sock:
            sock.settimeout(_SEND_TIMEOUT)  # the receiver's queue is short and may be briefly full
            sock.sendto(encode_message(fields), address)


def extend_stop_timeout(seconds: float) -> None:
    """Ask systemd not to kill this service while it finishes its work, which takes at most `seconds`."""
    fields = {"EXTEND_TIMEOUT_USEC": f"{(seconds + _EXIT_TIME) * 1e6:.0f}"}
    send_fields(socket_address(os.environ.get("NOTIFY_SOCKET", "")), fields)


def watchdog_interval(environment: Mapping[str, str], pid: int) -> float | None:
    """Return half the watchdog timeout in seconds (sd_watchdog_enabled(3)), or None if it is disabled."""
    microseconds = environment.get("WATCHDOG_USEC", "")
    if not (microseconds.isascii() and microseconds.isdigit()) or int(microseconds) == 0:
        return None
    if environment.get("WATCHDOG_PID", str(pid)) != str(pid):
        return None  # inherited from a parent process
    return int(microseconds) / 2e6


async def feed_watchdog() -> None:
    """Ping systemd's watchdog, if there is one, while the event loop runs.

    Each ping also sets the timeout, so a unit can give WATCHDOG_USEC as a plain variable instead of `WatchdogSec=`.
    """
    address = socket_address(os.environ.get("NOTIFY_SOCKET", ""))
    interval = watchdog_interval(os.environ, os.getpid())
    while address and interval:
        send_fields(address, {"WATCHDOG_USEC": os.environ["WATCHDOG_USEC"], "WATCHDOG": "1"})
        await asyncio.sleep(interval)


def _sanitize(text: str) -> str:
    return "".join(c if c.isprintable() else " " for c in text)[:_MAX_STATUS_LENGTH]
