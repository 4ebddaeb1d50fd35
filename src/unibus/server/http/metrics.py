"""Prometheus metrics, served at `/metrics`.

Label values come from fixed sets. A user, room or address is never a label: the endpoint is public, and every value
stays in memory.
"""

import asyncio
import contextlib
import shutil
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from datetime import datetime

from aiohttp import web
from prometheus_client import CollectorRegistry, Counter, Gauge, Histogram, generate_latest
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from unibus._errors import BrokerUnavailableError, StorageUnavailableError
from unibus.errors import (
    ForbiddenError,
    InvalidInputError,
    QuotaExceededError,
    RateLimitedError,
    TooLargeError,
    UnibusError,
)
from unibus.model.api.health import BlobStatus, BrokerStatus, Health
from unibus.model.directory import Directory
from unibus.server.data_dir import BLOBS_DIR, MESSAGES_DIR, DataDir
from unibus.server.services.audit import ACTOR, ANONYMOUS
from unibus.server.store.damage import DamageTracker

AUTH_STATUSES = {401, 403}
_FRAME_ERRORS = (
    BrokerUnavailableError,
    ForbiddenError,
    InvalidInputError,
    QuotaExceededError,
    RateLimitedError,
    StorageUnavailableError,
    TooLargeError,
)


class _StateCollector(Collector):
    """Exports the node's state as of the last `refresh`, because a collector cannot await anything."""

    def __init__(
        self,
        directory: Directory,
        data_dir: DataDir,
        damage: DamageTracker,
        get_health: Callable[[], Awaitable[Health]],
        totals: Mapping[str, float],
    ) -> None:
        self._directory = directory
        self._totals = totals
        self._data_dir = data_dir
        self._damage = damage
        self._get_health = get_health
        self._metrics: list[Metric] = []

    async def refresh(self, *, tls_proxy: bool) -> None:
        health = await self._get_health()
        damaged = bool(self._damage.summary or health.broker.data_loss)
        self._metrics = [
            *(_content_metrics(self._directory, self._totals, health) if health.is_loaded else ()),
            _gauge("data_damaged", "Whether stored data is known to be damaged or lost.", damaged),
            *_health_metrics(health.model_copy(update={"tls_proxy": tls_proxy})),
            *_broker_metrics(health.broker),
            *_quota_metrics(health.blobs),
            *await asyncio.to_thread(_disk_metrics, self._data_dir),
        ]

    def collect(self) -> Iterable[Metric]:
        return self._metrics


def _gauge(name: str, description: str, value: float | None) -> Metric:
    """Build a gauge. It has no sample if the value is unknown."""
    return GaugeMetricFamily(f"unibus_{name}", description, value)


def _health_metrics(health: Health) -> Iterator[Metric]:
    cluster = health.cluster
    quorum = health.store.engine == "sqlite" or bool(health.store.quorum and (cluster is None or cluster.quorum))
    yield _gauge("healthy", "Whether /healthz reports ok.", health.status == "ok")
    is_overloaded = "overloaded" in health.reason_codes.values()
    yield _gauge("overloaded", "Whether this node cannot keep up with its senders.", is_overloaded)
    yield _gauge("quorum", "Whether this node reaches a majority of replicas.", quorum)
    yield _gauge("highly_available", "Whether the bus survives the loss of a node.", not health.availability_problem)

    posture = GaugeMetricFamily("unibus_posture", "Whether a security control is in effect.", labels=["control"])
    controls = {
        "enforce": health.bus_auth == "enforce",
        "acl": health.acl,
        "tls": health.encrypted_on_network,
        "route_tls": health.route_tls,
    }
    for control, enabled in controls.items():
        if enabled is not None and health.broker.up:  # the posture is read from nats-server
            posture.add_metric([control], enabled)
    yield posture

    expiry = GaugeMetricFamily(
        "unibus_certificate_expiry_timestamp_seconds", "When a certificate in use expires.", labels=["certificate"]
    )
    for certificate, expires in (("server", health.tls_expires), ("route", health.route_tls_expires)):
        if expires is not None:
            expiry.add_metric([certificate], datetime.fromisoformat(expires).timestamp())
    yield expiry


def _broker_metrics(broker: BrokerStatus) -> Iterator[Metric]:
    damaged = GaugeMetricFamily(
        "unibus_replica_damaged", "Whether a replica is damaged or being rebuilt.", labels=["node", "content"]
    )
    for replica in broker.replicas:
        damaged.add_metric([replica.node, replica.content], replica.damaged)
    yield damaged
    yield _gauge("broker_up", "Whether nats-server is ready.", broker.ready)
    yield _gauge("broker_connections", "Open member connections.", broker.connections)
    yield _gauge("broker_consumers", "Active member consumers.", broker.consumers)
    yield _gauge("broker_max_bytes", "The storage limit of nats-server.", broker.max_bytes)
    yield CounterMetricFamily("unibus_broker_restarts", "Restarts of nats-server.", broker.restarts)


def _content_metrics(directory: Directory, totals: Mapping[str, float], health: Health) -> Iterator[Metric]:
    """Yield what the bus stores. All of it would be zero on a node that has not loaded the bus."""
    blobs = health.blobs
    yield _gauge("users", "Active users.", len(directory.users) - len(directory.revoked))
    yield _gauge("rooms", "Rooms, including archived ones.", totals.get("rooms"))
    yield _gauge("records", "Records in the directory and all rooms.", totals.get("records"))
    yield _gauge("directory_records", "Records in the directory.", directory.head.sequence)
    yield _gauge("broker_stored_bytes", "Bytes that nats-server stores.", health.broker.stored_bytes)
    yield _gauge("blob_bytes", "Quota usage of all blobs and uploads.", blobs.stored_bytes)
    yield _gauge("blob_largest_user_bytes", "The highest blob quota usage of an active user.", blobs.largest_user_bytes)


