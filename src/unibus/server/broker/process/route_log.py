"""Turns nats-server's log lines about rejected routes into a troubleshooting hint.

Log lines can be forged, so the hint is for display only: it is one of a few fixed texts, names the log as its source,
and is shown only by a node that is already not ready.
"""

import re
from collections.abc import Collection

RECENT = 15.0
"""Seconds for which a refusal counts. Routes are tried again every second or two."""
_ROUTE = re.compile(r"\[?([^\s\]]+)\]?:\d+ - rid:\d+ - (.*)")
_CAUSES = (
    (
        re.compile(r"Route Error 'Authorization Violation'|authentication error"),
        "the other nodes have another secret: give all the same --cluster-pass-file",
    ),
    (
        re.compile(r"TLS route handshake error: .*certificate"),
        "the route certificates of this node and the others do not fit together: "
        "see their ends, addresses and authorities (--route-tls-cert, --route-tls-ca)",
    ),
    (
        re.compile(r"(Route Error ')?Rejecting connection, cluster name"),
        "the other nodes are in a cluster of another name: give all the same --cluster-name",
    ),
    (
        re.compile(r"Remote server has a duplicate name"),
        "another node has the same name: choose another name with --node-name",
    ),
)


class RouteLog:
    """What was refused of late, and why. `peers` are the addresses of the other nodes."""

    def __init__(self, peers: Collection[str]) -> None:
        self._peers = frozenset(peers)
        self._cause, self._at = "", 0.0

    def note(self, line: str, now: float) -> None:
        """Take a line of the log, without its head. `now` is in seconds, of any clock that only goes forward."""
        about = _ROUTE.fullmatch(line)
        if about is None or about[1] not in self._peers:
            return
        for words, cause in _CAUSES:
            if words.match(about[2]):
                self._cause, self._at = f"nats-server's log suggests that {cause}", now

    def trouble(self, now: float) -> str:
        """Why routes are refused, and what to do; empty if none was refused of late."""
        return self._cause if now - self._at < RECENT else ""
