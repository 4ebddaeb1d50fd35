"""Fetches a node's health. No identity is required."""

import contextlib
import ssl
from dataclasses import dataclass

import aiohttp
from pydantic import ValidationError
from yarl import URL

from unibus.client._http.nodes import parse_urls
from unibus.client._http.proxy import proxy_for
from unibus.client._http.session import connection_error, describe_response, new_session, read_body
from unibus.errors import UnibusError, UnreachableError, VerificationError
from unibus.model.api.health import Health
from unibus.model.api.problem import GATEWAY_STATUSES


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
    try:
        async with (
            new_session(tls, aiohttp.ClientTimeout(total=timeout), node) as session,
            session.get(node / "healthz", allow_redirects=False, proxy=proxy_for(node)) as response,
        ):
            body = await read_body(response)
    except TimeoutError as error:
        raise UnreachableError(
            f"request to {node} timed out after {timeout:g} s; check the address and that the daemon is running"
        ) from error
    except (aiohttp.ClientError, OSError) as error:
        raise connection_error(node, error) from error
    with contextlib.suppress(ValidationError):
        health = Health.model_validate_json(body)
        if health.node:  # many other services respond with {"status": "ok"}
            return health
    error_type = UnreachableError if response.status in GATEWAY_STATUSES else VerificationError
    raise error_type(describe_response(response))