def _quota_metrics(blobs: BlobStatus) -> Iterator[Metric]:
    yield _gauge("blob_max_bytes", "The blob quota for all users together.", blobs.max_bytes)
    yield _gauge("blob_max_user_bytes", "The blob quota per user.", blobs.max_user_bytes)


def _disk_metrics(data_dir: DataDir) -> list[Metric]:
    free = GaugeMetricFamily("unibus_disk_free_bytes", "Available space on a file system.", labels=["directory"])
    size = GaugeMetricFamily("unibus_disk_size_bytes", "Size of a file system.", labels=["directory"])
    for label, name in (("data", ""), ("messages", MESSAGES_DIR), ("blobs", BLOBS_DIR)):
        with contextlib.suppress(OSError):  # not every node has all three
            usage = shutil.disk_usage(data_dir.path / name)
            free.add_metric([label], usage.free)
            size.add_metric([label], usage.total)
    description = "When this node last sent a complete, verified backup; 0 if never."
    return [free, size, _gauge("last_backup_timestamp_seconds", description, data_dir.last_backup())]


class Metrics:
    """One node's metrics, in a registry of its own."""

    def __init__(self) -> None:
        self.registry = CollectorRegistry()
        self._requests = self.counter("http_requests", "Completed HTTP requests.", "route", "status")
        self._duration = Histogram(
            "unibus_http_request_duration_seconds",
            "Time from a request's headers to its response.",
            ["route"],
            buckets=(0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.5, 1, 5, 30),
            registry=self.registry,
        )
        self._auth = self.counter("http_auth", "Authentication attempts of HTTP requests.", "outcome")
        self.http_connections = self.gauge("http_connections", "Open HTTP connections.")
        self.loop_lag = self.gauge("event_loop_lag_seconds", "Most recent scheduling delay of the event loop.")
        self.broker_auth = self.counter("broker_auth", "Authentication attempts of NATS connections.", "outcome")
        self.forced_disconnects = self.counter("broker_forced_disconnects", "Users disconnected for exceeding a limit.")
        self._stored_frames = self.counter("ingested_frames", "Frames stored. Each has one or more messages.")
        self._stored_bytes = self.counter("ingested_bytes", "Total size of the frames stored.")
        self._ingest_duration = Histogram(
            "unibus_ingest_duration_seconds",
            "Time from receiving a frame to storing it.",
            buckets=(0.005, 0.02, 0.1, 0.5, 2, 10),
            registry=self.registry,
        )
        self._rejected_frames = self.counter("rejected_frames", "Frames rejected by the ingest service.", "reason")
        for error in _FRAME_ERRORS:  # rate() would miss the first rejection of a series that does not start at 0
            self._rejected_frames.labels(error.code)
        self._state: _StateCollector | None = None
        self._totals: dict[str, float] = {}

    def counter(self, name: str, description: str, *labels: str) -> Counter:
        """Register the counter `unibus_<name>_total`."""
        return Counter(name, description, labels, namespace="unibus", registry=self.registry)

    def gauge(self, name: str, description: str, *labels: str) -> Gauge:
        """Register the gauge `unibus_<name>`."""
        return Gauge(name, description, labels, namespace="unibus", registry=self.registry)

    def track(
        self,
        directory: Directory,
        data_dir: DataDir,
        damage: DamageTracker,
        get_health: Callable[[], Awaitable[Health]],
    ) -> None:
        """Export the node's current state at every scrape."""
        self._state = _StateCollector(directory, data_dir, damage, get_health, self._totals)
        self.registry.register(self._state)

    def set_total(self, name: str, value: float) -> None:
        """Set the number of `rooms` or `records`, which has no sample until it has been counted."""
        self._totals[name] = value

    def count_stored_frame(self, size: int, seconds: float) -> None:
        """Count a frame of `size` bytes that took `seconds` to store."""
        self._ingest_duration.observe(seconds)
        self._stored_frames.inc()
        self._stored_bytes.inc(size)

    def count_rejected_frame(self, code: str) -> None:
        """Count a frame that was rejected with this error code."""
        self._rejected_frames.labels(code).inc()

    def on_start(self, request: web.Request) -> None:
        """Do nothing: requests are counted when they finish."""

    def on_finish(self, request: web.Request, status: int, error: UnibusError | None, seconds: float) -> None:
        """Record a request's status, duration and authentication outcome."""
        # Label by route pattern: paths contain room ids, and a client can invent any number of them.
        resource = request.match_info.route.resource
        route = resource.canonical if resource is not None else "none"
        self._requests.labels(route, status).inc()
        if status != 101:  # a WebSocket's lifetime is not a latency
            self._duration.labels(route).observe(seconds)
        if "Signature" in request.headers or status == 401:
            authenticated = ACTOR.get() != ANONYMOUS
            if error is not None and (status in AUTH_STATUSES or not authenticated):
                self._auth.labels(error.code).inc()
            elif authenticated:
                self._auth.labels("ok").inc()

    async def render(self, *, tls_proxy: bool) -> bytes:
        """Return the current values in the text format."""
        if self._state is not None:
            await self._state.refresh(tls_proxy=tls_proxy)
        return generate_latest(self.registry)
