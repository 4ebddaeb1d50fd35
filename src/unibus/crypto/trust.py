"""TLS client contexts. Certificate verification is always enabled."""

import ssl
from pathlib import Path


def create_client_context(ca_file: Path | str | None) -> ssl.SSLContext:
    """Create a TLS 1.2+ context that trusts only the CAs in `ca_file`, or the system's CAs if it is None.

    Raises:
        OSError: The file cannot be loaded.
    """
    context = ssl.create_default_context(cafile=ca_file)
    if ca_file is not None:
        # Python 3.13 requires a key usage extension on CAs. `openssl req -x509` omits it, and curl and NATS clients
        # accept that, so do the same for a CA that the user chose explicitly.
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    return context
