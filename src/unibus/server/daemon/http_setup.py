"""Wires a node's services into its HTTP listener."""

import errno
import secrets
import time
from collections.abc import Callable
from contextlib import AsyncExitStack
from functools import partial

from aiohttp import web
from structlog.stdlib import BoundLogger

from unibus import __version__
from unibus._errors import InviteUnknownError, StartupError, describe_errno
from unibus._util.rate_limit import address_key
from unibus.errors import UnknownUserError
from unibus.server.backup.export import BackupService
from unibus.server.broker.broker import Broker
from unibus.server.daemon.broker_setup import nats_endpoint
from unibus.server.daemon.heartbeats import describe_broken_links
from unibus.server.daemon.state import NodeState
from unibus.server.daemon.tls.listeners import ListenerCertificates
from unibus.server.data_dir import BACKUP_DIR, backup_space
from unibus.server.http.app import create_app
from unibus.server.http.auth import Authenticator
from unibus.server.http.forwarding import base_path, forwarding_middleware
from unibus.server.http.listener import Listener, ListenerOptions
from unibus.server.http.metrics import Metrics
from unibus.server.http.nonces import ServerNonces
from unibus.server.http.openapi import with_openapi
from unibus.server.http.problems import error_middleware
from unibus.server.http.rate_limit import RequestRateLimiter
from unibus.server.http.routes import admin, audit, blobs, monitoring, records, relay, status
from unibus.server.http.routing import Api, HealthSource, create_route
from unibus.server.services.abandoned_rooms import AbandonedRoomPurger
from unibus.server.services.cluster_admin import ClusterAdminService
from unibus.server.services.records.membership import MembershipService
from unibus.server.services.records.queries import QueryService
from unibus.server.services.usage import UsageService

SHUTDOWN_TIMEOUT = 5.0  # seconds that requests in progress get to finish


async def serve(
    api: Api, state: NodeState, certificates: ListenerCertificates | None, stack: AsyncExitStack, log: BoundLogger
) -> int:
    """Serve HTTP until `stack` closes, and return the bound port.

    Raises:
        StartupError: The address cannot be bound.
    """
    limits = api.limits
    limiter = api.limiter
    relay_routes = relay.routes if state.options.nats_relay else []
    operations = [
        *status.routes,
        *monitoring.routes,
        *records.routes,
        *relay_routes,
        *audit.routes,
        *blobs.routes,
        *admin.routes,
    ]
    routes = [create_route(operation, api) for operation in with_openapi(operations, __version__)]
    if prefix := base_path(state.options.public_url):  # for proxies that do not strip the path prefix
        routes += [web.route(route.method, prefix + route.path, route.handler, **route.kwargs) for route in routes]
        routes.append(status.status_redirect(prefix))
    errors = error_middleware(
        log, lambda: secrets.token_hex(8), api.metrics, audit.RequestAuditor(state.audit), limiter
    )
    tls = certificates.http if certificates else state.node_ca.context if state.node_ca else None
    proxies = state.options.trusted_proxies
    # A proxy's connections carry many clients, who are limited per request instead.
    options = ListenerOptions(
        limits,
        charge_address=lambda peer: None if peer in proxies else limiter.charge_address(peer),
        refund_address=lambda peer: None if peer in proxies else limiter.refund_address(peer),
        connection_key=lambda peer: None if peer in proxies else address_key(peer),
        tls=tls,
        tls_optional=state.options.tls_optional,
        draining=lambda: state.peers.draining,
    )
    app = create_app(routes, errors, api.nonces)
    app.middlewares.insert(0, forwarding_middleware(proxies, state.options.public_url, log))
    listener = Listener(app, options, log)
    api.metrics.http_connections.set_function(lambda: len(listener.connections))
    host = state.options.http_host
    port = state.options.http_port
    try:
        return await stack.enter_async_context(listener.listen(host, port, SHUTDOWN_TIMEOUT))
    except OSError as error:
        reason = describe_errno(error)
        hint = "stop the process using it, or " if error.errno == errno.EADDRINUSE else ""
        raise StartupError(
            f"cannot listen on --http-bind {host}:{port}: {reason}; {hint}use another address"
        ) from error


def create_api(
    state: NodeState, broker: Broker, health: HealthSource, metrics: Metrics, rate_clock: Callable[[], float]
) -> Api:
    """Create the services that only the routes use. The caller closes `membership`."""
    options = state.options
    limits = state.options.limits
    limiter = RequestRateLimiter(limits, rate_clock)
    nonces = ServerNonces(secrets.token_bytes, time.monotonic)
    queries = QueryService(state.cache, state.store, state.authorizer)
    authenticator = partial(Authenticator, state.cache, state.claims, nonces, limiter, limits)
    abandoned = AbandonedRoomPurger(
        state.cache,
        state.authorizer,
        state.store,
        state.blobs,
        broker.messages,
        state.audit,
        time.time,
        grace=options.abandoned_seconds,
        require_recovery_code=options.require_recovery_code,
    )
    membership = MembershipService(
        state.cache,
        state.store,
        broker,
        time.time,
        audit=state.audit,
        bootstrap=state.bootstrap_token,
        on_created=state.data_dir.delete_token,
        limits=options.records,
        require_recovery_code=options.require_recovery_code,
        reserve=state.reserve,
        node_ca=state.node_ca,
    )

    def check_space(*, with_messages: bool) -> None:
        state.reserve.check_local(backup_space(options.data_dir, with_messages=with_messages))

    backups = BackupService(
        damage=state.damage,
        cache=state.cache,
        authorizer=state.authorizer,
        store=state.store,
        blobs=state.stores.blobs,
        messages=broker.messages,
        audit=state.audit,
        clock=time.time,
        node=options.node_name,
        work_dir=options.data_dir / BACKUP_DIR,
        on_complete=state.data_dir.record_backup,
        check_space=check_space,
        broken_links=lambda: describe_broken_links(state.peers.node_states()),
    )
    usage = UsageService(
        state.authorizer,
        state.store,
        state.blobs,
        broker.messages,
        lambda: broker.list_connections([peer.name for peer in state.peers.node_states()]),
    )
    cluster = broker.cluster if options.cluster is not None else None
    return Api(
        node_name=options.node_name,
        limits=limits,
        limiter=limiter,
        nonces=nonces,
        user_auth=authenticator(
            user_of=state.cache.directory.active_user_of,
            describe_rejection=lambda device: UnknownUserError(revoked=device in state.cache.directory.devices),
        ),
        invite_auth=authenticator(user_of=queries.find_invite_key, describe_rejection=lambda _: InviteUnknownError()),
        authorizer=state.authorizer,
        queries=queries,
        membership=membership,
        blobs=state.blobs,
        audit=state.audit,
        backups=backups,
        abandoned=abandoned,
        cluster=ClusterAdminService(state.authorizer, state.audit, cluster, state.stores.kv),
        usage=usage,
        metrics=metrics,
        health=health,
        nats_endpoint=nats_endpoint(options, broker),
        open_relay=broker.open_relay,
        read_latest=broker.read_latest,
        node_urls=state.peers.urls,
        last_backup=state.data_dir.last_backup,
        node_ca=state.node_ca,
    )
