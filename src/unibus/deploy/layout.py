"""Paths of a cluster's files on the operator's machine and on the nodes, and which of them are secret."""

from dataclasses import dataclass
from typing import Literal

NODES = "cluster/nodes.env"
SECRETS = "cluster/secrets"
PASS = "cluster/secrets/cluster.pass"  # noqa: S105 - a file's name
BUNDLE = "cluster/build/bundle"
INSTALLER = "cluster/install-node"
UNIT = "cluster/membershipd-cluster.service"

Kind = Literal["route", "server"]
KINDS: tuple[Kind, ...] = ("route", "server")


@dataclass(frozen=True, slots=True)
class PairPlace:
    """The paths of a certificate and its key."""

    certificate: str
    key: str


ROUTE_AUTHORITY = PairPlace("cluster/secrets/route-ca.crt", "cluster/secrets/route-ca.key")
CLIENT_AUTHORITY = PairPlace("tls/ca.crt", "tls/ca.key")
AUTHORITIES: dict[Kind, PairPlace] = {"route": ROUTE_AUTHORITY, "server": CLIENT_AUTHORITY}


def pair(node: str, kind: Kind) -> PairPlace:
    """Return the paths of a node's certificate and key."""
    return PairPlace(f"cluster/out/{node}/{kind}.crt", f"cluster/out/{node}/{kind}.key")


def settings(node: str) -> str:
    """Return the path of a node's `cluster.env`."""
    return f"cluster/out/{node}/cluster.env"


@dataclass(frozen=True, slots=True)
class Piece:
    """A file to deploy. `remote` is relative to the installation path. Only the service may read a secret file."""

    local: str
    remote: str
    secret: bool


def pieces(node: str) -> tuple[Piece, ...]:
    """Return the generated files that a node needs."""
    return (
        Piece(settings(node), "cluster.env", secret=False),
        Piece(PASS, "cluster.pass", secret=True),
        Piece(ROUTE_AUTHORITY.certificate, "tls/route-ca.crt", secret=False),
        *(Piece(pair(node, kind).certificate, f"tls/{kind}.crt", secret=False) for kind in KINDS),
        *(Piece(pair(node, kind).key, f"tls/{kind}.key", secret=True) for kind in KINDS),
    )
