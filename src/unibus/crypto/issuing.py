"""Creates private certificate authorities (CAs) and node certificates (RFC 5280). Does no I/O.

A route certificate authenticates nodes to each other, and a server certificate authenticates a node to clients. An
existing CA may have another key type. New keys are P-256, because browsers do not accept Ed25519 certificates. Node
certificates must not be able to sign others.

Certificates and keys are passed as PEM, and times as Unix timestamps. Malformed input raises `InvalidInputError`.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from ipaddress import IPv4Address, IPv6Address
from typing import Literal

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    PublicFormat,
    load_pem_private_key,
)
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from unibus.errors import InvalidInputError

CertificateKind = Literal["route", "server"]
RandomBytes = Callable[[int], bytes]
_Signer = ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey | ed25519.Ed25519PrivateKey

CA_VALIDITY = timedelta(days=3650)
NODE_VALIDITY = timedelta(days=397)
"""The longest validity that common clients accept for servers (Apple HT211025)."""
_MAX_CLOCK_SKEW = timedelta(hours=1)
_P256_ORDER = 0xFFFFFFFF00000000FFFFFFFFFFFFFFFFBCE6FAADA7179E84F3B9CAC2FC632551
"""The order of P-256's group (FIPS 186-5 and SP 800-186, section 3.2.1.3)."""
_PURPOSES: dict[CertificateKind, list[x509.ObjectIdentifier]] = {
    "route": [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH],  # routes use mutual TLS
    "server": [ExtendedKeyUsageOID.SERVER_AUTH],
}


@dataclass(frozen=True, slots=True)
class PemPair:
    """A certificate and its private key, both as PEM."""

    certificate: bytes
    key: bytes


def generate_key(random: RandomBytes) -> bytes:
    """Generate a P-256 private key in PKCS #8 from 48 random bytes (FIPS 186-5, A.2.1: extra random bits)."""
    number = int.from_bytes(random(48)) % (_P256_ORDER - 1) + 1
    key = ec.derive_private_key(number, ec.SECP256R1())
    return key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())


def create_ca(name: str, key: bytes, now: float, random: RandomBytes, validity: timedelta = CA_VALIDITY) -> PemPair:
    """Create a self-signed CA."""
    private_key = _load_ec_key(key)
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name[-64:])])  # the limit in RFC 5280
    builder = _new_builder(subject, subject, private_key.public_key(), now, validity, random)
    builder = builder.add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
    builder = builder.add_extension(_key_usage(ca=True), critical=True)
    return PemPair(builder.sign(private_key, SHA256()).public_bytes(Encoding.PEM), key)


def issue_leaf(
    kind: CertificateKind,
    node: str,
    hosts: Sequence[IPv4Address | IPv6Address | str],
    key: bytes,
    ca: PemPair,
    now: float,
    random: RandomBytes,
) -> PemPair:
    """Issue a node certificate that is valid for `NODE_VALIDITY`, or until the CA expires if that is sooner."""
    signer = _load_private_key(ca.key)
    issuer = load(ca.certificate)
    private_key = _load_ec_key(key)
    remaining = issuer.not_valid_after_utc - datetime.fromtimestamp(now, UTC)
    if remaining <= timedelta(0):
        raise InvalidInputError("the CA has expired: create a new one")
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, node)])
    names = [x509.DNSName(host) if isinstance(host, str) else x509.IPAddress(host) for host in hosts]
    builder = (
        _new_builder(subject, issuer.subject, private_key.public_key(), now, min(NODE_VALIDITY, remaining), random)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(_key_usage(ca=False), critical=True)
        .add_extension(x509.ExtendedKeyUsage(_PURPOSES[kind]), critical=False)
        .add_extension(x509.SubjectAlternativeName(names), critical=False)
        .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(signer.public_key()), critical=False)
    )
    digest = None if isinstance(signer, ed25519.Ed25519PrivateKey) else SHA256()
    return PemPair(builder.sign(signer, digest).public_bytes(Encoding.PEM), key)


def load(certificate: bytes) -> x509.Certificate:
    """Parse a PEM certificate."""
    try:
        return x509.load_pem_x509_certificate(certificate)
    except ValueError as error:
        raise InvalidInputError("not a PEM certificate") from error


def is_certificate(text: bytes) -> bool:
    """Return whether `text` contains a PEM certificate."""
    try:
        load(text)
    except InvalidInputError:
        return False
    return True


def public_key_bytes(certificate: bytes | x509.Certificate) -> bytes:
    """Return a certificate's public key as a DER SubjectPublicKeyInfo."""
    parsed = load(certificate) if isinstance(certificate, bytes) else certificate
    return parsed.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)


def matches_key(certificate: bytes, key: bytes) -> bool:
    """Return whether `key` is the private key of `certificate`."""
    return public_key_bytes(certificate) == _load_private_key(key).public_key().public_bytes(
        Encoding.DER, PublicFormat.SubjectPublicKeyInfo
    )


def is_signed_by(certificate: bytes, issuer: bytes) -> bool:
    """Return whether `issuer` signed `certificate`. False if either is malformed."""
    try:
        load(certificate).verify_directly_issued_by(load(issuer))
    except Exception:  # noqa: BLE001 - a wrong name, key type or signature each raises a different type
        return False
    return True


def is_ca(certificate: bytes) -> bool:
    """Return whether the certificate may sign others."""
    try:
        return load(certificate).extensions.get_extension_for_class(x509.BasicConstraints).value.ca
    except x509.ExtensionNotFound:
        return False


def expires_at(certificate: bytes) -> int:
    """Return the certificate's expiry time."""
    return int(load(certificate).not_valid_after_utc.timestamp())


def subject_alt_names(certificate: bytes) -> frozenset[str]:
    """Return the certificate's DNS names and IP addresses."""
    try:
        extension = load(certificate).extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound:
        return frozenset()
    names = extension.get_values_for_type(x509.DNSName)
    return frozenset([*names, *map(str, extension.get_values_for_type(x509.IPAddress))])


def _new_builder(
    subject: x509.Name,
    issuer: x509.Name,
    key: ec.EllipticCurvePublicKey,
    now: float,
    validity: timedelta,
    random: RandomBytes,
) -> x509.CertificateBuilder:
    start = datetime.fromtimestamp(int(now), UTC)
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key)
        .serial_number(int.from_bytes(random(16)) | 1)
        .not_valid_before(start - _MAX_CLOCK_SKEW)
        .not_valid_after(start + validity)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key), critical=False)
    )


def _key_usage(*, ca: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=not ca,
        key_cert_sign=ca,
        crl_sign=ca,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )


def _load_private_key(key: bytes) -> _Signer:
    try:
        private_key = load_pem_private_key(key, None)
    except (TypeError, ValueError) as error:
        raise InvalidInputError("not a PEM private key, or protected by a passphrase") from error
    if not isinstance(private_key, _Signer):
        raise InvalidInputError("unsupported key type: expected EC, RSA or Ed25519")
    return private_key


def _load_ec_key(key: bytes) -> ec.EllipticCurvePrivateKey:
    private_key = _load_private_key(key)
    if not isinstance(private_key, ec.EllipticCurvePrivateKey):
        raise InvalidInputError("unsupported key type: expected an elliptic curve key such as P-256")
    return private_key
