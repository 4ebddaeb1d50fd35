"""TLS client contexts. Certificate verification is always enabled."""

import ssl
from pathlib import Path


def create_client_context(ca: Path | str | bytes | None) -> ssl.SSLContext:
    """Create a TLS 1.2+ context that trusts only the CAs in `ca`, a PEM file or DER data. None means the system's.

    Raises:
        OSError: The file cannot be loaded.
    """
    context = ssl.create_default_context(cadata=ca) if isinstance(ca, bytes) else ssl.create_default_context(cafile=ca)
    if ca is not None:
        # Python 3.13 requires a key usage extension on CAs. `openssl req -x509` omits it, and curl and NATS clients
        # accept that, so do the same for a CA that the user chose explicitly.
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    return context
