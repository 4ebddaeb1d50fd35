"""The options of a node in a cluster, checked. Anything that would weaken the cluster is refused with a reason.

Must never put a secret into an error, a warning or a repr.
"""

import math
import re
import string
from collections.abc import Sequence
from dataclasses import dataclass, field
from ipaddress import ip_address
from pathlib import Path
from urllib.parse import SplitResult, unquote, urlsplit

from unibus.errors import StartupError
from unibus.model.addresses import is_loopback
from unibus.model.names import NODE
from unibus.server.broker.cluster_settings import REPLICAS
from unibus.server.daemon.config.flags import (
    DEFAULT_NODE_NAME,
    DEFAULT_ROUTE_PORT,
    ROUTES_EXAMPLE,
    RouteFlags,
    changed_flags,
)
from unibus.server.daemon.tls.files import RouteTlsFiles, read_file

_LEAST_BITS = 128
_LEAST_LENGTH = 22
_LEAST_DISTINCT = 10
_SECRET = re.compile(r"[A-Za-z0-9][!-~]*")  # nats-server takes what begins with a dollar sign for a hash
_MAKE_ONE = "make one with: openssl rand -hex 32"


@dataclass(frozen=True, slots=True)
class ClusterOptions:
    """The checked options. `peers` are the hosts and ports of the other nodes' routes; `warnings` are for the log."""

    name: str
    bind: tuple[str, int]
    peers: tuple[tuple[str, int], ...]
    secret: str = field(repr=False)
    tls: RouteTlsFiles | None
    warnings: tuple[str, ...] = ()


def read(flags: RouteFlags, *, node: str, bus_auth: str, store: str, external: bool) -> ClusterOptions | None:
    """The node's part in a cluster, None if it has none. Reads the secret's file. Raises StartupError."""
    if flags.cluster_name is None:
        for flag in changed_flags(flags, RouteFlags):
            if flag != "--cluster-pass":  # in the environment it may be meant for another of this user's programs
                raise StartupError(f"{flag} is for a cluster: name it with --cluster-name, the same on all nodes")
        return None
    if not NODE.fullmatch(flags.cluster_name):
        raise StartupError(
            f"--cluster-name takes 1 to 63 of a-z 0-9 - and begins with a letter, not {flags.cluster_name!r}"
        )
    _refuse_weak(node=node, bus_auth=bus_auth, store=store, external=external)
    if flags.routes is None:
        raise StartupError(f"a node of a cluster needs --routes to the others, such as {ROUTES_EXAMPLE}")
    host, port = parse_place(flags.cluster_bind or f"0.0.0.0:{DEFAULT_ROUTE_PORT}", "--cluster-bind")
    urls = [_url(text.strip()) for text in flags.routes.split(",") if text.strip()]
    peers = tuple(dict.fromkeys((str(url.hostname), url.port or DEFAULT_ROUTE_PORT) for url in urls))
    others = tuple(peer for peer in peers if not is_own(peer, (host, port)))
    if not others:
        raise StartupError("--routes leads only to this node itself: name the others'")
    tls = _route_tls(flags, [host, *(peer for peer, _ in others)])
    secret, warnings = _secret(flags, urls)
    return ClusterOptions(flags.cluster_name, (host, port), others, secret, tls, warnings)


def replicas(asked: int | None, *, store: str, clustered: bool) -> int:
    """On how many nodes records and messages are kept. Raises StartupError."""
    if asked is None:
        return 3 if clustered else 1
    if store != "kv":
        raise StartupError("--kv-replicas is for --store kv")
    if asked not in REPLICAS:
        raise StartupError(
            f"--kv-replicas takes 1, 3 or 5, not {asked}: an even number outlives no more than the odd one below it"
        )
    if asked > 1 and not clustered:
        raise StartupError(f"--kv-replicas {asked} needs {asked} nodes: name the cluster with --cluster-name")
    return asked


def public_url(text: str | None, *, clustered: bool) -> str | None:
    """Where clients reach this node. Raises StartupError."""
    if text is None:
        return None
    if not clustered:
        raise StartupError("--public-url is for a node of a cluster: clients of one node know where it is")
    try:
        url = urlsplit(text)
        port = url.port
    except ValueError:
        raise StartupError(f"--public-url takes https://HOST:PORT, not {text!r}") from None
    named = url.scheme in {"http", "https"} and url.hostname and url.username is None and port != 0
    if not named or url.path.strip("/") or url.query or url.fragment:
        raise StartupError(f"--public-url takes https://HOST:PORT, not {text!r}")
    return text.rstrip("/")


