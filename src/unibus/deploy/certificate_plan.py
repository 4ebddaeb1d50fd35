"""Decides which cluster certificates to create, renew or keep, and validates existing ones. Does no I/O.

Existing certificates are replaced only on request. The client CA is never replaced, because clients already trust it.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from enum import StrEnum

from unibus.deploy import certificates
from unibus.deploy.layout import AUTHORITIES, CLIENT_AUTHORITY, KINDS, ROUTE_AUTHORITY, Kind, PairPlace, pair
from unibus.deploy.nodes import Cluster, ClusterNode, Ip
from unibus.deploy.staging import NewFile
from unibus.errors import InvalidInputError

ENDS_SOON = 45 * 86_400
"""Report a certificate this many seconds before it expires."""

Found = Mapping[str, bytes]
"""The contents of the existing files, by their names in `layout`."""


class How(StrEnum):
    """What to do with existing certificates."""

    KEEP = "keep"
    RENEW = "renew"
    FORCE = "force"


@dataclass(frozen=True, slots=True)
class Row:
    """One check result. `expires` is a Unix timestamp, if known; `problem` is empty if the check passed."""

    what: str
    ends: int | None
    trouble: str


def places(cluster: Cluster) -> Iterator[PairPlace]:
    """Yield the paths of every certificate and key of the cluster."""
    yield from (CLIENT_AUTHORITY, ROUTE_AUTHORITY)
    yield from (pair(node.name, kind) for node in cluster.nodes for kind in KINDS)


def make(cluster: Cluster, found: Found, how: How, now: float, random: certificates.Random) -> dict[str, NewFile]:
    """Generate the certificates and keys that are missing or that `mode` replaces.

    Args:
        cluster: The parsed `nodes.env`.
        existing: The files on disk.
        mode: What to do with existing certificates.
        now: The current Unix time.
        random: Source of random bytes.

    Returns:
        The files to write, by relative path.

    Raises:
        InvalidInputError: An existing file is unusable and `mode` does not allow replacing it.
    """
    made: dict[str, NewFile] = {}
    client = _authority(f"{cluster.name} client authority", CLIENT_AUTHORITY, found, made, now, random)
    known = {} if how is How.FORCE else found
    route = _authority(f"{cluster.name} route authority", ROUTE_AUTHORITY, known, made, now, random)
    if certificates.public(client.certificate) == certificates.public(route.certificate):
        raise InvalidInputError(
            f"{ROUTE_AUTHORITY.certificate} has the same key as {CLIENT_AUTHORITY.certificate}, so anyone with a "
            "client certificate could join as a node: use --force to create a separate route CA"
        )
    authorities = {"route": route, "server": client}
    for node in cluster.nodes:
        for kind in KINDS:
            place, by = pair(node.name, kind), authorities[kind]
            key = _key(place, known, how)
            if how is How.KEEP and key is not None:
                if trouble := _trouble(node, kind, place, {**found, **_contents(made)}, now):
                    raise InvalidInputError(f"{place.certificate} {trouble}: use --renew to reissue it")
                continue
            try:
                new = certificates.leaf(
                    kind, node.name, hosts(node), key or certificates.new_key(random), by, now, random
                )
            except InvalidInputError as error:  # the CAs were validated above, so the node's key is at fault
                raise InvalidInputError(f"{place.key}: {error.message}") from error
            made |= _files(place, new)
    return {name: file for name, file in made.items() if found.get(name) != file.content}


def hosts(node: ClusterNode) -> list[Ip | str]:
    """Return the subject alternative names for a node's certificates."""
    return [node.public, node.wireguard, node.name]


def table(cluster: Cluster, found: Found, now: float) -> list[Row]:
    """Check every certificate, and that the two CAs have different keys."""
    troubles = {place.certificate: _authority_trouble(place, found, now) for place in AUTHORITIES.values()}
    for node in cluster.nodes:
        for kind in KINDS:
            place = pair(node.name, kind)
            troubles[place.certificate] = _trouble(node, kind, place, found, now)
    rows = [_row(what, trouble, found, now) for what, trouble in troubles.items()]
    roots = [
        certificates.public(found[name]) for place in AUTHORITIES.values() if _whole(name := place.certificate, found)
    ]
    apart = "a CA is missing" if len(roots) < 2 else "" if len(set(roots)) == 2 else "both CAs use the same key"
    return [*rows, Row("distinct CA keys", None, apart)]


