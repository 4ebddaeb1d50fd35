"""The parsers that the node's flags, the client, the gateway and the web interface share."""

import pytest

from unibus._util.addresses import try_parse_base_url, try_parse_ip, try_split_nats_url


@pytest.mark.parametrize(
    "text",
    [
        "a.org",
        "ftp://a",
        "https://",
        "http://[]@",
        "http://a:0",
        "http://u@a",
        "http://:p@a",
        "http://a?q",
        "http://a#f",
    ],
)
def test_invalid_base_url(text: str) -> None:
    assert try_parse_base_url(text) is None


@pytest.mark.parametrize("text", ["http://a", "nats://", "nats://a:x", "nats://a:65536", "nats://a/b", "nats://[a"])
def test_invalid_nats_url(text: str) -> None:
    assert try_split_nats_url(text, {"nats"}) is None


@pytest.mark.parametrize(
    ("text", "address"), [("::ffff:192.0.2.1", "192.0.2.1"), ("fe80::1%eth0", "fe80::1"), ("a.org", "None")]
)
def test_peer_address_has_one_form(text: str, address: str) -> None:
    assert str(try_parse_ip(text)) == address
