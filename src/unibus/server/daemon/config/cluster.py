"""Validates the cluster flags and rejects insecure combinations.

The cluster secret must never appear in an error, a warning or a repr.
"""

import math
import re
import string
from collections.abc import Sequence
from dataclasses import dataclass, field
from ipaddress import ip_address
from pathlib import Path
from urllib.parse import SplitResult, unquote

from unibus._errors import StartupError
from unibus._machine.working_directory import make_absolute
from unibus._util.addresses import is_loopback, is_wildcard, try_split_nats_url
from unibus.model.names import NODE
from unibus.server.broker.settings.cluster import REPLICA_COUNTS
from unibus.server.daemon.config.flags import (
    DEFAULT_NODE_NAME,
    DEFAULT_ROUTE_PORT,
    ROUTES_EXAMPLE,
    RouteFlags,
    changed_flags,
)
from unibus.server.daemon.tls.files import RouteTlsFiles, read_file

_MIN_SECRET_BITS = 128
_MIN_SECRET_LENGTH = 22
_MIN_DISTINCT_CHARACTERS = 10
_SECRET_PATTERN = re.compile(r"[A-Za-z0-9][!-~]*")  # nats-server treats a leading dollar sign as a hash
_GENERATE_HINT = "generate one with: openssl rand -hex 32"


@dataclass(frozen=True, slots=True)
class ClusterOptions:
    """Validated cluster settings. `peers` are the other nodes' route addresses; `warnings` should be logged."""

    name: str
    bind: tuple[str, int]
    peers: tuple[tuple[str, int], ...]
    secret: str = field(repr=False)
    tls: RouteTlsFiles | None
    warnings: tuple[str, ...] = ()


def resolve_cluster(
    flags: RouteFlags, *, node: str, bus_auth: str, store: str, external: bool
) -> ClusterOptions | None:
    """Validate the cluster flags and read the secret. Return None for a standalone node.

    Raises:
        StartupError: The flags are invalid, incomplete or insecure.
    """
    if flags.cluster_name is None:
        for flag in changed_flags(flags, RouteFlags):
            raise StartupError(f"{flag} requires --cluster-name, with the same value on all nodes")
        return None
    if not NODE.fullmatch(flags.cluster_name):
        raise StartupError(
            f"--cluster-name must be 1 to 63 characters (a-z, 0-9, -) starting with a letter: {flags.cluster_name!r}"
        )
    _check_prerequisites(node=node, bus_auth=bus_auth, store=store, external=external)
    if flags.routes is None:
        raise StartupError(f"a cluster node requires --routes to its peers, such as {ROUTES_EXAMPLE}")
    host, port = parse_address(flags.cluster_bind or f"0.0.0.0:{DEFAULT_ROUTE_PORT}", "--cluster-bind")
    urls = [_parse_route(text.strip()) for text in flags.routes.split(",") if text.strip()]
    peers = tuple(dict.fromkeys((str(url.hostname), url.port or DEFAULT_ROUTE_PORT) for url in urls))
    others = tuple(peer for peer in peers if not is_own_address(peer, (host, port)))
    if not others:
        raise StartupError("--routes points only to this node: add the other nodes")
    tls = _route_tls(flags, [host, *(peer for peer, _ in others)])
    if tls is None and any(url.scheme == "tls" for url in urls):
        raise StartupError("tls:// in --routes has no effect without the --route-tls-* flags: set them, or use nats://")
    secret, warnings = _resolve_secret(flags, urls)
    return ClusterOptions(flags.cluster_name, (host, port), others, secret, tls, warnings)


def resolve_replicas(requested: int | None, *, store: str, clustered: bool) -> int:
    """Return the replica count for records and messages.

    Raises:
        StartupError: `--kv-replicas` is invalid for this store or topology.
    """
    if requested is None:
        return 3 if clustered else 1
    if store != "kv":
        raise StartupError("--kv-replicas requires --store kv")
    if requested not in REPLICA_COUNTS:
        raise StartupError(f"--kv-replicas must be 1, 3 or 5, not {requested}: an even count adds no fault tolerance")
    if requested > 1 and not clustered:
        raise StartupError(f"--kv-replicas {requested} needs {requested} nodes: join a cluster with --cluster-name")
    return requested


def is_strong_secret(secret: str) -> bool:
    """Return whether `secret` has 128 bits of entropy, assuming that its characters are random."""
    alphabets = (string.digits, "0123456789abcdef", "0123456789ABCDEF", string.ascii_lowercase + string.digits)
    alphabet_size = next((len(characters) for characters in alphabets if set(secret) <= set(characters)), 64)
    long_enough = len(secret) >= _MIN_SECRET_LENGTH and len(secret) * math.log2(alphabet_size) >= _MIN_SECRET_BITS
    return long_enough and len(set(secret)) >= min(_MIN_DISTINCT_CHARACTERS, alphabet_size - 1)


