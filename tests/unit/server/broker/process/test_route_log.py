"""Troubleshooting hints from real log lines of nats-server 2.15.1."""

import pytest

from unibus.server.broker.process.route_log import HINT_TTL, RouteLog

PEERS = ("10.9.0.2", "fd00::9:3")


def hint_for(line: str) -> str:
    log = RouteLog(PEERS)
    log.feed(line, 100.0)
    return log.hint(101.0)


@pytest.mark.parametrize(
    ("line", "option"),
    [
        ("10.9.0.2:6250 - rid:22 - Route Error 'Authorization Violation'", "--cluster-pass-file"),
        ('10.9.0.2:46908 - rid:7 - authentication error - User "unibus"', "--cluster-pass-file"),
        ("10.9.0.2:38112 - rid:9 - TLS route handshake error: remote error: tls: bad certificate", "--route-tls-cert"),
        (
            "[fd00::9:3]:6250 - rid:48 - TLS route handshake error: tls: failed to verify certificate: x509: "
            "certificate signed by unknown authority (CN=n2 SHA-256: 0e73)",
            "--route-tls-ca",
        ),
        (
            '10.9.0.2:6250 - rid:3 - Route Error \'Rejecting connection, cluster name "a" does not match "b"\'',
            "--cluster-name",
        ),
        ('10.9.0.2:6250 - rid:9 - Remote server has a duplicate name: "authentication error"', "--node-name"),
    ],
)
def test_hint_names_relevant_option(line: str, option: str) -> None:
    assert option in hint_for(line)


@pytest.mark.parametrize(
    "line",
    [
        "192.0.2.7:38112 - rid:9 - TLS route handshake error: remote error: tls: bad certificate",
        "10.9.0.2:38112 - cid:9 - authentication error",
        "10.9.0.2:38112 - rid:9 - TLS route handshake error: EOF",
        "Error trying to connect to route (attempt 2): dial tcp 10.9.0.2:6250: connect: connection refused",
    ],
)
def test_unrelated_lines_give_no_hint(line: str) -> None:
    assert hint_for(line) == ""


def test_hint_expires() -> None:
    log = RouteLog(PEERS)
    assert log.hint(1.0) == ""
    log.feed("10.9.0.2:6250 - rid:22 - Route Error 'Authorization Violation'", 100.0)
    assert log.hint(100.0 + HINT_TTL - 1)
    assert log.hint(100.0 + HINT_TTL) == ""
