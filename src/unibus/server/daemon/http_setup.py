"""Wires a node's services into its HTTP server."""

import errno
import secrets
import time
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from dataclasses import dataclass

from aiohttp import web
from structlog.stdlib import BoundLogger

from unibus import __version__
from unibus._errors import InviteUnknownError, StartupError, describe_errno
from unibus._util.rate_limit import address_key
from unibus.crypto.nkeys import DeviceId
from unibus.errors import UnibusError, UnknownUserError
from unibus.model.api.health import Health
from unibus.server.backup.export import BackupService
from unibus.server.broker.broker import Broker
from unibus.server.daemon.broker_setup import nats_endpoint
from unibus.server.daemon.state import NodeState
from unibus.server.daemon.tls.listeners import ListenerCertificates
from unibus.server.http.app import create_app, create_route
from unibus.server.http.auth import Authenticator
from unibus.server.http.forwarding import base_path, forwarding_middleware
from unibus.server.http.listener import Listener, ListenerOptions
from unibus.server.http.metrics import Metrics
from unibus.server.http.nonces import ServerNonces
from unibus.server.http.openapi import with_openapi
from unibus.server.http.operations import Operation
from unibus.server.http.problems import error_middleware
from unibus.server.http.rate_limit import RequestRateLimiter
from unibus.server.http.routes.audit import AuditApi, RequestAuditor
from unibus.server.http.routes.backup import BackupApi
from unibus.server.http.routes.blobs import BlobApi
from unibus.server.http.routes.cluster import ClusterApi
from unibus.server.http.routes.health import health_operations
from unibus.server.http.routes.purge import PurgeApi
from unibus.server.http.routes.records import RecordsApi
from unibus.server.http.routes.relay import RelayApi
from unibus.server.http.routes.status import status_operation, status_redirect
from unibus.server.services.abandoned_rooms import AbandonedRoomPurger
from unibus.server.services.cluster_admin import ClusterAdminService
from unibus.server.services.membership import MembershipService
from unibus.server.services.queries import QueryService

SHUTDOWN_TIMEOUT = 5.0  # seconds that requests in progress get to finish


@dataclass(frozen=True, slots=True)
class HttpDependencies:
    """The parts of a node that the HTTP handlers use."""

    state: NodeState
    broker: Broker
    membership: MembershipService
    abandoned: AbandonedRoomPurger
    backups: BackupService
    cluster: ClusterAdminService
    metrics: Metrics
    health_report: Callable[[], Awaitable[Health]]
    readiness_errors: Callable[[], list[str]]
    certificates: ListenerCertificates | None
    log: BoundLogger


async def serve(deps: HttpDependencies, stack: AsyncExitStack, rate_clock: Callable[[], float]) -> int:
    """Serve HTTP until `stack` closes, and return the bound port.

    Raises:
        StartupError: The address cannot be bound.
    """
    state = deps.state
    limits = state.options.limits
    limiter = RequestRateLimiter(limits, rate_clock)
    nonces = ServerNonces(secrets.token_bytes, time.monotonic)
    operations = with_openapi(_operations(deps, limiter, nonces), __version__)
    routes = [create_route(operation, limits.request_timeout) for operation in operations]
    if prefix := base_path(state.options.public_url):  # for proxies that do not strip it
        routes += [web.route(route.method, prefix + route.path, route.handler, **route.kwargs) for route in routes]
        routes.append(status_redirect(prefix))
    errors = error_middleware(
        deps.log, lambda: secrets.token_hex(8), deps.metrics, RequestAuditor(state.audit), limiter
    )
    tls = deps.certificates.http if deps.certificates else None
    proxies = state.options.trusted_proxies
    # A proxy's connections carry many clients, who are limited per request instead.
    options = ListenerOptions(
        limits,
        charge_address=lambda peer: None if peer in proxies else limiter.charge_address(peer),
        connection_key=lambda peer: None if peer in proxies else address_key(peer),
        tls=tls,
        draining=lambda: state.peers.draining,
    )
    app = create_app(routes, errors, nonces)
    app.middlewares.insert(0, forwarding_middleware(proxies, state.options.public_url, deps.log))
    listener = Listener(app, options, deps.log)
    deps.metrics.http_connections.set_function(lambda: len(listener.connections))
    host, port = state.options.http_host, state.options.http_port
    try:
        return await stack.enter_async_context(listener.listen(host, port, SHUTDOWN_TIMEOUT))
    except OSError as error:
        reason = describe_errno(error)
        hint = "stop the process using it, or " if error.errno == errno.EADDRINUSE else ""
        raise StartupError(
            f"cannot listen on --http-bind {host}:{port}: {reason}; {hint}use another address"
        ) from error


def _operations(deps: HttpDependencies, limiter: RequestRateLimiter, nonces: ServerNonces) -> list[Operation]:
    state = deps.state
    limits = state.options.limits
    queries = QueryService(state.cache, state.store, state.authorizer)

    def authenticator(
        user_of: Callable[[DeviceId], str | None], unknown_signer_error: type[UnibusError]
    ) -> Authenticator:
        return Authenticator(
            state.claims,
            nonces,
            bus_id=queries.bus_id,
            user_of=user_of,
            clock=time.time,
            unknown_signer_error=unknown_signer_error,
            body_timeout=limits.body_timeout,
            max_in_flight_bytes=limits.in_flight_bytes,
            charge=limiter.charge_user,
            refund=limiter.refund_user,
            signature_cutoff=lambda: state.cache.restore_cutoff,
            migration_cutoff=lambda: state.cache.migration_cutoff,
        )

    user_auth = authenticator(state.cache.directory.active_user_of, UnknownUserError)
    invite_auth = authenticator(queries.find_invite_key, InviteUnknownError)
    api = RecordsApi(
        user_auth,
        invite_auth,
        deps.membership,
        queries,
        state.authorizer,
        lambda: nats_endpoint(state.options, deps.broker),
        time.time,
        limits,
        limit_appends=limiter.charge_appends,
        node_urls=state.peers.urls,
    )
    return [
        status_operation(deps.health_report),
        *health_operations(user_auth, deps.health_report, deps.readiness_errors, deps.membership.heavy_users),
        deps.metrics.operation(),
        *api.operations(),
        *(RelayApi(deps.broker.open_relay).operations() if state.options.nats_relay else []),
        *AuditApi(user_auth, state.authorizer, state.audit, state.options.node_name).operations(),
        *BlobApi(user_auth, state.blobs, limiter.charge_appends).operations(),
        *BackupApi(user_auth, deps.backups).operations(),
        *PurgeApi(user_auth, deps.abandoned).operations(),
        *ClusterApi(user_auth, deps.cluster, limits).operations(),
    ]
