"""Prometheus metrics, served at `/metrics`.

Label values come from fixed sets. A user, room or address is never a label: the endpoint is public, and every value
stays in memory.
"""

from collections.abc import Callable, Iterable

from aiohttp import web
from prometheus_client import CONTENT_TYPE_LATEST, CollectorRegistry, Counter, Gauge, Histogram, generate_latest
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from unibus.errors import UnibusError
from unibus.model.api.health import BrokerStatus
from unibus.model.directory import Directory
from unibus.server.http.operations import Auth, Operation, ResponseSpec
from unibus.server.services.audit import ACTOR, ANONYMOUS

AUTH_STATUSES = {401, 403}


class _StateCollector(Collector):
    """Reads the directory and the broker's status once per scrape."""

    def __init__(self, directory: Directory, broker_status: Callable[[], BrokerStatus]) -> None:
        self._directory = directory
        self._broker_status = broker_status

    def collect(self) -> Iterable[Metric]:
        directory, broker = self._directory, self._broker_status()
        damaged = GaugeMetricFamily(
            "unibus_replica_damaged", "Whether a replica is damaged or being rebuilt.", labels=["node", "content"]
        )
        for replica in broker.replicas:
            damaged.add_metric([replica.node, replica.content], replica.damaged)
        return [
            damaged,
            GaugeMetricFamily("unibus_users", "Active users.", len(directory.users) - len(directory.revoked)),
            GaugeMetricFamily("unibus_directory_records", "Records in the directory.", directory.head.sequence),
            GaugeMetricFamily("unibus_broker_up", "Whether nats-server is ready.", broker.ready),
            GaugeMetricFamily("unibus_broker_connections", "Open member connections.", broker.connections),
            GaugeMetricFamily("unibus_broker_consumers", "Active member consumers.", broker.consumers),
            CounterMetricFamily("unibus_broker_restarts", "Restarts of nats-server.", broker.restarts),
        ]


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
        self.totals = {
            "rooms": self.gauge("rooms", "Rooms, including archived ones."),
            "records": self.gauge("records", "Records in the directory and all rooms."),
            "blob_bytes": self.gauge("blob_bytes", "Total size of stored blobs."),
        }

    def counter(self, name: str, description: str, *labels: str) -> Counter:
        """Register the counter `unibus_<name>_total`."""
        return Counter(name, description, labels, namespace="unibus", registry=self.registry)

    def gauge(self, name: str, description: str, *labels: str) -> Gauge:
        """Register the gauge `unibus_<name>`."""
        return Gauge(name, description, labels, namespace="unibus", registry=self.registry)

    def track(self, directory: Directory, broker_status: Callable[[], BrokerStatus]) -> None:
        """Export the current state of the directory and the broker at every scrape."""
        self.registry.register(_StateCollector(directory, broker_status))

    def on_start(self, request: web.Request) -> None:
        """Do nothing: requests are counted when they finish."""

    def on_finish(self, request: web.Request, status: int, error: UnibusError | None, seconds: float) -> None:
        """Record a request's status, duration and authentication outcome."""
        # Label by route pattern: paths contain room ids, and a client can invent any number of them.
        resource = request.match_info.route.resource
        route = resource.canonical if resource is not None else "none"
        self._requests.labels(route, status).inc()
        self._duration.labels(route).observe(seconds)
        if "Signature" in request.headers or status == 401:
            authenticated = ACTOR.get() != ANONYMOUS
            if error is not None and (status in AUTH_STATUSES or not authenticated):
                self._auth.labels(error.code).inc()
            elif authenticated:
                self._auth.labels("ok").inc()

    def operation(self) -> Operation:
        """Return the `/metrics` operation."""

        async def metrics(_request: web.Request) -> web.Response:
            """Get this node's Prometheus metrics."""
            return web.Response(body=generate_latest(self.registry), headers={"Content-Type": CONTENT_TYPE_LATEST})

        return Operation(
            "GET",
            "/metrics",
            metrics,
            Auth.NONE,
            [ResponseSpec(200, "Metrics in the text format", "text/plain")],
            allow_head=True,
        )