def is_strong(secret: str) -> bool:
    """Whether guessing `secret` is hopeless: 128 bits if each character is taken for a random one of its kind."""
    kinds = (string.digits, "0123456789abcdef", "0123456789ABCDEF", string.ascii_lowercase + string.digits)
    alphabet = next((len(kind) for kind in kinds if set(secret) <= set(kind)), 64)
    long_enough = len(secret) >= _LEAST_LENGTH and len(secret) * math.log2(alphabet) >= _LEAST_BITS
    return long_enough and len(set(secret)) >= min(_LEAST_DISTINCT, alphabet - 1)


def parse_place(text: str, flag: str) -> tuple[str, int]:
    """Host and port of `HOST:PORT`; an IPv6 host stands in brackets. Raises StartupError.

    A port is needed: one that changes with each start is no place for others to find.
    """
    try:
        url = urlsplit(f"//{text}")
        if url.hostname and url.port and url.username is None and not url.path:
            return url.hostname, url.port
    except ValueError:
        pass
    raise StartupError(f"{flag} takes HOST:PORT, such as 10.0.0.1:{DEFAULT_ROUTE_PORT}")


def is_own(place: tuple[str, int], bind: tuple[str, int]) -> bool:
    """Whether who binds `bind` is found at `place`, as far as the addresses tell.

    Each loopback address is a place of its own, unless all addresses are bound.
    """
    (host, port), (own, own_port) = place, bind
    any_address = own in {"0.0.0.0", "::"}  # noqa: S104 - compared, not bound
    return port == own_port and (_literal(host) == _literal(own) or (any_address and is_loopback(host)))


def _literal(host: str) -> str:
    """One spelling for each address."""
    try:
        return str(ip_address(host))
    except ValueError:
        return "127.0.0.1" if host == "localhost" else host


def _refuse_weak(*, node: str, bus_auth: str, store: str, external: bool) -> None:
    if external:
        raise StartupError("a cluster is of nodes with their own nats-server: leave --nats-url or --cluster-name out")
    if bus_auth != "enforce":
        raise StartupError(
            f"a node with --bus-auth {bus_auth} would open the whole cluster: join it with --bus-auth enforce"
        )
    if store != "kv":
        raise StartupError(f"--store {store} is of one node: use --store kv in a cluster, which all nodes share")
    if node == DEFAULT_NODE_NAME:
        raise StartupError("a node of a cluster needs a name of its own: give it one with --node-name")


def _url(text: str) -> SplitResult:
    try:
        url = urlsplit(text)
        known = url.scheme in {"nats", "nats-route", "tls"} and url.hostname and url.port != 0
        if known and not (url.path.strip("/") or url.query or url.fragment):
            return url
    except ValueError:
        pass
    raise StartupError(f"--routes takes {ROUTES_EXAMPLE}, and no more than host and port in each")


def _route_tls(flags: RouteFlags, hosts: Sequence[str]) -> RouteTlsFiles | None:
    match flags.route_tls_cert, flags.route_tls_key, flags.route_tls_ca:
        case Path() as certificate, Path() as key, Path() as authorities:
            return RouteTlsFiles(certificate, key, authorities)
        case None, None, None:
            pass
        case _:
            raise StartupError("--route-tls-cert, --route-tls-key and --route-tls-ca go together: name all three")
    if abroad := next((host for host in hosts if not is_loopback(host)), None):
        raise StartupError(
            f"routes over {abroad} need certificates at both ends: "
            "name --route-tls-cert, --route-tls-key and --route-tls-ca, or stay on 127.0.0.1"
        )
    return None


def _secret(flags: RouteFlags, urls: Sequence[SplitResult]) -> tuple[str, tuple[str, ...]]:
    """The one secret that all that was given agrees on, and what to warn of."""
    found: list[str] = []
    warnings = []
    if flags.cluster_pass_file is not None:
        try:
            found.append(
                read_file(flags.cluster_pass_file, "--cluster-pass-file", private=True).decode("ascii").strip()
            )
        except UnicodeDecodeError:
            raise StartupError(f"--cluster-pass-file {flags.cluster_pass_file} is not text: {_MAKE_ONE}") from None
    if flags.cluster_pass is not None:
        found.append(flags.cluster_pass.text)
        if flags.cluster_pass.on_command_line:
            warnings.append("the cluster's secret is in --cluster-pass, where all users of this machine can read it")
    if inside := [unquote(url.password or url.username or "") for url in urls if url.username is not None]:
        found += inside
        warnings.append("the cluster's secret is in --routes, where it ends up in process lists and copied lines")
    if not found:
        raise StartupError(f"a cluster needs a secret: name its file with --cluster-pass-file; {_MAKE_ONE}")
    if len(set(found)) > 1:
        raise StartupError("the cluster's secret was given twice, and differs: name it with --cluster-pass-file alone")
    if not _SECRET.fullmatch(found[0]) or not is_strong(found[0]):
        raise StartupError(f"the cluster's secret can be guessed, and would let anybody in as a node: {_MAKE_ONE}")
    return found[0], tuple(f"{warning}: use --cluster-pass-file, and change the secret" for warning in warnings)
