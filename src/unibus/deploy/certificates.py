"""Creates a cluster's two certificate authorities (CAs) and its node certificates (RFC 5280). Does no I/O.

The route CA only authenticates nodes to each other. The client CA authenticates nodes to clients, and may be an
existing CA with another key type. New keys are P-256, because browsers do not accept Ed25519 certificates. Node
certificates must not be able to sign others.

Certificates and keys are passed as PEM, and times as Unix timestamps. Malformed input raises `InvalidInputError`.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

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

from unibus.deploy.layout import Kind
from unibus.deploy.nodes import Ip
from unibus.errors import InvalidInputError

Random = Callable[[int], bytes]
_Signer = ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey | ed25519.Ed25519PrivateKey

AUTHORITY_LASTS = timedelta(days=3650)
NODE_LASTS = timedelta(days=397)
"""The longest validity that common clients accept for servers (Apple HT211025)."""
_CLOCKS_APART = timedelta(hours=1)
_ORDER = 0xFFFFFFFF00000000FFFFFFFFFFFFFFFFBCE6FAADA7179E84F3B9CAC2FC632551
"""The order of P-256's group (FIPS 186-5 and SP 800-186, section 3.2.1.3)."""
_PURPOSES: dict[Kind, list[x509.ObjectIdentifier]] = {
    "route": [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH],  # routes use mutual TLS
    "server": [ExtendedKeyUsageOID.SERVER_AUTH],
}


@dataclass(frozen=True, slots=True)
class Made:
    """A certificate and its private key, both as PEM."""

    certificate: bytes
    key: bytes


def new_key(random: Random) -> bytes:
    """Generate a P-256 private key in PKCS #8 from 48 random bytes (FIPS 186-5, A.2.1: extra random bits)."""
    number = int.from_bytes(random(48)) % (_ORDER - 1) + 1
    key = ec.derive_private_key(number, ec.SECP256R1())
    return key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())


def authority(name: str, key: bytes, now: float, random: Random) -> Made:
    """Create a self-signed CA that is valid for ten years."""
    private = _own(key)
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
    built = _builder(subject, subject, private.public_key(), now, AUTHORITY_LASTS, random)
    built = built.add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
    built = built.add_extension(_usage(signs=True), critical=True)
    return Made(built.sign(private, SHA256()).public_bytes(Encoding.PEM), key)


def leaf(kind: Kind, node: str, hosts: Sequence[Ip | str], key: bytes, by: Made, now: float, random: Random) -> Made:
    """Issue a node certificate that is valid for `NODE_VALIDITY`, or until the CA expires if that is sooner."""
    signer, issuer, private = _private(by.key), load(by.certificate), _own(key)
    left = issuer.not_valid_after_utc - datetime.fromtimestamp(now, UTC)
    if left <= timedelta(0):
        raise InvalidInputError("the CA has expired: create a new one")
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, node)])
    names = [x509.DNSName(host) if isinstance(host, str) else x509.IPAddress(host) for host in hosts]
    built = (
        _builder(subject, issuer.subject, private.public_key(), now, min(NODE_LASTS, left), random)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(_usage(signs=False), critical=True)
        .add_extension(x509.ExtendedKeyUsage(_PURPOSES[kind]), critical=False)
        .add_extension(x509.SubjectAlternativeName(names), critical=False)
        .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(signer.public_key()), critical=False)
    )
    digest = None if isinstance(signer, ed25519.Ed25519PrivateKey) else SHA256()
    return Made(built.sign(signer, digest).public_bytes(Encoding.PEM), key)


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


def public(certificate: bytes | x509.Certificate) -> bytes:
    """Return a certificate's public key as a DER SubjectPublicKeyInfo."""
    found = load(certificate) if isinstance(certificate, bytes) else certificate
    return found.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)


def fits(certificate: bytes, key: bytes) -> bool:
    """Return whether `key` is the private key of `certificate`."""
    return public(certificate) == _private(key).public_key().public_bytes(
        Encoding.DER, PublicFormat.SubjectPublicKeyInfo
    )


def signed_by(certificate: bytes, issuer: bytes) -> bool:
    """Return whether `issuer` signed `certificate`. False if either is malformed."""
    try:
        load(certificate).verify_directly_issued_by(load(issuer))
    except Exception:  # noqa: BLE001 - a wrong name, key type or signature each raises a different type
        return False
    return True


def is_authority(certificate: bytes) -> bool:
    """Return whether the certificate may sign others."""
    try:
        return load(certificate).extensions.get_extension_for_class(x509.BasicConstraints).value.ca
    except x509.ExtensionNotFound:
        return False


def ends(certificate: bytes) -> int:
    """Return the certificate's expiry time."""
    return int(load(certificate).not_valid_after_utc.timestamp())


def hosts_of(certificate: bytes) -> frozenset[str]:
    """Return the certificate's DNS names and IP addresses."""
    try:
        found = load(certificate).extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound:
        return frozenset()
    names = found.get_values_for_type(x509.DNSName)
    return frozenset([*names, *map(str, found.get_values_for_type(x509.IPAddress))])


def _builder(
    subject: x509.Name,
    issuer: x509.Name,
    key: ec.EllipticCurvePublicKey,
    now: float,
    lasts: timedelta,
    random: Random,
) -> x509.CertificateBuilder:
    begins = datetime.fromtimestamp(int(now), UTC)
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key)
        .serial_number(int.from_bytes(random(16)) | 1)
        .not_valid_before(begins - _CLOCKS_APART)
        .not_valid_after(begins + lasts)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key), critical=False)
    )


def _usage(*, signs: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=not signs,
        key_cert_sign=signs,
        crl_sign=signs,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )


def _private(key: bytes) -> _Signer:
    try:
        found = load_pem_private_key(key, None)
    except (TypeError, ValueError) as error:
        raise InvalidInputError("not a PEM private key, or protected by a passphrase") from error
    if not isinstance(found, _Signer):
        raise InvalidInputError("unsupported key type: expected EC, RSA or Ed25519")
    return found


def _own(key: bytes) -> ec.EllipticCurvePrivateKey:
    found = _private(key)
    if not isinstance(found, ec.EllipticCurvePrivateKey):
        raise InvalidInputError("unsupported key type: expected an elliptic curve key such as P-256")
    return found
