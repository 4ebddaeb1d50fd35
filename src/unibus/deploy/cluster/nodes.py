"""Parses `nodes.env`, the cluster description from which all other files are generated.

Names, users and paths end up in remote commands, so anything that a shell, ssh or rsync could misinterpret is rejected.
Invalid values are never corrected silently.
"""

import re
import shlex
from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv6Address, ip_address
from pathlib import PurePosixPath

from unibus._util.addresses import format_host
from unibus._util.decoding import is_binary
from unibus.crypto.nkeys import decode_public
from unibus.deploy.cluster.host_facts import DATA_DIR
from unibus.errors import InvalidInputError
from unibus.model.names import NODE

IpAddress = IPv4Address | IPv6Address

MAX_NODES = 9
NO_WIREGUARD = "-"
_RESERVED_NAME = "unibus"  # the daemon's default node name, which the daemon rejects in a cluster
_SSH_PORT = 22
_USER = re.compile(r"[a-z_][a-z0-9_-]{0,31}")
_HOST = re.compile(r"(?=.{1,253}\Z)(?:[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?\.)+[a-z](?:[a-z0-9-]{0,61}[a-z0-9])?")
_PATH = re.compile(r"(?:/[A-Za-z0-9_][A-Za-z0-9._-]*){2,}")
_SYSTEM_DIRS = frozenset(
    {"bin", "boot", "dev", "etc", "home", "lib", "lib64", "proc", "root", "run", "sbin", "sys", "tmp", "usr"}
)
"""Top-level directories not to install into. The service's sandbox also hides `home` and `tmp`."""
_FORBIDDEN_PARENTS = (DATA_DIR, "/var/tmp")  # noqa: S108 - a deny list
"""Directories not to install into.

In the data directory, the service could replace programs that root runs. The service's sandbox hides `/var/tmp`.
"""
_PLACEHOLDER = re.compile(r"<[^<>\s]*>")
_COMMENT = re.compile(r"(^|\s)#.*")  # shlex, unlike a shell, would also cut /opt/a#b short
_DEFAULT_PORTS = {"HTTP_PORT": 8470, "NATS_PORT": 4250, "ROUTE_PORT": 6250}
DAEMON_SETTINGS = frozenset(
    {
        *("BLOB_MAX_SIZE", "BLOB_QUOTA_PER_USER", "BLOB_QUOTA_TOTAL", "NATS_MAX_STORE", "NATS_BLOB_PERCENT"),
        *("HTTP_RATE_PER_USER", "HTTP_RATE_PER_ADDRESS", "HTTP_MAX_CONNECTIONS", "NATS_MAX_CONNECTIONS"),
        *("WRITE_RATE_PER_USER", "RECORD_QUOTA_COUNT", "RECORD_QUOTA_SIZE", "DIRECTORY_QUOTA_SIZE"),
        *("ABANDONED_DAYS", "SCRUB_INTERVAL", "TRUSTED_PROXY", "REQUIRE_RECOVERY_CODE"),
        *("RECORD_QUOTA_TOTAL", "ROOMS_PER_USER"),
    }
)
"""Settings that every daemon gets as `UNIBUS_*` variables."""
_DAEMON_VALUE = re.compile(r"[A-Za-z0-9.:/][A-Za-z0-9.:/ ]*")
_SETTINGS = frozenset({"CLUSTER_NAME", "KV_REPLICAS", "NATS_OPERATOR", *_DEFAULT_PORTS, *DAEMON_SETTINGS})
_COLUMNS = ("name", "public address", "wireguard address", "user", "path")


@dataclass(frozen=True, slots=True)
class NodeSpec:
    """A NODE row. `public` is an IP address or host name, `user` the ssh login, `path` the installation path."""

    name: str
    public: IpAddress | str
    wireguard: IpAddress | None
    user: str
    path: PurePosixPath


