"""Turns nats-server's log lines about rejected routes into a troubleshooting hint.

Log lines can be forged, so the hint is for display only: it is one of a few fixed texts, names the log as its source,
and is shown only by a node that is already not ready.
"""

import re
from collections.abc import Collection

HINT_TTL = 15.0
"""Seconds for which a hint is shown. Routes are retried every second or two."""
_ROUTE_LINE = re.compile(r"\[?([^\s\]]+)\]?:\d+ - rid:\d+ - (.*)")
_CAUSES = (
    (
        re.compile(r"Route Error 'Authorization Violation'|authentication error"),
        "the cluster passwords differ: use the same --cluster-pass-file on all nodes",
    ),
    (
        re.compile(r"TLS route handshake error: .*certificate"),
        "a route certificate was rejected: check expiry dates, addresses and CAs (--route-tls-cert, --route-tls-ca)",
    ),
    (
        re.compile(r"(Route Error ')?Rejecting connection, cluster name"),
        "the cluster names differ: use the same --cluster-name on all nodes",
    ),
    (
        re.compile(r"Remote server has a duplicate name"),
        "another node has the same name: choose another name with --node-name",
    ),
)


class RouteLog:
    """Remembers the latest route rejection. `peers` are the addresses of the other nodes."""

    def __init__(self, peers: Collection[str]) -> None:
        self._peers = frozenset(peers)
        self._cause = ""
        self._rejected_at = 0.0

    def feed(self, line: str, now: float) -> None:
        """Inspect a log line without its prefix. `now` is in seconds of a monotonic clock."""
        match = _ROUTE_LINE.fullmatch(line)
        if match is None or match[1] not in self._peers:
            return
        for pattern, cause in _CAUSES:
            if pattern.match(match[2]):
                self._cause = f"nats-server's log suggests that {cause}"
                self._rejected_at = now

    def hint(self, now: float) -> str:
        """Return why routes are rejected and what to do, or "" if none was rejected recently."""
        return self._cause if now - self._rejected_at < HINT_TTL else ""
