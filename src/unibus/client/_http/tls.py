"""Client TLS contexts. Certificate verification can never be disabled."""

import ssl
from pathlib import Path

from unibus.crypto.trust import create_client_context
from unibus.errors import (
    CertificateRejectedError,
    InvalidInputError,
    KeyStoreError,
    describe_certificate_error,
    describe_os_error,
)


def create_tls_context(ca: Path | str | None = None, certificate: Path | None = None) -> ssl.SSLContext:
    """Create a context for TLS 1.2 or newer.

    Args:
        ca: PEM file with the only CAs to trust. Defaults to the system's CAs.
        certificate: PEM file with a client certificate and its key.

    Raises:
        KeyStoreError: A file cannot be loaded.
    """
    try:
        context = create_client_context(ca)
    except OSError as error:
        raise KeyStoreError(f"cannot load the CA certificates in {ca}: {_reason(error)}") from error
    if certificate is not None:
        try:
            context.load_cert_chain(certificate)
        except OSError as error:
            raise KeyStoreError(f"cannot load the certificate and key in {certificate}: {_reason(error)}") from error
    return context


def resolve_tls_context(tls: ssl.SSLContext | None, ca: Path | str | None) -> ssl.SSLContext | None:
    """Validate the `tls` and `ca` arguments of `unibus.connect` and return the context to use."""
    if tls is None:
        return None if ca is None else create_tls_context(ca)
    if ca is not None:
        raise InvalidInputError("pass either tls or ca, not both")
    if tls.verify_mode != ssl.CERT_REQUIRED or not tls.check_hostname:
        raise InvalidInputError(
            "the TLS context must verify certificates and host names; use ssl.create_default_context()"
        )
    return tls


def certificate_error(address: object, error: ssl.SSLCertVerificationError) -> CertificateRejectedError:
    """Return the error for a certificate that failed verification."""
    return CertificateRejectedError(
        f"the certificate of {address} is not trusted: {describe_certificate_error(error, '--ca')}"
    )


def _reason(error: OSError) -> str:
    if isinstance(error, ssl.SSLError):
        return "no valid PEM data"
    return describe_os_error(error)
