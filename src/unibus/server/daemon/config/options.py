"""The daemon's validated settings, resolved from its flags.

A flag that would have no effect is rejected rather than ignored.
"""

import os
import shutil
from dataclasses import dataclass, field
from pathlib import Path
from urllib.parse import urlsplit

from yarl import URL

from unibus._errors import StartupError
from unibus._machine.working_directory import make_absolute
from unibus._util.addresses import is_loopback, split_host_port
from unibus._util.platforms import MACOS
from unibus.errors import InvalidInputError
from unibus.model.names import NODE
from unibus.model.sizes import parse_size
from unibus.server.broker.settings.options import BLOB_PERCENT
from unibus.server.daemon.config import broker, cluster, proxy
from unibus.server.daemon.config.broker import NatsLimits, NatsUrl
from unibus.server.daemon.config.cluster import ClusterOptions
from unibus.server.daemon.config.flags import SECONDS_PER_DAY, Flags, LimitFlags
from unibus.server.daemon.tls.auto import auto_files
from unibus.server.daemon.tls.files import TlsFiles
from unibus.server.data_dir import BLOBS_DIR, MESSAGES_DIR, has_kv_store
from unibus.server.http.forwarding import TrustedProxies
from unibus.server.http.limits import HttpLimits
from unibus.server.services.abandoned_rooms import GRACE_PERIOD
from unibus.server.services.limits.blob_quota import BlobLimits
from unibus.server.services.limits.record_quota import RecordLimits


@dataclass(frozen=True, slots=True)
class Options:
    """The daemon's validated settings."""

    http_host: str
    http_port: int
    nats_host: str
    nats_port: int
    data_dir: Path
    bus_auth: str
    nats_server: Path | None
    node_name: str
    blobs: BlobLimits = field(default_factory=BlobLimits)
    records: RecordLimits = field(default_factory=RecordLimits)
    limits: HttpLimits = field(default_factory=HttpLimits)
    tls: TlsFiles | None = None
    tls_auto: bool = False
    nats_url: NatsUrl | None = None
    nats_limits: NatsLimits = field(default_factory=NatsLimits)
    store: str = "sqlite"
    replicas: int = 1
    cluster: ClusterOptions | None = None
    public_url: str | None = None
    nats_advertise: tuple[str | None, int] | None = None
    nats_relay: bool = True
    trusted_proxies: TrustedProxies = field(default_factory=TrustedProxies)
    abandoned_seconds: float = GRACE_PERIOD
    require_recovery_code: bool = True
    scrub_interval: float | None = None
    nats_operators: tuple[str, ...] = ()
    import_file: Path | None = None
    import_sha256: str | None = None
    decrypt_with: Path | None = None

    @property
    def loopback_only(self) -> bool:
        """Whether every listener for clients is known to be on loopback."""
        return self.nats_url is None and is_loopback(self.http_host) and is_loopback(self.nats_host)

    @property
    def named_hosts(self) -> list[str]:
        """The host names and addresses of this node that appear in its settings."""
        advertised = self.nats_advertise[0] if self.nats_advertise else None
        return list(filter(None, (self.http_host, urlsplit(self.public_url or "").hostname, advertised)))

    @property
    def tls_optional(self) -> bool:
        """Whether the HTTP port serves TLS beside plain HTTP, with the node's own CA."""
        return self.tls is None and self.cluster is None and not is_loopback(self.http_host)


def _parse_size_flag(text: str, flag: str) -> int:
    try:
        return parse_size(text)
    except InvalidInputError as error:
        raise StartupError(f"{flag}: {error.message}") from error


