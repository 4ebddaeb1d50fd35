"""Validation of operator-supplied X.509 certificates (RFC 5280) in PEM format.

Time and randomness are passed in. Error messages never contain private key material.
"""

import contextlib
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

_OWN_YEARS = timedelta(days=3650)
_BOTH_ENDS = {ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH}
_UNUSABLE = "unsupported key type: use an ECDSA P-256 key"


@dataclass(frozen=True, slots=True)
class Pair:
    """A certificate chain and its private key.

    Attributes:
        pem: The chain followed by the key.
        leaf: The leaf certificate alone, in PEM.
        expires: The end of the leaf's validity, in Unix seconds.
    """

    pem: bytes
    leaf: bytes
    expires: int


def read_pair(chain: bytes, key: bytes, now: float) -> Pair:
    """Parse a PEM certificate chain and key, and check that they are usable at Unix time `now`.

    Raises:
        InvalidInputError: They are malformed, do not match, are not currently valid, or name no host.
    """
    certificates = _certificates(chain)
    leaf = certificates[0]
    try:
        private = load_pem_private_key(key, None)
    except TypeError as error:
        raise InvalidInputError("the key is encrypted with a passphrase: provide an unencrypted key") from error
    except UnsupportedAlgorithm as error:
        raise InvalidInputError(_UNUSABLE) from error
    except ValueError as error:
        raise InvalidInputError("the key is not a PEM private key") from error
    if _public(private.public_key()) != _public(_key_of(leaf)):
        raise InvalidInputError("the certificate and the key do not match")
    expires, begins = leaf.not_valid_after_utc, leaf.not_valid_before_utc
    if expires.timestamp() <= now:
        raise InvalidInputError(f"the certificate has expired ({expires:%Y-%m-%d %H:%M} UTC): renew it")
    if begins.timestamp() > now:
        raise InvalidInputError(f"the certificate is not valid before {begins:%Y-%m-%d %H:%M} UTC: check the clock")
    try:
        leaf.extensions.get_extension_for_class(x509.SubjectAlternativeName)
    except x509.ExtensionNotFound as error:
        raise InvalidInputError(
            "the certificate has no subject alternative name, so clients would reject it"
        ) from error
    shown = private.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    pem = b"".join(found.public_bytes(Encoding.PEM) for found in certificates)
    return Pair(pem + shown, leaf.public_bytes(Encoding.PEM), int(expires.timestamp()))


def read_authorities(pem: bytes) -> bytes:
    """Return the certificates in `pem`, without any other content.

    Raises:
        InvalidInputError: There is no valid certificate.
    """
    return b"".join(found.public_bytes(Encoding.PEM) for found in _certificates(pem))


def own_pair(name: str, seed: bytes, now: float) -> Pair:
    """Create a self-signed client certificate from a 32-byte random seed."""
    key = Ed25519PrivateKey.from_private_bytes(seed)
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
    begins = datetime.fromtimestamp(now, UTC)
    made = (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(subject)
        .public_key(key.public_key())
        .serial_number(1)
        .not_valid_before(begins - timedelta(hours=1))
        .not_valid_after(begins + _OWN_YEARS)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(x509.ExtendedKeyUsage([ExtendedKeyUsageOID.CLIENT_AUTH]), critical=False)
        .sign(key, None)
    )
    leaf = made.public_bytes(Encoding.PEM)
    shown = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    return Pair(leaf + shown, leaf, int(made.not_valid_after_utc.timestamp()))


def check_route(chain: bytes, authorities: bytes) -> None:
    """Check that the leaf of `chain` can be used at both ends of a cluster route.

    Raises:
        InvalidInputError: It lacks a required key usage or does not chain to one of `authorities`.
    """
    leaf, *between = _certificates(chain)
    try:
        usages = set(leaf.extensions.get_extension_for_class(x509.ExtendedKeyUsage).value)
    except x509.ExtensionNotFound:
        usages = _BOTH_ENDS
    if not usages >= _BOTH_ENDS:
        raise InvalidInputError("a route certificate needs the extended key usages serverAuth and clientAuth")
    roots, tried = _certificates(authorities), leaf
    for _ in range(len(between) + 1):
        if any(_signed(tried, _key_of(root)) for root in roots):
            return
        tried = next((found for found in between if _signed(tried, _key_of(found))), tried)
    raise InvalidInputError("the certificate is not signed by the route CA: specify the CA that issued it")


def share_trust(authorities: bytes, others: bytes) -> bool:
    """Return whether any CA in `authorities` has signed, or shares its key with, a certificate in `others`."""
    keys = [_key_of(found) for found in _certificates(authorities)]
    shown = {_public(key) for key in keys}
    return any(
        _public(_key_of(other)) in shown or any(_signed(other, key) for key in keys) for other in _certificates(others)
    )


def _signed(certificate: x509.Certificate, key: CertificatePublicKeyTypes) -> bool:
    """Return whether `key` signed `certificate`, regardless of the issuer name."""
    signature, signed = certificate.signature, certificate.tbs_certificate_bytes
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


def _certificates(pem: bytes) -> list[x509.Certificate]:
    try:
        return x509.load_pem_x509_certificates(pem)
    except ValueError as error:
        raise InvalidInputError("no PEM certificate found") from error


def _key_of(certificate: x509.Certificate) -> CertificatePublicKeyTypes:
    try:
        return certificate.public_key()
    except UnsupportedAlgorithm as error:
        raise InvalidInputError(_UNUSABLE) from error


def _public(key: object) -> bytes:
    encode = getattr(key, "public_bytes", None)
    if encode is None:
        raise InvalidInputError(_UNUSABLE)
    encoded: bytes = encode(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
    return encoded
