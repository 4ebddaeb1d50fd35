"""Validation of operator-supplied X.509 certificates (RFC 5280) in PEM format.

Time and randomness are passed in. Error messages never contain private key material.
"""

import contextlib
import math
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric.ec import ECDSA, EllipticCurvePublicKey
from cryptography.hazmat.primitives.asymmetric.ed448 import Ed448PublicKey
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey
from cryptography.hazmat.primitives.asymmetric.padding import PSS, PKCS1v15
from cryptography.hazmat.primitives.asymmetric.rsa import RSAPublicKey
from cryptography.hazmat.primitives.asymmetric.types import CertificatePublicKeyTypes
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    PublicFormat,
    load_pem_private_key,
)
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from unibus.errors import InvalidInputError

_SELF_SIGNED_LIFETIME = timedelta(days=3650)
_ROUTE_USAGES = {ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH}
_UNSUPPORTED_KEY = "unsupported key type: use an ECDSA P-256 key"


@dataclass(frozen=True, slots=True)
class CertifiedKey:
    """A certificate chain and its private key.

    Attributes:
        pem: The chain followed by the key.
        leaf: The leaf certificate alone, in PEM.
        expires: The end of the leaf's validity, in Unix seconds.
    """

    pem: bytes
    leaf: bytes
    expires: int


def load_certified_key(chain: bytes, key: bytes, now: float) -> CertifiedKey:
    """Parse a PEM certificate chain and key, and check that they are usable at Unix time `now`.

    Raises:
        InvalidInputError: They are malformed, do not match, are not currently valid, or name no host.
    """
    certificates = _load_certificates(chain)
    leaf = certificates[0]
    try:
        private_key = load_pem_private_key(key, None)
    except TypeError as error:
        raise InvalidInputError("the key is encrypted with a passphrase: provide an unencrypted key") from error
    except UnsupportedAlgorithm as error:
        raise InvalidInputError(_UNSUPPORTED_KEY) from error
    except ValueError as error:
        raise InvalidInputError("the key is not a PEM private key") from error
    if _key_bytes(private_key.public_key()) != _key_bytes(_public_key(leaf)):
        raise InvalidInputError("the certificate and the key do not match")
    expires = leaf.not_valid_after_utc
    not_before = leaf.not_valid_before_utc
    if expires.timestamp() <= now:
        raise InvalidInputError(f"the certificate has expired ({expires:%Y-%m-%d %H:%M} UTC): renew it")
    if not_before.timestamp() > now:
        raise InvalidInputError(f"the certificate is not valid before {not_before:%Y-%m-%d %H:%M} UTC: check the clock")
    try:
        leaf.extensions.get_extension_for_class(x509.SubjectAlternativeName)
    except x509.ExtensionNotFound as error:
        raise InvalidInputError(
            "the certificate has no subject alternative name, so clients would reject it"
        ) from error
    key_pem = private_key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    pem = b"".join(certificate.public_bytes(Encoding.PEM) for certificate in certificates)
    return CertifiedKey(pem + key_pem, leaf.public_bytes(Encoding.PEM), int(expires.timestamp()))


def load_ca_bundle(pem: bytes) -> bytes:
    """Return the certificates in `pem`, without any other content.

    Raises:
        InvalidInputError: There is no valid certificate.
    """
    return b"".join(certificate.public_bytes(Encoding.PEM) for certificate in _load_certificates(pem))


def create_self_signed(name: str, seed: bytes, now: float) -> CertifiedKey:
    """Create a self-signed client certificate from a 32-byte random seed."""
    key = Ed25519PrivateKey.from_private_bytes(seed)
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
    not_before = datetime.fromtimestamp(now, UTC)
    certificate = (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(subject)
        .public_key(key.public_key())
        .serial_number(1)
        .not_valid_before(not_before - timedelta(hours=1))
        .not_valid_after(not_before + _SELF_SIGNED_LIFETIME)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(x509.ExtendedKeyUsage([ExtendedKeyUsageOID.CLIENT_AUTH]), critical=False)
        .sign(key, None)
    )
    leaf = certificate.public_bytes(Encoding.PEM)
    key_pem = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    return CertifiedKey(leaf + key_pem, leaf, int(certificate.not_valid_after_utc.timestamp()))


def check_route_certificate(chain: bytes, authorities: bytes) -> None:
    """Check that the leaf of `chain` can be used at both ends of a cluster route.

    Raises:
        InvalidInputError: It lacks a required key usage or does not chain to one of `authorities`.
    """
    leaf, *intermediates = _load_certificates(chain)
    try:
        usages = set(leaf.extensions.get_extension_for_class(x509.ExtendedKeyUsage).value)
    except x509.ExtensionNotFound:
        usages = _ROUTE_USAGES
    if not usages >= _ROUTE_USAGES:
        raise InvalidInputError("a route certificate needs the extended key usages serverAuth and clientAuth")
    roots = _load_certificates(authorities)
    current = leaf
    for _ in range(len(intermediates) + 1):
        if any(_is_signed_by(current, _public_key(root)) for root in roots):
            return
        current = next(
            (certificate for certificate in intermediates if _is_signed_by(current, _public_key(certificate))), current
        )
    raise InvalidInputError("the certificate is not signed by the route CA: specify the CA that issued it")


