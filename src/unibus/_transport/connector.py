"""The aiohttp connector for requests to other machines. It treats forward proxies as curl does, and is safe on uvloop.

aiohttp has no public way to configure the connection to a proxy, so this module overrides two private methods.
"""

import socket
import ssl
from functools import cached_property
from typing import Any, override

import aiohttp
from aiohttp import hdrs

from unibus._errors import describe_certificate_error, describe_errno
from unibus._util.tls import create_client_context


class _TransportSocket(socket.socket):
    """A socket that its transport closes, and never the garbage collector.

    If a connection is reset just after connecting, uvloop 0.23 closes the descriptor without detaching this object. By
    the time the object is collected, another file may have the same descriptor.
    """

    def __del__(self) -> None:
        self.detach()


def open_socket(address: aiohttp.AddrInfoType) -> socket.socket:
    """Create the socket for one attempt to connect."""
    family, kind, protocol, *_ = address
    return _TransportSocket(family, kind, protocol)


class Connector(aiohttp.TCPConnector):
    """Verifies an `https://` proxy with the system's CAs, whatever the request trusts, and sends credentials as UTF-8.

    Every failure to connect to a proxy raises `ClientProxyConnectionError`, so that the destination is not blamed.
    """

    def __init__(self, *, socket_factory: aiohttp.SocketFactoryType = open_socket, **options: Any) -> None:
        super().__init__(socket_factory=socket_factory, **options)

    @cached_property
    def _proxy_tls(self) -> ssl.SSLContext:
        return create_client_context(None)

    @override
    def _update_proxy_auth_header_and_build_proxy_req(self, req: aiohttp.ClientRequest) -> aiohttp.ClientRequest:
        proxy = req.proxy
        assert proxy is not None  # noqa: S101 - aiohttp calls this only for a proxy
        proxy_request = aiohttp.ClientRequest(
            hdrs.METH_GET,
            proxy.origin(),
            headers={hdrs.HOST: req.headers[hdrs.HOST]},
            loop=req.loop,
            ssl=self._proxy_tls if proxy.scheme == "https" else True,
        )
        if proxy.password is not None:
            read_by_proxy = proxy_request if req.is_ssl() else req
            credentials = aiohttp.encode_basic_auth(proxy.user or "", proxy.password, "utf-8")
            read_by_proxy.headers[hdrs.PROXY_AUTHORIZATION] = credentials
        return proxy_request

    @override
    async def _create_direct_connection(self, req: aiohttp.ClientRequest, *args: Any, **options: Any) -> Any:
        try:
            return await super()._create_direct_connection(req, *args, **options)
        except aiohttp.ClientSSLError as error:
            is_proxy = options.get("client_error") is aiohttp.ClientProxyConnectionError
            if is_proxy and isinstance(error.__cause__, OSError):
                raise aiohttp.ClientProxyConnectionError(req.connection_key, error.__cause__) from error
            raise


def describe_proxy_failure(error: OSError) -> str:
    """Return why the connection to a forward proxy failed, as a clause."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"the proxy's certificate is not trusted: {describe_certificate_error(error, 'SSL_CERT_FILE')}"
    if isinstance(error, ssl.SSLError):
        return "the TLS handshake with the proxy failed; if the proxy has no TLS, use http://"
    return describe_errno(error)