@dataclass(frozen=True, slots=True)
class ClusterSpec:
    """A validated `nodes.env`, with any non-fatal warnings."""

    name: str
    http_port: int
    nats_port: int
    route_port: int
    replicas: int
    nodes: tuple[NodeSpec, ...]
    warnings: tuple[str, ...]
    operators: tuple[str, ...] = ()
    daemon_settings: tuple[tuple[str, str], ...] = ()

    @property
    def uses_wireguard(self) -> bool:
        """Whether routes use WireGuard. Every node dials every other node, so all nodes need a WireGuard address."""
        return all(node.wireguard is not None for node in self.nodes)

    def route_host(self, node: NodeSpec) -> IpAddress | str:
        """Return the address at which the other nodes reach `node`."""
        return node.wireguard if node.wireguard is not None and self.uses_wireguard else node.public

    @property
    def majority(self) -> int:
        """The number of nodes needed for quorum."""
        return len(self.nodes) // 2 + 1

    def node(self, name: str) -> NodeSpec:
        """Return the node called `name`, which must exist."""
        return next(node for node in self.nodes if node.name == name)

    def url(self, node: NodeSpec) -> str:
        """Return the URL at which clients reach `node`."""
        return f"https://{format_host(node.public)}:{self.http_port}"

    def others(self, name: str) -> tuple[NodeSpec, ...]:
        """Return all nodes except `name`."""
        return tuple(node for node in self.nodes if node.name != name)


def parse(text: str) -> ClusterSpec:
    """Parse the contents of a `nodes.env` file.

    Raises:
        InvalidInputError: The file is invalid. The message lists all remaining placeholders, or else all errors.
    """
    if is_binary(text):
        raise InvalidInputError("not a text file")
    lines = [(number, _COMMENT.sub("", line).strip()) for number, line in enumerate(text.splitlines(), 1)]
    lines = [(number, line) for number, line in lines if line]
    if placeholders := dict.fromkeys(match for _, line in lines for match in _PLACEHOLDER.findall(line)):
        raise InvalidInputError(f"replace these placeholders with real values: {', '.join(placeholders)}")
    settings, rows, errors = _split_lines(lines)
    ports = {key: _parse_port(settings.get(key, str(default)), key, errors) for key, default in _DEFAULT_PORTS.items()}
    nodes = [node for number, row in rows if (node := _parse_row(number, row, errors)) is not None]
    name = settings.get("CLUSTER_NAME", "")
    if not NODE.fullmatch(name):
        errors.append(f"CLUSTER_NAME must be 1 to 63 characters (a-z, 0-9, -) starting with a letter, not {name!r}")
    if len(rows) < 2:
        errors.append("a cluster needs at least two NODE rows (install a single node with deploy/install.sh)")
    elif len(rows) > MAX_NODES:
        errors.append(f"a cluster can have at most {MAX_NODES} nodes, not {len(rows)}")
    if len(set(ports.values())) < len(ports):
        errors.append("HTTP_PORT, NATS_PORT and ROUTE_PORT must differ")
    operators = _parse_operators(settings.get("NATS_OPERATOR", ""), errors)
    errors += _find_duplicates(nodes)
    replicas_text = settings.get("KV_REPLICAS", "1" if len(rows) < 3 else "3")
    if replicas_text not in {"1", "3", "5"} or int(replicas_text) > max(len(rows), 1):
        errors.append(f"KV_REPLICAS must be 1, 3 or 5 and at most the number of nodes, not {replicas_text!r}")
    if errors:
        raise InvalidInputError("; ".join(errors))
    return ClusterSpec(
        name,
        ports["HTTP_PORT"],
        ports["NATS_PORT"],
        ports["ROUTE_PORT"],
        int(replicas_text),
        tuple(nodes),
        tuple(_find_warnings(nodes, int(replicas_text))),
        operators,
        tuple(sorted(item for item in settings.items() if item[0] in DAEMON_SETTINGS)),
    )


def _split_lines(lines: list[tuple[int, str]]) -> tuple[Mapping[str, str], list[tuple[int, str]], list[str]]:
    settings: dict[str, str] = {}
    rows: list[tuple[int, str]] = []
    errors: list[str] = []
    for number, line in lines:
        key, equals, quoted = line.partition("=")
        try:
            value = " ".join(shlex.split(quoted))
        except ValueError:
            errors.append(f"line {number}: {key} has an unclosed quote, or ends with a backslash")
            continue
        if equals and key == "NODE":
            rows.append((number, value))
        elif not equals or key not in _SETTINGS:
            errors.append(f"line {number}: {key!r} is not a known setting (NODE, {', '.join(sorted(_SETTINGS))})")
        elif key in settings:
            errors.append(f"line {number}: {key} is set twice")
        elif key in DAEMON_SETTINGS and not _DAEMON_VALUE.fullmatch(value):
            errors.append(f"line {number}: {value!r} is not a valid value for {key}")
        else:
            settings[key] = value
    return settings, rows, errors