def find_issuer_expiry(chain: bytes, authorities: bytes | None = None) -> float | None:
    """Return the Unix time at which the leaf of `chain` becomes invalid because a CA above it expires.

    A path of issuers is valid until its earliest expiry, and a verifier accepts any valid path. A CA that did not issue
    the leaf, or whose renewed certificate is also present, therefore does not count.

    Args:
        chain: The leaf, followed by CA certificates.
        authorities: The CAs that the verifier trusts. If they are unknown, a path ends where `chain` does.

    Returns:
        None if no issuer of the leaf is known.
    """
    leaf, *intermediates = _load_certificates(chain)
    roots = _load_certificates(authorities) if authorities else []
    expiry = _find_path_expiry(leaf, intermediates, roots)
    return expiry if math.isfinite(expiry) else None


def list_ca_expiries(authorities: bytes) -> list[float]:
    """Return the Unix time at which each CA of a bundle expires. A root that was renewed with its key counts once."""
    certificates = _load_certificates(authorities)

    def is_renewed(ca: x509.Certificate) -> bool:
        later = (other for other in certificates if other.subject == ca.subject and _expiry(other) > _expiry(ca))
        return any(_is_issued_by(ca, other) for other in later)

    return [_expiry(ca) for ca in certificates if not is_renewed(ca)]


def share_trust(authorities: bytes, others: bytes) -> bool:
    """Return whether any CA in `authorities` has signed, or shares its key with, a certificate in `others`."""
    keys = [_public_key(certificate) for certificate in _load_certificates(authorities)]
    encoded_keys = {_key_bytes(key) for key in keys}
    return any(
        _key_bytes(_public_key(other)) in encoded_keys or any(_is_signed_by(other, key) for key in keys)
        for other in _load_certificates(others)
    )


def _find_path_expiry(
    certificate: x509.Certificate, intermediates: list[x509.Certificate], roots: list[x509.Certificate]
) -> float:
    """Return when the longest-lived path of issuers expires. If there are `roots`, a path must end at one of them."""
    expiries = [_expiry(root) for root in roots if _is_issued_by(certificate, root)]
    if not _is_issued_by(certificate, certificate):
        for issuer in intermediates:
            if _is_issued_by(certificate, issuer):
                others = [other for other in intermediates if other != issuer]  # two CAs can sign each other
                expiries.append(min(_expiry(issuer), _find_path_expiry(issuer, others, roots)))
    return max(expiries, default=-math.inf if roots else math.inf)


def _expiry(certificate: x509.Certificate) -> float:
    return certificate.not_valid_after_utc.timestamp()


def _is_issued_by(certificate: x509.Certificate, issuer: x509.Certificate) -> bool:
    with contextlib.suppress(UnsupportedAlgorithm, ValueError):
        return certificate.issuer == issuer.subject and _is_signed_by(certificate, issuer.public_key())
    return False


def _is_signed_by(certificate: x509.Certificate, key: CertificatePublicKeyTypes) -> bool:
    """Return whether `key` signed `certificate`, regardless of the issuer name."""
    signature = certificate.signature
    signed = certificate.tbs_certificate_bytes
    with contextlib.suppress(InvalidSignature, UnsupportedAlgorithm, TypeError, ValueError):
        algorithm = certificate.signature_algorithm_parameters
        match key:
            case RSAPublicKey() if isinstance(algorithm, PSS | PKCS1v15) and certificate.signature_hash_algorithm:
                key.verify(signature, signed, algorithm, certificate.signature_hash_algorithm)
            case EllipticCurvePublicKey() if isinstance(algorithm, ECDSA):
                key.verify(signature, signed, algorithm)
            case Ed25519PublicKey() | Ed448PublicKey():
                key.verify(signature, signed)
            case _:
                return False
        return True
    return False


def _load_certificates(pem: bytes) -> list[x509.Certificate]:
    try:
        return x509.load_pem_x509_certificates(pem)
    except ValueError as error:
        raise InvalidInputError("no PEM certificate found") from error


def _public_key(certificate: x509.Certificate) -> CertificatePublicKeyTypes:
    try:
        return certificate.public_key()
    except UnsupportedAlgorithm as error:
        raise InvalidInputError(_UNSUPPORTED_KEY) from error


def _key_bytes(key: object) -> bytes:
    encode = getattr(key, "public_bytes", None)
    if encode is None:
        raise InvalidInputError(_UNSUPPORTED_KEY)
    encoded: bytes = encode(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
    return encoded
