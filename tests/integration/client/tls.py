"""TLS for the fake servers."""

import ssl

from tests.support.pki import LocalCA


def server_context(authority: LocalCA) -> ssl.SSLContext:
    """Create a server context with a certificate from `authority`."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*authority.server())
    return context
