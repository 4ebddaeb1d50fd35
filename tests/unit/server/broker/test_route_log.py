"""Troubleshooting hints from real log lines of nats-server 2.15.1."""

import pytest

from unibus.server.broker.process.route_log import RECENT, RouteLog

PEERS = ("10.9.0.2", "fd00::9:3")


def told(line: str) -> str:
    log = RouteLog(PEERS)
    log.note(line, 100.0)
    return log.trouble(101.0)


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
def test_a_refusal_names_the_option_to_look_at(line: str, option: str) -> None:
    assert option in told(line)


@pytest.mark.parametrize(
    "line",
    [
        "192.0.2.7:38112 - rid:9 - TLS route handshake error: remote error: tls: bad certificate",
        "10.9.0.2:38112 - cid:9 - authentication error",
        "10.9.0.2:38112 - rid:9 - TLS route handshake error: EOF",
        "Error trying to connect to route (attempt 2): dial tcp 10.9.0.2:6250: connect: connection refused",
    ],
)
def test_strangers_and_other_lines_are_no_refusal(line: str) -> None:
    assert told(line) == ""


def test_what_was_mended_is_soon_forgotten() -> None:
    log = RouteLog(PEERS)
    assert log.trouble(1.0) == ""
    log.note("10.9.0.2:6250 - rid:22 - Route Error 'Authorization Violation'", 100.0)
    assert log.trouble(100.0 + RECENT - 1)
    assert log.trouble(100.0 + RECENT) == ""
