"""Decides which certificates of a cluster to create, renew or keep, and checks the existing ones. Pure.

Must never replace an existing one unless asked to, and never the client authority, which users trust.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from enum import StrEnum

from unibus.deploy import certificates as x
from unibus.deploy.layout import AUTHORITIES, CLIENT_AUTHORITY, KINDS, ROUTE_AUTHORITY, Kind, PairPlace, pair
from unibus.deploy.nodes import Cluster, ClusterNode, Ip
from unibus.deploy.staging import NewFile
from unibus.errors import InvalidInputError

ENDS_SOON = 45 * 86_400
"""Seconds before it expires from which on a certificate is reported."""

Found = Mapping[str, bytes]
"""The contents of the existing files, by their names in `layout`."""


class How(StrEnum):
    """What to do with existing certificates."""

    KEEP = "keep"
    RENEW = "renew"
    FORCE = "force"


@dataclass(frozen=True, slots=True)
class Row:
    """A line of the table: the file, its expiry in Unix seconds (None if it is missing), and its problem, or ""."""

    what: str
    ends: int | None
    trouble: str


def places(cluster: Cluster) -> Iterator[PairPlace]:
    """All files that `make` may read and write."""
    yield from (CLIENT_AUTHORITY, ROUTE_AUTHORITY)
    yield from (pair(node.name, kind) for node in cluster.nodes for kind in KINDS)


def make(cluster: Cluster, found: Found, how: How, now: float, random: x.Random) -> dict[str, NewFile]:
    """The files to write, at the Unix time `now`. Raises InvalidInputError for existing ones that cannot be kept."""
    made: dict[str, NewFile] = {}
    client = _authority(f"{cluster.name} client authority", CLIENT_AUTHORITY, found, made, now, random)
    known = {} if how is How.FORCE else found
    route = _authority(f"{cluster.name} route authority", ROUTE_AUTHORITY, known, made, now, random)
    if x.public(client.certificate) == x.public(route.certificate):
        raise InvalidInputError(
            f"{ROUTE_AUTHORITY.certificate} has the key of {CLIENT_AUTHORITY.certificate}: whoever has a client's "
            "certificate could join as a node; --force makes a route authority of its own"
        )
    authorities = {"route": route, "server": client}
    for node in cluster.nodes:
        for kind in KINDS:
            place, by = pair(node.name, kind), authorities[kind]
            key = _key(place, known, how)
            if how is How.KEEP and key is not None:
                if trouble := _trouble(node, kind, place, {**found, **_contents(made)}, now):
                    raise InvalidInputError(f"{place.certificate} {trouble}: --renew makes it anew, with its key")
                continue
            try:
                new = x.leaf(kind, node.name, hosts(node), key or x.new_key(random), by, now, random)
            except InvalidInputError as error:  # for the authorities have been looked at
                raise InvalidInputError(f"{place.key}: {error.message}") from error
            made |= _files(place, new)
    return {name: file for name, file in made.items() if found.get(name) != file.content}


def hosts(node: ClusterNode) -> list[Ip | str]:
    """The hosts in a node's certificates."""
    return [node.public, node.wireguard, node.name]


def table(cluster: Cluster, found: Found, now: float) -> list[Row]:
    """The state of all certificates at `now` (Unix seconds), and whether the two authorities have different keys."""
    troubles = {place.certificate: _authority_trouble(place, found, now) for place in AUTHORITIES.values()}
    for node in cluster.nodes:
        for kind in KINDS:
            place = pair(node.name, kind)
            troubles[place.certificate] = _trouble(node, kind, place, found, now)
    rows = [_row(what, trouble, found, now) for what, trouble in troubles.items()]
    roots = [x.public(found[name]) for place in AUTHORITIES.values() if _whole(name := place.certificate, found)]
    apart = "not both are there" if len(roots) < 2 else "" if len(set(roots)) == 2 else "both have one key"
    return [*rows, Row("two different roots", None, apart)]


def unfit(cluster: Cluster, found: Found, now: float) -> list[str]:
    """What is wrong with the nodes' own certificates at `now`; with these they would not start, or not be believed."""
    troubles = (
        (place.certificate, _trouble(node, kind, place, found, now))
        for node in cluster.nodes
        for kind in KINDS
        for place in [pair(node.name, kind)]
    )
    return [f"{name} {trouble}" for name, trouble in troubles if trouble]


def _authority(
    name: str, place: PairPlace, found: Found, made: dict[str, NewFile], now: float, random: x.Random
) -> x.Made:
    if place.certificate not in found and place.key not in found:
        new = x.authority(name, x.new_key(random), now, random)
        made |= _files(place, new)
        return new
    if trouble := _authority_trouble(place, found, now):
        raise InvalidInputError(
            f"{place.certificate} {trouble}: put the right pair there, or move it away for a new one"
        )
    return x.Made(found[place.certificate], found[place.key])


def _authority_trouble(place: PairPlace, found: Found, now: float) -> str:
    if trouble := _damage(place, found):
        return trouble
    if not x.is_authority(found[place.certificate]):
        return "may not sign certificates"
    if not x.fits(found[place.certificate], found[place.key]):
        return f"does not belong to {place.key}"
    return "has expired" if x.ends(found[place.certificate]) <= now else ""


def _damage(place: PairPlace, found: Found) -> str:
    certificate, key = found.get(place.certificate), found.get(place.key)
    if certificate is None:
        return "is missing"
    if key is None:
        return f"has no {place.key} beside it"
    try:
        x.fits(certificate, key)
    except InvalidInputError as error:
        return f"or {place.key} is damaged: {error.message}"
    return ""


def _key(place: PairPlace, known: Found, how: How) -> bytes | None:
    """The existing key to use again, if any."""
    if place.certificate in known and place.key not in known:
        raise InvalidInputError(
            f"{place.certificate} has no {place.key} beside it: put it back, or --force makes all anew"
        )
    if place.key in known and place.certificate not in known and how is How.KEEP:
        raise InvalidInputError(f"{place.key} has no {place.certificate} beside it: --renew makes one for it")
    return known.get(place.key)


def _trouble(node: ClusterNode, kind: Kind, place: PairPlace, found: Found, now: float) -> str:
    if trouble := _damage(place, found):
        return trouble
    certificate, issuer = found[place.certificate], found.get(AUTHORITIES[kind].certificate)
    if not x.fits(certificate, found[place.key]):
        return f"does not belong to {place.key}"
    if issuer is None or not x.signed_by(certificate, issuer):
        return f"is not signed by {AUTHORITIES[kind].certificate}"
    if lost := sorted({str(host) for host in hosts(node)} - x.hosts_of(certificate)):
        return f"does not name {', '.join(lost)}"
    return "has expired" if x.ends(certificate) <= now else ""


def _row(what: str, trouble: str, found: Found, now: float) -> Row:
    ends = x.ends(found[what]) if _whole(what, found) else None
    if not trouble and ends is not None and ends - now < ENDS_SOON:
        trouble = "ends soon: renew it"
    return Row(what, ends, trouble)


def _whole(certificate: str, found: Found) -> bool:
    return certificate in found and x.is_certificate(found[certificate])


def _files(place: PairPlace, made: x.Made) -> dict[str, NewFile]:
    return {
        place.certificate: NewFile(made.certificate, secret=False),
        place.key: NewFile(made.key, secret=True),
    }


def _contents(made: Mapping[str, NewFile]) -> Found:
    return {name: file.content for name, file in made.items()}
