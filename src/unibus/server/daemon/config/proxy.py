"""Validates the flags for a node behind a reverse proxy or forwarded ports."""

import re
from collections.abc import Sequence
from ipaddress import ip_network

from unibus._errors import StartupError
from unibus._util.addresses import BASE_PATH, is_wildcard, split_host_port, try_parse_base_url
from unibus.server.http.forwarding import TrustedProxies

_MAX_URL_LENGTH = 256
_ADVERTISED = re.compile(r"(\[[0-9A-Fa-f:.]+\]|[A-Za-z0-9._-]*):[0-9]{1,5}")


def parse_public_url(text: str | None) -> str | None:
    """Return `--public-url` in the form that clients sign, without a trailing slash.

    Raises:
        StartupError: The URL is invalid.
    """
    if text is None:
        return None
    url = try_parse_base_url(text)
    if url is not None:
        if f"{url.raw_path}/".startswith("/v1/"):
            raise StartupError(f"the path of --public-url must not start with /v1: {text!r}")
        if BASE_PATH.fullmatch(url.raw_path) and len(str(url)) <= _MAX_URL_LENGTH:
            return str(url).rstrip("/")
    raise StartupError(f"--public-url must be https://HOST[:PORT][/PATH], not {text!r}")


def parse_advertised(text: str | None) -> tuple[str | None, int] | None:
    """Parse `--nats-advertise` into an optional host and a port.

    Raises:
        StartupError: The address is invalid.
    """
    if text is None:
        return None
    host, port = split_host_port(text) or ("", 0)
    if not port or not _ADVERTISED.fullmatch(text):
        raise StartupError(f"--nats-advertise must be HOST:PORT or :PORT, not {text!r}")
    return host or None, port


def parse_trusted_proxies(values: Sequence[str]) -> TrustedProxies:
    """Parse the values of `--trusted-proxy`, each of which may be a comma-separated list.

    Raises:
        StartupError: A value is invalid, or would let anyone choose their own address.
    """
    try:
        networks = tuple(ip_network(text) for text in " ".join(values).replace(",", " ").split())
    except ValueError as error:
        raise StartupError(f"--trusted-proxy must be an IP address or a network such as 10.0.0.0/8: {error}") from None
    if any(network.prefixlen == 0 for network in networks):
        raise StartupError("--trusted-proxy must not cover every address: name the proxy's address or network")
    return TrustedProxies(networks)


def resolve_relay(choice: str, bus_auth: str, nats_host: str) -> bool:
    """Resolve `--nats-relay`. `auto` does not expose a nats-server whose only protection is its bind address."""
    return choice == "on" or (choice == "auto" and (bus_auth == "enforce" or is_wildcard(nats_host)))
