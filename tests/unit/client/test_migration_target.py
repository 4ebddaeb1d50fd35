"""A migration target must be a single node, on loopback or with TLS and an explicit CA."""

from pathlib import Path

import pytest

from unibus.client._admin.migration_api import parse_target_url
from unibus.errors import InvalidInputError, StartupError
from unibus.server.daemon.config.broker import parse_migration_url

CA = Path("authority.pem")


@pytest.mark.parametrize(
    "url",
    ["http://127.0.0.1:8470", "http://127.9.8.7:1", "http://[::1]:8470", "http://localhost:8470", "https://localhost"],
)
def test_loopback_needs_no_tls(url: str) -> None:
    assert str(parse_target_url(url, None)).startswith(url)


def test_remote_target_with_tls_and_ca() -> None:
    assert parse_target_url("https://node.example:8470", CA).host == "node.example"


@pytest.mark.parametrize(
    "host",
    [
        "node.example",
        "192.0.2.1",
        "10.0.0.1",
        "169.254.0.1",
        "0.0.0.0",  # noqa: S104 - a destination, not a bind address
        "[fe80::1]",
        "localhost.example",
        "127.0.0.1.example",
        "[::ffff:192.0.2.1]",
    ],
)
def test_remote_target_requires_tls_and_ca(host: str) -> None:
    for ca in (None, CA):
        with pytest.raises(InvalidInputError, match="unencrypted"):
            parse_target_url(f"http://{host}:8470", ca)
    with pytest.raises(InvalidInputError, match="--ca"):
        parse_target_url(f"https://{host}:8470", None)


def test_multiple_urls_are_rejected() -> None:
    with pytest.raises(InvalidInputError, match="one target URL"):
        parse_target_url("http://127.0.0.1:1,http://127.0.0.1:2", None)


@pytest.mark.parametrize("url", ["", "127.0.0.1:8470", "ftp://127.0.0.1", "http://127.0.0.1@node.example"])
def test_invalid_url_is_rejected(url: str) -> None:
    with pytest.raises(InvalidInputError):
        parse_target_url(url, CA)


@pytest.mark.parametrize("scheme", ["nats", "NATS", "tls"])
@pytest.mark.parametrize("host", ["192.0.2.1", "localhost.example", "[::ffff:192.0.2.1]"])
def test_remote_nats_server_requires_ca_and_gets_tls(scheme: str, host: str) -> None:
    with pytest.raises(StartupError, match="--ca is required"):
        parse_migration_url(f"{scheme}://{host}:4222", None)
    address = parse_migration_url(f"{scheme}://{host}:4222", CA)
    assert (address.secure, address.ca) == (True, CA)
