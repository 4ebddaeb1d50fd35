"""The broker's options. The daemon builds them from flags and environment variables."""

import re
from dataclasses import dataclass
from enum import StrEnum
from pathlib import Path

from unibus._util.addresses import host_port
from unibus.server.broker.settings.cluster import BrokerClusterOptions
from unibus.server.broker.settings.keys import BrokerKeys
from unibus.server.broker.settings.tls import BrokerTls

BLOB_PERCENT = 50


class BusAuth(StrEnum):
    """Who may connect. `enforce`: members only. `off`: everybody."""

    OFF = "off"
    ENFORCE = "enforce"


@dataclass(frozen=True, slots=True)
class ExternalOptions:
    """How to reach an external nats-server.

    Attributes:
        keys: The keys for which `external.config` generated its configuration.
        secure: Whether to use TLS.
        ca: A file of CA certificates; None for the system's.
        lease: Seconds after which a connection must be authorized again.
    """

    host: str
    port: int
    keys: BrokerKeys
    secure: bool = False
    ca: Path | None = None
    lease: int = 600

    @property
    def address(self) -> str:
        """nats-server's URL."""
        return f"{'tls' if self.secure else 'nats'}://{host_port(self.host, self.port)}"


@dataclass(frozen=True, slots=True)
class BrokerOptions:
    """The broker's settings. Port 0 means any free port.

    Attributes:
        data_dir: An existing directory. Messages go in `nats/` and the generated configuration in `run/`.
        binary: The nats-server executable; None for the one installed with unibus.
        node: The node's name, unique within a cluster.
        max_payload: The largest message, in bytes.
        tls: None disables TLS.
        cluster: None for a single node.
        external: If set, no nats-server is started and the options for an embedded one are ignored.
        connections: The maximum number of concurrent connections.
        max_store: The storage limit in bytes; None for nine tenths of the disk's size.
        operators: The public nkeys that may use stock NATS tools.
        records: Whether JetStream stores the records too. If so, `stream.limits` enforces `max_store`.
        blob_percent: With `records`, the share of blobs in the space for messages and blobs.
        scrub_interval: Seconds between scrubs, or None to choose them by the size of the store.
    """

    data_dir: Path
    host: str = "127.0.0.1"
    port: int = 4250
    mode: BusAuth = BusAuth.ENFORCE
    binary: Path | None = None
    node: str = "unibus"
    max_payload: int = 1 << 20
    tls: BrokerTls | None = None
    cluster: BrokerClusterOptions | None = None
    external: ExternalOptions | None = None
    connections: int = 10_000
    max_store: int | None = None
    operators: tuple[str, ...] = ()
    records: bool = False
    blob_percent: int = BLOB_PERCENT
    scrub_interval: float | None = None

    @property
    def private(self) -> bool:
        """Whether only daemons can publish to a user's subjects, and only that user can subscribe to them."""
        return self.mode is BusAuth.ENFORCE and self.external is None

    @property
    def is_standalone(self) -> bool:
        """Whether this is a single node with its own nats-server, so that only this daemon uses the message stream."""
        return self.cluster is None and self.external is None

    @property
    def cluster_node(self) -> str | None:
        """This node's name in its cluster; None for a single node."""
        return self.node if self.cluster is not None else None

    @property
    def descriptors(self) -> tuple[int, ...]:
        """The file descriptors that nats-server inherits: in-memory files with its certificates."""
        routes = self.cluster.tls if self.cluster is not None else None
        return tuple(fd for tls in (self.tls, routes) if tls is not None for fd in tls.descriptors)

    @property
    def run_dir(self) -> Path:
        """The directory of the generated configuration."""
        return self.data_dir / "run"

    @property
    def store_dir(self) -> Path:
        """JetStream's storage directory."""
        return self.data_dir / "nats"

    def redact_paths(self, text: str | None) -> str | None:
        """Hide the data directory's path in `text`, which is shown to remote callers."""
        # Only as a path prefix: the directory may be called "bus" or ".".
        prefix = rf"(?<![\w.]){re.escape(str(self.data_dir))}(?=/)"
        return re.sub(prefix, "the data directory", text) if text else None
