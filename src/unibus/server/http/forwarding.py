"""Recovers a client's address and URL behind a reverse proxy.

Only X-Forwarded-For, -Proto and -Host are read, and only from a trusted proxy. Common proxies pass `Forwarded` and
X-Real-IP through from the client, so those are ignored.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from functools import lru_cache
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network
from urllib.parse import urlsplit

from aiohttp import hdrs, web
from aiohttp.typedefs import Handler, Middleware
lazy from structlog.stdlib import BoundLogger

from unibus._util.addresses import try_parse_ip
lazy from unibus.model.api.health import Health

PUBLIC_URL = web.RequestKey("public_url", str)
IS_FORWARDED = web.RequestKey("is_forwarded", bool)
FORWARDED_SCHEME = web.RequestKey("forwarded_scheme", str)
FORWARDED_HOST = web.RequestKey("forwarded_host", str)
_MAX_HOPS = 16
_MAX_ADDRESS_LENGTH = 64


@dataclass(frozen=True, slots=True)
class TrustedProxies:
    """The networks whose forwarded headers are trusted."""

    networks: tuple[IPv4Network | IPv6Network, ...] = ()

    def __contains__(self, peer: str | None) -> bool:
        address = _parse_address(peer or "")
        return address is not None and any(address in network for network in self.networks)

    def client_address(self, peer: str, forwarded_for: Sequence[str]) -> str:
        """Return the nearest hop that is not a trusted proxy. That hop could have forged everything before it."""
        client = peer.removeprefix("::ffff:") if "." in peer else peer  # IPv4 on a dual-stack listener
        for hop in reversed(",".join(forwarded_for).split(",")[-_MAX_HOPS:]):
            if client not in self or (address := _parse_address(hop.strip()[:_MAX_ADDRESS_LENGTH])) is None:
                break
            client = str(address)
        return client


@lru_cache(maxsize=4096)
def _parse_address(text: str) -> IPv4Address | IPv6Address | None:
    """Parse an IP address, to which some proxies add a port."""
    has_port = text.startswith("[") or text.count(":") == 1
    try:
        host = urlsplit(f"//{text}").hostname if has_port else text
    except ValueError:
        return None
    return try_parse_ip(host or "")


def forwarding_middleware(proxies: TrustedProxies, public_url: str | None, log: BoundLogger) -> Middleware:
    """Create the middleware that sets `request.remote` and this module's request keys."""
    warned = False

    @web.middleware
    async def middleware(request: web.Request, handler: Handler) -> web.StreamResponse:
        nonlocal warned
        peer = request.remote or ""
        headers = request.headers
        client = proxies.client_address(peer, headers.getall(hdrs.X_FORWARDED_FOR, ()))
        if client != peer:
            request = request.clone(remote=client)
        if public_url is not None:
            request[PUBLIC_URL] = public_url
        if peer in proxies:
            request[IS_FORWARDED] = hdrs.X_FORWARDED_FOR in headers
            if (scheme := headers.get(hdrs.X_FORWARDED_PROTO, "")) in {"http", "https"}:
                request[FORWARDED_SCHEME] = scheme
            if host := headers.get(hdrs.X_FORWARDED_HOST, "").partition(",")[0]:
                request[FORWARDED_HOST] = host
        elif not warned and hdrs.X_FORWARDED_FOR in headers:
            warned = True
            log.warning("ignoring forwarded headers", peer=client, hint="if this is your proxy, set --trusted-proxy")
        return await handler(request)

    return middleware


def with_tls_proxy(health: Health, request: web.Request) -> Health:
    """Add to a health report whether a trusted proxy terminated this request's TLS."""
    return health.model_copy(update={"tls_proxy": request.get(FORWARDED_SCHEME) == "https"})


def base_path(public_url: str | None) -> str:
    """Return the path under which clients reach the node, such as `/bus`, or an empty string."""
    return urlsplit(public_url or "").path
