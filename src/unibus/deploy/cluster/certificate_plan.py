"""Decides which cluster certificates to create, renew or keep, and validates existing ones. Does no I/O.

Existing certificates are replaced only on request. The client CA is never replaced, because clients already trust it.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from enum import StrEnum

from unibus.crypto import issuing
from unibus.deploy.cluster.layout import AUTHORITIES, CLIENT_CA, KINDS, ROUTE_CA, PairPaths, pair_paths
from unibus.deploy.cluster.nodes import ClusterSpec, IpAddress, NodeSpec
from unibus.deploy.cluster.staging import NewFile
from unibus.errors import InvalidInputError

EXPIRY_WARNING_SECONDS = 45 * 86_400
"""Report a certificate this many seconds before it expires."""
_REPLACE_CA = "see 'Replace a CA' in deploy/cluster/README.md"

FileContents = Mapping[str, bytes]
"""The contents of the existing files, by their names in `layout`."""


class RenewalMode(StrEnum):
    """What to do with existing certificates."""

    KEEP = "keep"
    RENEW = "renew"
    FORCE = "force"


@dataclass(frozen=True, slots=True)
class CertificateCheck:
    """One check result. `expires` is a Unix timestamp, if known; `problem` is empty if the check passed."""

    name: str
    expires: int | None
    problem: str


def certificate_paths(cluster: ClusterSpec) -> Iterator[PairPaths]:
    """Yield the paths of every certificate and key of the cluster."""
    yield from (CLIENT_CA, ROUTE_CA)
    yield from (pair_paths(node.name, kind) for node in cluster.nodes for kind in KINDS)


def plan_certificates(
    cluster: ClusterSpec, existing: FileContents, mode: RenewalMode, now: float, random: issuing.RandomBytes
) -> dict[str, NewFile]:
    """Generate the certificates and keys that are missing or that `mode` replaces.

    Returns the files to write, by relative path. `now` is in Unix seconds.

    Raises:
        InvalidInputError: An existing file is unusable and `mode` does not allow replacing it.
    """
    new_files: dict[str, NewFile] = {}
    client_ca = _load_or_create_ca(f"{cluster.name} client authority", CLIENT_CA, existing, new_files, now, random)
    reusable = {} if mode is RenewalMode.FORCE else existing
    route_ca = _load_or_create_ca(f"{cluster.name} route authority", ROUTE_CA, reusable, new_files, now, random)
    if issuing.public_key_bytes(client_ca.certificate) == issuing.public_key_bytes(route_ca.certificate):
        raise InvalidInputError(
            f"{ROUTE_CA.certificate} has the same key as {CLIENT_CA.certificate}, so anyone with a "
            "client certificate could join as a node: run unibus cluster certs --force to create a separate route CA"
        )
    authorities = {"route": route_ca, "server": client_ca}
    for node in cluster.nodes:
        for kind in KINDS:
            paths = pair_paths(node.name, kind)
            issuer = authorities[kind]
            key = _reusable_key(paths, reusable, mode)
            if mode is RenewalMode.KEEP and key is not None:
                if problem := _check_leaf(node, kind, paths, {**existing, **_contents(new_files)}, now):
                    raise InvalidInputError(f"{paths.certificate} {problem}: run unibus cluster certs --renew")
                continue
            try:
                key_pair = issuing.issue_leaf(
                    kind, node.name, node_hosts(node), key or issuing.generate_key(random), issuer, now, random
                )
            except InvalidInputError as error:  # the CAs were validated above, so the node's key is at fault
                raise InvalidInputError(f"{paths.key}: {error.message}") from error
            new_files |= _to_files(paths, key_pair)
    return {name: file for name, file in new_files.items() if existing.get(name) != file.content}


def node_hosts(node: NodeSpec) -> list[IpAddress | str]:
    """Return the subject alternative names for a node's certificates."""
    return [host for host in (node.public, node.wireguard, node.name) if host is not None]


def check_certificates(cluster: ClusterSpec, existing: FileContents, now: float) -> list[CertificateCheck]:
    """Check every certificate, and that the two CAs have different keys."""
    problems = {paths.certificate: _check_ca(paths, existing, now) for paths in AUTHORITIES.values()}
    for node in cluster.nodes:
        for kind in KINDS:
            paths = pair_paths(node.name, kind)
            problems[paths.certificate] = _check_leaf(node, kind, paths, existing, now)
    rows = [_build_check(path, problem, existing, now) for path, problem in problems.items()]
    ca_keys = [
        issuing.public_key_bytes(existing[name])
        for paths in AUTHORITIES.values()
        if _is_parsable(name := paths.certificate, existing)
    ]
    ca_problem = ""
    if len(ca_keys) < 2:
        ca_problem = "a CA is missing"
    elif len(set(ca_keys)) < 2:
        ca_problem = "both CAs use the same key"
    return [*rows, CertificateCheck("distinct CA keys", None, ca_problem)]


