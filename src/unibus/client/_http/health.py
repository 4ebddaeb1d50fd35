"""Fetches a node's health. No identity is required."""

import contextlib
import ssl
from dataclasses import dataclass

import aiohttp
from pydantic import ValidationError
from yarl import URL

from unibus.client._http.nodes import parse_urls
from unibus.client._http.proxy import proxy_for
from unibus.client._http.session import connection_error, new_session, read_body
from unibus.errors import UnibusError, UnreachableError, VerificationError
from unibus.model.api.health import Health


@dataclass(frozen=True, slots=True)
class NodeHealth:
    """One node's result from `Client.health`.

    Attributes:
        url: The node's URL.
        health: What the node reports at `/healthz`, or None if it did not respond.
        error: Why there is no report.
    """

    url: str
    health: Health | None = None
    error: UnibusError | None = None


async def check_node(url: str, timeout: float, tls: ssl.SSLContext | None) -> NodeHealth:
    """Fetch one node's health, returning any error instead of raising it."""
    try:
        return NodeHealth(url, await fetch_health(url, timeout, tls))
    except UnibusError as error:
        return NodeHealth(url, error=error)


async def fetch_health(url: str, timeout: float, tls: ssl.SSLContext | None = None) -> Health:
    """Fetch `/healthz` from the first node that responds.

    Args:
        url: One or more node URLs, separated by commas.
        timeout: Seconds per node.
        tls: The TLS context, or None to trust the system's CAs.

    Returns:
        The node's report, whether it is healthy or degraded.

    Raises:
        UnreachableError: No node responded.
        VerificationError: A node's certificate or response is invalid.
    """
    *others, last = parse_urls(url)
    for node in others:
        with contextlib.suppress(UnreachableError):
            return await _fetch(node, timeout, tls)
    return await _fetch(last, timeout, tls)


async def _fetch(node: URL, timeout: float, tls: ssl.SSLContext | None) -> Health:
    address = node / "healthz"
    unexpected = f"unexpected response from {address}; is it a unibus node?"
    try:
        async with (
            new_session(tls, aiohttp.ClientTimeout(total=timeout), node) as session,
            session.get(address, allow_redirects=False, proxy=proxy_for(node)) as response,
        ):
            if response.status in {502, 504}:
                raise UnreachableError(f"a proxy returned HTTP {response.status} for {address}; is the daemon running?")
            health = Health.model_validate_json(await read_body(response))
    except TimeoutError as error:
        raise UnreachableError(
            f"request to {node} timed out after {timeout:g} s; check the address and that the daemon is running"
        ) from error
    except (aiohttp.ClientError, OSError) as error:
        raise connection_error(node, error) from error
    except ValidationError as error:
        raise VerificationError(unexpected) from error
    if not health.node:  # many other services respond with {"status": "ok"}
        raise VerificationError(unexpected)
    return health