def _parse_port(text: str, key: str, errors: list[str]) -> int:
    if text.isascii() and text.isdigit() and len(text) < 6 and 0 < int(text) < 65536:
        if int(text) == _SSH_PORT:
            errors.append(f"{key} cannot be {_SSH_PORT}, which ssh uses")
        return int(text)
    errors.append(f"{key} must be a port from 1 to 65535, not {text!r}")
    return 0


def _parse_operators(text: str, errors: list[str]) -> tuple[str, ...]:
    keys = tuple(text.split())
    for key in keys:
        try:
            decode_public(key)
        except InvalidInputError:  # the value may be a seed, so it is not shown
            errors.append("NATS_OPERATOR must be public user nkeys (U…) separated by spaces, never a seed")
    return keys


def _parse_row(number: int, row: str, errors: list[str]) -> NodeSpec | None:
    cells = row.split()
    if len(cells) != len(_COLUMNS):
        errors.append(f"line {number}: a NODE row needs {', '.join(_COLUMNS)}, not {len(cells)} values")
        return None
    name, public, wireguard, user, path = cells
    row_errors = [
        f"line {number}: {value!r} is not a valid {label}"
        for label, value, valid in (
            ("name (1 to 63 characters of a-z, 0-9 and -, starting with a letter)", name, NODE.fullmatch(name)),
            ("name (it is reserved for a single node)", name, name != _RESERVED_NAME),
            ("IP address or host name", public, _parse_address(public) or _HOST.fullmatch(public)),
            ("IP address (use - without WireGuard)", wireguard, wireguard == NO_WIREGUARD or _parse_address(wireguard)),
            ("user", user, _USER.fullmatch(user)),
            ("path (use a dedicated directory such as /opt/unibus)", path, _is_dedicated_path(path)),
        )
        if not valid
    ]
    errors += row_errors
    if row_errors:
        return None
    return NodeSpec(name, _parse_address(public) or public, _parse_address(wireguard), user, PurePosixPath(path))


def _parse_address(text: str) -> IpAddress | None:
    """Parse a unicast address that other hosts can connect to, or return None."""
    try:
        address = ip_address(text)
    except ValueError:
        return None
    scoped = isinstance(address, IPv6Address) and (address.scope_id is not None or address.is_link_local)
    return None if address.is_unspecified or address.is_multicast or address.is_reserved or scoped else address


def _is_dedicated_path(path: str) -> bool:
    if not _PATH.fullmatch(path) or path.split("/")[1] in _SYSTEM_DIRS:
        return False
    return not any(PurePosixPath(path).is_relative_to(other) for other in _FORBIDDEN_PARENTS)


def _find_duplicates(nodes: list[NodeSpec]) -> Iterator[str]:
    names = Counter(node.name for node in nodes)
    addresses = Counter(str(address) for node in nodes for address in (node.public, node.wireguard) if address)
    yield from (f"the name {name} appears {count} times" for name, count in names.items() if count > 1)
    yield from (f"the address {ip} appears {count} times" for ip, count in addresses.items() if count > 1)


def _find_warnings(nodes: list[NodeSpec], replicas: int) -> Iterator[str]:
    count = len(nodes)
    if count % 2 == 0:
        yield f"{count} nodes tolerate no more failures than {count - 1}: use an odd number"
    if replicas < 3:
        yield f"with KV_REPLICAS={replicas} the loss of one node can lose data or stop the bus"
    for node in nodes:
        if node.wireguard is None:
            yield f"{node.name} has no WireGuard, so all routes use public addresses: limit ROUTE_PORT to the nodes"
            return
        if node.wireguard.is_loopback:
            yield f"{node.name}: {node.wireguard} is a loopback address: suitable only for a single-host trial"
        elif node.wireguard.is_global:
            yield f"{node.name}: {node.wireguard} is a public address: routes should use the WireGuard network"
