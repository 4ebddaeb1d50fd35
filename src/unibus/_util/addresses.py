"""Host, port and URL helpers that need no DNS lookup."""

import ipaddress
import re

from yarl import URL

BASE_PATH = re.compile(r"(?:/[A-Za-z0-9_~-][A-Za-z0-9._~-]*)*/?")
"""The path of a node's URL. It has nothing that a proxy would normalize or a shell would expand."""
RELAY_PATH = "/v1/nats"
"""Where the HTTP port serves NATS over WebSocket."""


def is_loopback(host: str) -> bool:
    """Return whether `host` is a loopback address or `localhost` (RFC 6761 section 6.3)."""
    if host == "localhost":
        return True
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return False


def connect_host(bind_host: str) -> str:
    """Return the host for connecting to a local listener, mapping wildcard addresses to loopback."""
    return {"0.0.0.0": "127.0.0.1", "::": "::1"}.get(bind_host, bind_host)  # noqa: S104 - compared, not bound


def host_port(host: str, port: int) -> str:
    """Format `HOST:PORT`, with an IPv6 address in brackets (RFC 3986 section 3.2.2)."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def split_host_port(text: str) -> tuple[str, int] | None:
    """Reverse `host_port`, or return None if `text` does not end with a port. The host is not checked."""
    host, colon, port = text.rpartition(":")
    if not (colon and port.isascii() and port.isdigit()) or int(port) > 65535:
        return None
    return host.removeprefix("[").removesuffix("]"), int(port)


def try_parse_url(text: str) -> URL | None:
    """Return the URL, or None unless it has a host that can be looked up.

    yarl checks hosts lazily, and the resolver fails on some with errors other than `OSError`.
    """
    try:
        url = URL(text)
        usable = url.host and (url.raw_host or "").encode("idna") and url.origin().host and url.port != 0
    except (ValueError, IndexError):  # yarl raises IndexError for `http://[]@`
        return None
    return url if usable and text.isprintable() else None