def unfit(cluster: Cluster, found: Found, now: float) -> list[str]:
    """List the problems with node certificates that would keep a node from starting or being trusted."""
    troubles = (
        (place.certificate, _trouble(node, kind, place, found, now))
        for node in cluster.nodes
        for kind in KINDS
        for place in [pair(node.name, kind)]
    )
    return [f"{name} {trouble}" for name, trouble in troubles if trouble]


def _authority(
    name: str, place: PairPlace, found: Found, made: dict[str, NewFile], now: float, random: certificates.Random
) -> certificates.Made:
    if place.certificate not in found and place.key not in found:
        new = certificates.authority(name, certificates.new_key(random), now, random)
        made |= _files(place, new)
        return new
    if trouble := _authority_trouble(place, found, now):
        raise InvalidInputError(
            f"{place.certificate} {trouble}: restore the certificate and key, or remove both to create a new CA"
        )
    return certificates.Made(found[place.certificate], found[place.key])


def _authority_trouble(place: PairPlace, found: Found, now: float) -> str:
    if trouble := _damage(place, found):
        return trouble
    if not certificates.is_authority(found[place.certificate]):
        return "is not a CA certificate"
    if not certificates.fits(found[place.certificate], found[place.key]):
        return f"does not match {place.key}"
    return "has expired" if certificates.ends(found[place.certificate]) <= now else ""


def _damage(place: PairPlace, found: Found) -> str:
    certificate, key = found.get(place.certificate), found.get(place.key)
    if certificate is None:
        return "is missing"
    if key is None:
        return f"is missing its key {place.key}"
    try:
        certificates.fits(certificate, key)
    except InvalidInputError as error:
        return f"or {place.key} is damaged: {error.message}"
    return ""


def _key(place: PairPlace, known: Found, how: How) -> bytes | None:
    """Return the existing key to reuse, if any."""
    if place.certificate in known and place.key not in known:
        raise InvalidInputError(
            f"{place.certificate} is missing its key {place.key}: restore it, or use --force to regenerate all"
        )
    if place.key in known and place.certificate not in known and how is How.KEEP:
        raise InvalidInputError(f"{place.key} is missing its certificate {place.certificate}: use --renew to issue one")
    return known.get(place.key)


def _trouble(node: ClusterNode, kind: Kind, place: PairPlace, found: Found, now: float) -> str:
    if trouble := _damage(place, found):
        return trouble
    certificate, issuer = found[place.certificate], found.get(AUTHORITIES[kind].certificate)
    if not certificates.fits(certificate, found[place.key]):
        return f"does not match {place.key}"
    if issuer is None or not certificates.signed_by(certificate, issuer):
        return f"is not signed by {AUTHORITIES[kind].certificate}"
    if lost := sorted({str(host) for host in hosts(node)} - certificates.hosts_of(certificate)):
        return f"is not valid for {', '.join(lost)}"
    return "has expired" if certificates.ends(certificate) <= now else ""


def _row(what: str, trouble: str, found: Found, now: float) -> Row:
    ends = certificates.ends(found[what]) if _whole(what, found) else None
    if not trouble and ends is not None and ends - now < ENDS_SOON:
        trouble = "expires soon: renew it"
    return Row(what, ends, trouble)


def _whole(certificate: str, found: Found) -> bool:
    return certificate in found and certificates.is_certificate(found[certificate])


def _files(place: PairPlace, made: certificates.Made) -> dict[str, NewFile]:
    return {
        place.certificate: NewFile(made.certificate, secret=False),
        place.key: NewFile(made.key, secret=True),
    }


def _contents(made: Mapping[str, NewFile]) -> Found:
    return {name: file.content for name, file in made.items()}