def _blob_limits(flags: Flags, store: str) -> BlobLimits:
    per_user = BlobLimits().max_user_bytes
    total = BlobLimits().max_total_bytes
    if store != "kv" or not flags.nats_url:  # otherwise the blobs are on the external nats-server's disk
        subdirectory = MESSAGES_DIR if store == "kv" else BLOBS_DIR
        path = flags.data_dir.absolute() / subdirectory
        disk = shutil.disk_usage(next(filter(os.path.exists, (path, *path.parents)))).total
        # An eighth of the disk fits into the space that the message quota makes one user leave free.
        per_user = min(per_user, disk // 8)
        total = min(total, disk * 9 // 10)
    return BlobLimits(
        max_blob_bytes=_parse_size_flag(flags.blob_max_size, "--blob-max-size"),
        max_user_bytes=_parse_size_flag(flags.blob_quota_per_user or str(per_user), "--blob-quota-per-user"),
        max_total_bytes=_parse_size_flag(flags.blob_quota_total or str(total), "--blob-quota-total"),
    )


def check_node_name(name: str) -> str:
    """Validate a node name and return it.

    Raises:
        StartupError: The name is invalid.
    """
    if not NODE.fullmatch(name):
        raise StartupError(f"--node-name must be 1 to 63 characters (a-z, 0-9, -) starting with a letter: {name!r}")
    return name


def parse_bind(text: str, flag: str) -> tuple[str, int]:
    """Parse `HOST:PORT`, with an IPv6 host in brackets. Port 0 means any free port.

    Raises:
        StartupError: The address is invalid.
    """
    host, port = split_host_port(text) or ("", 0)
    if not host:
        raise StartupError(f"{flag} must be HOST:PORT, such as 0.0.0.0:8470, not {text!r}")
    return host, port


def resolve(flags: Flags) -> Options:
    """Check the flags against each other and the data directory, and read the cluster secret.

    Raises:
        StartupError: A value or a combination is invalid. The message names the flag to change.
    """
    http_host, http_port = parse_bind(flags.http_bind, "--http-bind")
    external = broker.resolve_external_nats(flags)
    nats_host, nats_port = (external.host, external.port) if external else parse_bind(flags.nats_bind, "--nats-bind")
    store = flags.store or ("kv" if has_kv_store(flags.data_dir) else "sqlite")
    if MACOS and (flags.tls or flags.tls_cert or flags.cluster_name or store == "kv"):
        raise StartupError("on macOS, a node is only for trials: TLS, clusters and --store kv need 64-bit Linux")
    cluster_options = cluster.resolve_cluster(
        flags, node=flags.node_name, bus_auth=flags.bus_auth, store=store, external=external is not None
    )
    clustered = cluster_options is not None
    _check_store_flags(flags, store)
    daily = flags.record_quota_size
    total = flags.record_quota_total
    options = Options(
        http_host=http_host,
        http_port=http_port,
        nats_host=nats_host,
        nats_port=nats_port,
        data_dir=flags.data_dir,
        bus_auth=flags.bus_auth,
        nats_server=flags.nats_server,
        node_name=check_node_name(flags.node_name),
        blobs=_blob_limits(flags, store),
        records=RecordLimits(
            records=flags.record_quota_count,
            daily_bytes=_parse_size_flag(daily, "--record-quota-size") if daily else None,
            directory_bytes=_parse_size_flag(flags.directory_quota_size, "--directory-quota-size"),
            stored_bytes=_parse_size_flag(total, "--record-quota-total") if total else None,
            rooms=flags.rooms_per_user,
        ),
        limits=_limits(flags),
        tls=_tls(flags),
        tls_auto=flags.tls is not None,
        nats_url=external,
        nats_limits=broker.parse_limits(flags.nats_max_connections, flags.nats_max_store, flags.nats_blob_percent),
        store=store,
        replicas=cluster.resolve_replicas(flags.kv_replicas, store=store, clustered=clustered),
        cluster=cluster_options,
        public_url=proxy.parse_public_url(flags.public_url),
        nats_advertise=proxy.parse_advertised(flags.nats_advertise),
        nats_relay=proxy.resolve_relay(flags.nats_relay, flags.bus_auth, nats_host),
        trusted_proxies=proxy.parse_trusted_proxies(flags.trusted_proxy),
        abandoned_seconds=flags.abandoned_days * SECONDS_PER_DAY,
        require_recovery_code=flags.require_recovery_code == "on",
        scrub_interval=flags.scrub_interval,
        nats_operators=broker.parse_operators(flags.nats_operator),
        import_file=flags.import_,
        import_sha256=flags.import_sha256,
        decrypt_with=flags.decrypt_with,
    )
    _check_schemes(options)
    return options


def _check_schemes(options: Options) -> None:
    """Reject URLs that contradict the node's TLS settings, unless a proxy could make them work."""
    url = URL(options.public_url or "")
    is_own_listener = (url.host, url.port) == (options.http_host, options.http_port)
    if options.tls is None:
        if url.scheme == "https" and is_own_listener:
            raise StartupError(
                f"--public-url {url} is this node's own port, which has no TLS: add --tls auto, or use http://"
            )
        return
    if url.scheme == "http" and (is_own_listener or not options.trusted_proxies.networks):
        raise StartupError(f"--public-url {url} cannot work, because this node serves only TLS: use https://")
    if options.nats_url and not options.nats_url.secure and not options.nats_relay:
        raise StartupError(
            f"clients of a node with TLS refuse --nats-url {options.nats_url}: use tls://, or set --nats-relay on"
        )


def _check_store_flags(flags: Flags, store: str) -> None:
    if flags.nats_blob_percent != BLOB_PERCENT and store != "kv":
        raise StartupError("--nats-blob-percent requires --store kv: limit a SQLite node with --blob-quota-total")
    if flags.import_ is not None and store != "kv":
        raise StartupError("--import requires --store kv: for a SQLite node, run `unibus restore FILE --data-dir DIR`")
    if flags.import_sha256 is not None and flags.import_ is None:
        raise StartupError("--import-sha256 requires --import")
    if flags.decrypt_with is not None and flags.import_ is None:
        raise StartupError("--decrypt-with requires --import")


def _limits(flags: LimitFlags) -> HttpLimits:
    return HttpLimits(
        rate_per_user=flags.http_rate_per_user,
        appends_per_user=flags.write_rate_per_user,
        rate_per_address=flags.http_rate_per_address,
        connections=flags.http_max_connections,
    )


def _tls(flags: Flags) -> TlsFiles | None:
    chain = flags.tls_cert
    key = flags.tls_key
    ca = flags.tls_client_ca
    if flags.tls is not None:
        if chain is not None or key is not None:
            raise StartupError(
                "--tls auto creates its own certificate: remove either --tls auto, or both --tls-cert and --tls-key"
            )
        if flags.cluster_name is not None:
            raise StartupError(
                "--tls auto would give each node a different CA: use `unibus cluster certs` in a cluster"
            )
        return auto_files(flags.data_dir, ca)
    if chain is not None and key is not None:
        return TlsFiles(make_absolute(chain), make_absolute(key), ca and make_absolute(ca))  # a reload reads them
    if chain is not None or key is not None:
        raise StartupError("--tls-cert and --tls-key must be set together")
    if ca is not None:
        raise StartupError("--tls-client-ca requires --tls-cert and --tls-key, or --tls auto")
    return None
