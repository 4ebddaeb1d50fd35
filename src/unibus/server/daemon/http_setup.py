"""Wires a node's services into its HTTP server."""

import errno
import secrets
import time
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from dataclasses import dataclass

from structlog.stdlib import BoundLogger

from unibus import __version__
from unibus.errors import InviteUnknownError, StartupError, UnibusError, UnknownUserError, reason_by_number
from unibus.model.health import Health
from unibus.server.backup.export import Backups
from unibus.server.backup.migration_target import Moving
from unibus.server.daemon.config.options import Options
from unibus.server.daemon.tls.listeners import Certificates
from unibus.server.http.app import create_app, route
from unibus.server.http.auth import Authenticator
from unibus.server.http.metrics import Metrics
from unibus.server.http.nonces import ServerNonces
from unibus.server.http.operations import Operation
from unibus.server.http.problems import error_middleware
from unibus.server.http.rate_limit import Limiter
from unibus.server.http.routes.audit import AuditApi, Auditor
from unibus.server.http.routes.backup import BackupApi
from unibus.server.http.routes.blobs import BlobApi
from unibus.server.http.routes.cluster import ClusterApi
from unibus.server.http.routes.docs import asset_routes, described
from unibus.server.http.routes.health import health_operations
from unibus.server.http.routes.migration import MovingApi
from unibus.server.http.routes.purge import PurgeApi
from unibus.server.http.routes.records import Api, NatsPlace
from unibus.server.http.site import Listener, ListenerOptions
from unibus.server.services.abandoned import Abandoned
from unibus.server.services.audit import Audit
from unibus.server.services.authorizer import Authorizer
from unibus.server.services.blobs import Blobs
from unibus.server.services.claims import Claims
from unibus.server.services.cluster_admin import Nodes
from unibus.server.services.membership import Membership
from unibus.server.services.queries import Reading
from unibus.server.services.state_cache import StateCache


@dataclass(frozen=True, slots=True)
class Parts:
    """The services and callbacks that the HTTP handlers use.

    While `draining` returns True, each connection is closed after its next response.
    """

    options: Options
    books: StateCache
    claims: Claims
    gate: Authorizer
    reading: Reading
    membership: Membership
    blobs: Blobs
    abandoned: Abandoned
    backups: Backups
    moving: Moving
    cluster: Nodes
    audit: Audit
    metrics: Metrics
    look: Callable[[], Awaitable[Health]]
    hindrances: Callable[[], list[str]]
    nats: Callable[[], NatsPlace]
    nodes: Callable[[], list[str]]
    draining: Callable[[], bool]
    certificates: Certificates | None
    log: BoundLogger


async def serve(parts: Parts, stack: AsyncExitStack, rate_clock: Callable[[], float]) -> int:
    """Serve HTTP until `stack` closes, and return the bound port.

    Raises:
        StartupError: The address cannot be bound.
    """
    limits = parts.options.limits
    limiter = Limiter(limits, rate_clock)
    nonces = ServerNonces(secrets.token_bytes, time.monotonic)
    operations = described(_operations(parts, limiter, nonces), __version__)
    routes = [route(operation, limits.request_seconds) for operation in operations] + asset_routes()
    errors = error_middleware(parts.log, lambda: secrets.token_hex(8), parts.metrics, Auditor(parts.audit), limiter)
    tls = parts.certificates.http if parts.certificates else None
    options = ListenerOptions(limits, limiter.charge, tls=tls, draining=parts.draining)
    listener = Listener(create_app(routes, errors, nonces), options, parts.log)
    parts.metrics.http_connections.set_function(lambda: len(listener.connections))
    host, port = parts.options.http_host, parts.options.http_port
    try:
        return await stack.enter_async_context(listener.listen(host, port))
    except OSError as error:
        why = reason_by_number(error)
        taken = "stop the process using it, or " if error.errno == errno.EADDRINUSE else ""
        raise StartupError(f"cannot listen on --http-bind {host}:{port}: {why}; {taken}use another address") from error


def _operations(parts: Parts, limiter: Limiter, nonces: ServerNonces) -> list[Operation]:
    limits = parts.options.limits

    def authenticator(knows: Callable[[str], bool], stranger: type[UnibusError]) -> Authenticator:
        return Authenticator(
            parts.claims,
            nonces,
            bus_id=parts.reading.bus_id,
            is_user=knows,
            clock=time.time,
            stranger=stranger,
            body_seconds=limits.body_seconds,
            held_bodies=limits.held_bodies,
            pace=limiter.pace,
            unpace=limiter.unpace,
            floor=lambda: parts.books.floor,
        )

    users = authenticator(parts.books.directory.active, UnknownUserError)
    invited = authenticator(parts.reading.is_invite, InviteUnknownError)
    api = Api(
        users,
        invited,
        parts.membership,
        parts.reading,
        parts.gate,
        parts.nats,
        time.time,
        limits,
        pace_append=limiter.pace_append,
        nodes=parts.nodes,
    )
    return [
        *health_operations(parts.look, parts.hindrances),
        parts.metrics.operation(),
        *api.operations(),
        *AuditApi(users, parts.gate, parts.audit, parts.options.node_name).operations(),
        *BlobApi(users, parts.blobs, limiter.pace_append).operations(),
        *BackupApi(users, parts.backups).operations(),
        *PurgeApi(users, parts.abandoned).operations(),
        *MovingApi(parts.moving).operations(),
        *ClusterApi(users, parts.cluster, limits).operations(),
    ]