def parse_address(text: str, flag: str) -> tuple[str, int]:
    """Parse `HOST:PORT`, with an IPv6 host in brackets.

    Raises:
        StartupError: The address is invalid, or has port 0: peers need a stable port.
    """
    # Parse the address like the URLs of --routes, so that their hosts can be compared.
    url = try_split_nats_url(f"nats://{text}", {"nats"})
    if url and url.hostname and url.port and url.username is None and not url.path:
        return url.hostname, url.port
    raise StartupError(f"{flag} must be HOST:PORT, such as 10.0.0.1:{DEFAULT_ROUTE_PORT}")


def is_own_address(address: tuple[str, int], bind: tuple[str, int]) -> bool:
    """Return whether `address` reaches a listener on `bind`, without resolving names.

    Loopback addresses are distinct from each other, unless `bind` is a wildcard.
    """
    host, port = address
    own_host, own_port = bind
    return port == own_port and (
        _normalize_host(host) == _normalize_host(own_host) or (is_wildcard(own_host) and is_loopback(host))
    )


def _normalize_host(host: str) -> str:
    try:
        return str(ip_address(host))
    except ValueError:
        return "127.0.0.1" if host == "localhost" else host


def _check_prerequisites(*, node: str, bus_auth: str, store: str, external: bool) -> None:
    if external:
        raise StartupError("a cluster requires the embedded nats-server: remove --nats-url or --cluster-name")
    if bus_auth != "enforce":
        raise StartupError(f"--bus-auth {bus_auth} on one node would expose the whole cluster: use --bus-auth enforce")
    if store != "kv":
        raise StartupError(f"--store {store} supports only a single node: use --store kv in a cluster")
    if node == DEFAULT_NODE_NAME:
        raise StartupError("a cluster node requires a unique --node-name")


def _parse_route(text: str) -> SplitResult:
    url = try_split_nats_url(text, {"nats", "nats-route", "tls"})
    if url is None or url.port == 0:
        raise StartupError(f"--routes must be URLs with only a host and a port, such as {ROUTES_EXAMPLE}")
    return url


def _route_tls(flags: RouteFlags, hosts: Sequence[str]) -> RouteTlsFiles | None:
    match flags.route_tls_cert, flags.route_tls_key, flags.route_tls_ca:
        case Path() as certificate, Path() as key, Path() as authorities:
            return RouteTlsFiles(make_absolute(certificate), make_absolute(key), make_absolute(authorities))
        case None, None, None:
            pass
        case _:
            raise StartupError("--route-tls-cert, --route-tls-key and --route-tls-ca must be set together")
    if remote_host := next((host for host in hosts if not is_loopback(host)), None):
        raise StartupError(
            f"routes over {remote_host} require mutual TLS: "
            "set --route-tls-cert, --route-tls-key and --route-tls-ca, or use only loopback addresses"
        )
    return None


def _resolve_secret(flags: RouteFlags, urls: Sequence[SplitResult]) -> tuple[str, tuple[str, ...]]:
    """Return the secret, on which all sources must agree, and warnings about unsafe sources."""
    candidates: list[str] = []
    warnings = []
    if flags.cluster_pass_file is not None:
        candidates.append(_read_secret_file(flags.cluster_pass_file))
    if flags.cluster_pass is not None:
        candidates.append(flags.cluster_pass.text)
        if flags.cluster_pass.on_command_line:
            warnings.append("--cluster-pass exposes the cluster secret to all users of this machine")
    if url_secrets := [unquote(url.password or url.username or "") for url in urls if url.username is not None]:
        candidates += url_secrets
        warnings.append("--routes contains the cluster secret, which exposes it in process lists and copied commands")
    if not candidates:
        raise StartupError(f"a cluster requires a secret in --cluster-pass-file; {_GENERATE_HINT}")
    if len(set(candidates)) > 1:
        raise StartupError("conflicting cluster secrets were given: use only --cluster-pass-file")
    if not _SECRET_PATTERN.fullmatch(candidates[0]) or not is_strong_secret(candidates[0]):
        raise StartupError(f"the cluster secret is too weak or has unsupported characters; {_GENERATE_HINT}")
    return candidates[0], tuple(f"{warning}: use --cluster-pass-file, and change the secret" for warning in warnings)


def _read_secret_file(path: Path) -> str:
    secret = read_file(path, "--cluster-pass-file", private=True).decode().strip()
    if not (secret.isascii() and secret.isprintable()):  # a new secret would cut this node off from its peers
        raise StartupError(f"--cluster-pass-file {path} is not one line of ASCII text: save only the secret in it")
    return secret