def find_node_problems(cluster: ClusterSpec, existing: FileContents, now: float) -> list[str]:
    """List the problems with node certificates that would keep a node from starting or being trusted."""
    problems = (
        (paths.certificate, _check_leaf(node, kind, paths, existing, now))
        for node in cluster.nodes
        for kind in KINDS
        for paths in [pair_paths(node.name, kind)]
    )
    return [f"{name} {problem}" for name, problem in problems if problem]


def _load_or_create_ca(
    name: str,
    paths: PairPaths,
    existing: FileContents,
    new_files: dict[str, NewFile],
    now: float,
    random: issuing.RandomBytes,
) -> issuing.PemPair:
    if paths.certificate not in existing and paths.key not in existing:
        key_pair = issuing.create_ca(name, issuing.generate_key(random), now, random)
        new_files |= _to_files(paths, key_pair)
        return key_pair
    if problem := _check_ca(paths, existing, now):
        raise InvalidInputError(
            f"{paths.certificate} {problem}: restore the certificate and key, "
            "or remove both and run unibus cluster certs --renew to create a new CA"
        )
    return issuing.PemPair(existing[paths.certificate], existing[paths.key])


def _check_ca(paths: PairPaths, existing: FileContents, now: float) -> str:
    if problem := _check_readable(paths, existing):
        return problem
    if not issuing.is_ca(existing[paths.certificate]):
        return "is not a CA certificate"
    if not issuing.matches_key(existing[paths.certificate], existing[paths.key]):
        return f"does not match {paths.key}"
    return "has expired" if issuing.expires_at(existing[paths.certificate]) <= now else ""


def _check_readable(paths: PairPaths, existing: FileContents) -> str:
    certificate = existing.get(paths.certificate)
    key = existing.get(paths.key)
    if certificate is None:
        return "is missing"
    if key is None:
        return f"is missing its key {paths.key}"
    try:
        issuing.matches_key(certificate, key)
    except InvalidInputError as error:
        return f"or {paths.key} is damaged: {error.message}"
    return ""


def _reusable_key(paths: PairPaths, reusable: FileContents, mode: RenewalMode) -> bytes | None:
    """Return the existing key to reuse, if any."""
    if paths.certificate in reusable and paths.key not in reusable:
        raise InvalidInputError(
            f"{paths.certificate} is missing its key {paths.key}: restore it, or run unibus cluster certs --force"
        )
    if paths.key in reusable and paths.certificate not in reusable and mode is RenewalMode.KEEP:
        raise InvalidInputError(
            f"{paths.key} is missing its certificate {paths.certificate}: run unibus cluster certs --renew"
        )
    return reusable.get(paths.key)


def _check_leaf(
    node: NodeSpec, kind: issuing.CertificateKind, paths: PairPaths, existing: FileContents, now: float
) -> str:
    if problem := _check_readable(paths, existing):
        return problem
    certificate = existing[paths.certificate]
    issuer = existing.get(AUTHORITIES[kind].certificate)
    if not issuing.matches_key(certificate, existing[paths.key]):
        return f"does not match {paths.key}"
    if issuer is None or not issuing.is_signed_by(certificate, issuer):
        return f"is not signed by {AUTHORITIES[kind].certificate}"
    if missing := sorted({str(host) for host in node_hosts(node)} - issuing.subject_alt_names(certificate)):
        return f"is not valid for {', '.join(missing)}"
    return "has expired" if issuing.expires_at(certificate) <= now else ""


def _build_check(name: str, problem: str, existing: FileContents, now: float) -> CertificateCheck:
    expires = issuing.expires_at(existing[name]) if _is_parsable(name, existing) else None
    if not problem and expires is not None and expires - now < EXPIRY_WARNING_SECONDS:
        is_authority = any(name == paths.certificate for paths in AUTHORITIES.values())
        problem = f"expires soon: {_REPLACE_CA if is_authority else 'run unibus cluster up --yes'}"
    return CertificateCheck(name, expires, problem)


def _is_parsable(certificate: str, existing: FileContents) -> bool:
    return certificate in existing and issuing.is_certificate(existing[certificate])


def _to_files(paths: PairPaths, key_pair: issuing.PemPair) -> dict[str, NewFile]:
    return {
        paths.certificate: NewFile(key_pair.certificate, secret=False),
        paths.key: NewFile(key_pair.key, secret=True),
    }


def _contents(new_files: Mapping[str, NewFile]) -> FileContents:
    return {name: file.content for name, file in new_files.items()}
