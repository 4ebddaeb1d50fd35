"""The settings of the bus, as plain values. Flags and environment variables are read by the daemon."""

import re
from dataclasses import dataclass
from enum import StrEnum
from pathlib import Path

from unibus.model.addresses import host_port
from unibus.server.broker.cluster_settings import Cluster
from unibus.server.broker.keys import BusKeys
from unibus.server.broker.tls import BusTls

SCRUB_INTERVAL = 6 * 3600
"""Default seconds between two scrubs of a node's replicas."""


class BusAuth(StrEnum):
    """Who may connect. `enforce`: members only. `warn`: everybody, but violations are logged. `off`: everybody."""

    OFF = "off"
    WARN = "warn"
    ENFORCE = "enforce"


@dataclass(frozen=True, slots=True)
class External:
    """A nats-server that somebody else runs, with the configuration that `external.config` made for `keys`.

    `secure` means TLS, with a certificate of the authorities in the file `ca`, or else of the system's. `lease` is how
    many seconds a connection to it may last before it has to be authorized again.
    """

    host: str
    port: int
    keys: BusKeys
    secure: bool = False
    ca: Path | None = None
    lease: int = 600

    @property
    def address(self) -> str:
        """Its URL."""
        return f"{'tls' if self.secure else 'nats'}://{host_port(self.host, self.port)}"


@dataclass(frozen=True, slots=True)
class BrokerOptions:
    """Port 0 means any free one; `binary` None means the nats-server that was installed with unibus.

    `data_dir` must exist: messages are stored in `nats/` and the generated configuration in `run/` below it.
    `max_payload` is the largest message in bytes. Without `tls` there is no TLS, without `ws_host` no WebSocket
    listener, without `cluster` this is a single node; in a cluster, `node` must be unique. Members may have
    `connections` at the same time. At most `max_store` bytes of messages are stored, None for all of the disk but a
    tenth. `records` says that the cluster's records are stored there too and need room: then `reserve` enforces
    `max_store`, instead of nats-server. `operators` are the public nkeys of those who may use NATS tools.

    With `external`, the daemon runs no nats-server, and the options for one are ignored.
    """

    data_dir: Path
    host: str = "127.0.0.1"
    port: int = 4250
    mode: BusAuth = BusAuth.ENFORCE
    binary: Path | None = None
    node: str = "unibus"
    max_payload: int = 1 << 20
    tls: BusTls | None = None
    ws_host: str | None = None
    ws_port: int = 0
    cluster: Cluster | None = None
    external: External | None = None
    connections: int = 10_000
    max_store: int | None = None
    operators: tuple[str, ...] = ()
    records: bool = False
    scrub_interval: float = SCRUB_INTERVAL

    @property
    def private(self) -> bool:
        """Whether daemons alone can publish to a user's subjects, and that user alone can hear them."""
        return self.mode is BusAuth.ENFORCE and self.external is None

    @property
    def cluster_node(self) -> str | None:
        """This node's name in its cluster; None for a single node."""
        return self.node if self.cluster is not None else None

    @property
    def descriptors(self) -> tuple[int, ...]:
        """The file descriptors that our server inherits: in-memory files with its certificates."""
        routes = self.cluster.tls if self.cluster is not None else None
        return tuple(fd for tls in (self.tls, routes) if tls is not None for fd in tls.descriptors)

    @property
    def run_dir(self) -> Path:
        return self.data_dir / "run"

    @property
    def store_dir(self) -> Path:
        return self.data_dir / "nats"

    def redact_paths(self, text: str | None) -> str | None:
        """Hide the data directory's path in `text`, which is shown to remote callers."""
        # Only as a path prefix: the directory may be called "bus" or ".".
        prefix = rf"(?<![\w.]){re.escape(str(self.data_dir))}(?=/)"
        return re.sub(prefix, "the data directory", text) if text else None
