"""Client addresses behind proxies, and the flags that configure them."""

from typing import Any

import pytest

from unibus._errors import StartupError
from unibus.server.daemon.config.flags import Flags
from unibus.server.daemon.config.options import resolve
from unibus.server.daemon.config.proxy import parse_advertised, parse_public_url, parse_trusted_proxies


@pytest.mark.parametrize(
    ("peer", "headers", "client"),
    [
        ("192.0.2.1", ["127.0.0.1"], "192.0.2.1"),
        ("127.0.0.1", ["192.0.2.1"], "127.0.0.1"),
        ("::ffff:192.0.2.1", [], "192.0.2.1"),
        ("::ffff:10.0.0.1", ["192.0.2.1"], "192.0.2.1"),
        ("10.0.0.1", ["127.0.0.1, 192.0.2.1"], "192.0.2.1"),
        ("10.0.0.1", ["127.0.0.1", "192.0.2.1:443, 10.0.0.2"], "192.0.2.1"),
        ("::1", ["[2001:db8::1]:443"], "2001:db8::1"),
        ("::1", ["fe80::1%text"], "fe80::1"),
        ("10.0.0.1", ["127.0.0.1, unknown"], "10.0.0.1"),
        ("10.0.0.1", ["["], "10.0.0.1"),
    ],
)
def test_client_is_the_nearest_untrusted_hop(peer: str, headers: list[str], client: str) -> None:
    assert parse_trusted_proxies(["10.0.0.0/8,::1"]).client_address(peer, headers) == client


def test_addresses_are_normalized() -> None:
    assert parse_public_url("https://Example.org:443/a/bus/") == "https://example.org/a/bus"
    assert [parse_advertised(text) for text in (":1", "a.b:2", "[::1]:3")] == [(None, 1), ("a.b", 2), ("::1", 3)]


@pytest.mark.parametrize(
    ("name", "value"),
    [
        *(
            ("public_url", url)
            for url in ("a.b", "https://u@a", "https://a/?b", "https://a/{b}", "https://a/v1", "https://a:x")
        ),
        *(("nats_advertise", address) for address in ("a", "a:0", "a:65536", "nats://a:1")),
        *(("trusted_proxy", (network,)) for network in ("nginx", "0.0.0.0/0", "10.0.0.1/8")),
    ],
)
def test_invalid_flag_is_named(name: str, value: object) -> None:
    with pytest.raises(StartupError, match=name.replace("_", "-")):
        resolve(Flags.model_validate({name: value}))


def test_relay_does_not_expose_an_open_loopback_server() -> None:
    assert resolve(Flags(nats_bind="127.0.0.1:4250")).nats_relay
    assert not resolve(Flags(nats_bind="127.0.0.1:4250", bus_auth="off")).nats_relay
    assert resolve(Flags(nats_bind="127.0.0.1:4250", bus_auth="off", nats_relay="on")).nats_relay
    assert not resolve(Flags(nats_relay="off")).nats_relay


def test_relay_does_not_expose_an_open_server_on_a_private_network() -> None:
    assert not resolve(Flags(nats_bind="10.0.0.1:4250", bus_auth="off")).nats_relay
    assert not resolve(Flags(nats_url="tls://nats.internal:4222", bus_auth="off")).nats_relay
    assert resolve(Flags(bus_auth="off")).nats_relay


@pytest.mark.parametrize(
    ("working", "change", "fix"),
    [
        (
            {"tls": "auto", "public_url": "http://bus.example", "trusted_proxy": ("::1",)},
            {"trusted_proxy": ()},
            "use https://",
        ),
        (
            {"public_url": "http://10.0.0.1:8470", "http_bind": "10.0.0.1:8470", "trusted_proxy": ("::1",)},
            {"tls": "auto"},
            "use https://",
        ),
        ({"public_url": "https://10.0.0.1:8470"}, {"http_bind": "10.0.0.1:8470"}, "add --tls auto, or use http://"),
        ({"tls": "auto", "nats_url": "nats://127.0.0.1"}, {"nats_relay": "off"}, "use tls://, or set --nats-relay on"),
    ],
)
def test_scheme_must_fit_the_tls_settings(working: dict[str, Any], change: dict[str, Any], fix: str) -> None:
    resolve(Flags(**working))
    with pytest.raises(StartupError, match=fix):
        resolve(Flags(**working | change))
