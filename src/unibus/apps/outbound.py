"""Requests to other machines, under the client's rules for forward proxies and certificate authorities.

OpenSSL trusts the system's authorities, or the ones in SSL_CERT_FILE and SSL_CERT_DIR.
"""

import asyncio
import ssl
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager

import aiohttp
from yarl import URL

from unibus._errors import UnreachableError, describe_errno
from unibus._transport.connector import Connector, describe_proxy_failure
from unibus._util.proxy import proxy_for
from unibus._util.tls import create_client_context
from unibus.errors import InvalidInputError

FAILURES = (aiohttp.ClientError, TimeoutError, UnicodeError, InvalidInputError)
"""What a request can raise. The last two mean an invalid host name and an invalid proxy setting."""


@asynccontextmanager
async def request(
    method: str, url: URL, *, timeout: float, headers: Mapping[str, str] | None = None
) -> AsyncIterator[aiohttp.ClientResponse]:
    """Send one request on a new connection, and follow no redirect. `timeout` includes reading the response.

    Raises:
        UnreachableError: The request failed. The message is the result of `describe_failure`.
    """
    # aiohttp's own context has the authorities from when the process started.
    tls = await asyncio.to_thread(create_client_context, None) if url.scheme == "https" else True
    try:
        proxy = proxy_for(url)
        async with (
            aiohttp.ClientSession(connector=Connector(), timeout=aiohttp.ClientTimeout(timeout)) as http,
            http.request(method, url, headers=headers, ssl=tls, proxy=proxy, allow_redirects=False) as response,
        ):
            yield response
    except FAILURES as error:
        raise UnreachableError(describe_failure(error)) from error


def describe_failure(error: Exception) -> str:
    """Return the cause as a clause. aiohttp's own messages can contain a secret URL or the proxy's password."""
    match error:
        case InvalidInputError():
            cause = str(error)
        case aiohttp.ClientHttpProxyError():
            cause = f"the forward proxy responded with {error.status}"
        case aiohttp.ClientProxyConnectionError():
            cause = f"the forward proxy cannot be reached: {describe_proxy_failure(error.os_error)}"
        case aiohttp.ClientConnectorCertificateError(certificate_error=ssl.SSLCertVerificationError() as refusal):
            cause = f"the certificate is not valid: {refusal.verify_message}"
        case aiohttp.ClientSSLError():
            cause = "the TLS handshake failed"
        case aiohttp.ClientConnectorDNSError():
            cause = f"the DNS lookup of {error.host} failed"
        case aiohttp.ClientConnectorError():
            cause = describe_errno(error.os_error) or "the connection was closed"
        case TimeoutError():
            cause = "the request timed out"
        case _:
            cause = f"the request failed with {type(error).__name__}"
    return cause
