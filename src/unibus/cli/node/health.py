"""`unibus health`: summarize a node's health and posture. With --json, print the full `/healthz` response."""

from collections.abc import Iterator
from typing import TYPE_CHECKING

import click

from unibus.cli.context import DEADLINE, Shared, pass_shared, run
from unibus.cli.output import as_typed, emit, examples, printable, say, span
from unibus.model.sizes import count, show_size

if TYPE_CHECKING:
    from unibus.model.health import BrokerStatus, Health, StoreStatus

_ACCESS = {
    "enforce": "authenticated users, limited to their rooms (enforce)",
    "warn": "anyone; violations are only logged (warn)",
    "off": "anyone (off)",
}


@click.command(
    "health",
    epilog=examples("unibus --url https://bus.example:8470 --ca authority.pem health"),
)
@pass_shared
@click.pass_context
def command(context: click.Context, cli: Shared) -> None:
    """Show a node's health and security settings.

    Exits with status 1 if the node is degraded.
    """
    from unibus.client._http.health import fetch_health

    found = run(fetch_health(cli.url, DEADLINE, cli.tls))
    if cli.json:
        emit(found.model_dump(mode="json"))
    else:
        for name, value in rows(found):
            say(f"{name:10}{printable(value)}")
    context.exit(0 if found.status == "ok" else 1)


def rows(found: "Health") -> Iterator[tuple[str, str]]:
    """Yield the (label, value) rows of the summary, starting with the status and any problems."""
    store, bus, cluster = found.store, found.broker, found.cluster
    yield "status", found.status
    for reason in found.reasons:
        yield "", reason
    yield "node", f"{found.node}, version {found.version}, up for {span(found.uptime_seconds)}"
    if not found.initialized:
        yield "users", as_typed("none yet: run unibus init to create the first admin")
    known = store.durable or store.engine != "kv" or bus.ready  # KV durability depends on the broker
    yield "records", ", ".join([store.engine, *([_durable(store)] if known else []), *_copies(store)])
    access = found.bus_auth
    yield "access", _ACCESS.get(access, access)
    if bus.up:  # unknown while the broker is down
        yield "tls", f"yes, until {found.tls_expires}" if found.tls else "no"
        if bus.jetstream:
            kept = f"{show_size(bus.stored_bytes or 0)} of {show_size(bus.max_bytes)}" if bus.max_bytes else ""
            yield "messages", ", ".join(filter(None, [kept, _durable(bus)]))
        address = f"{bus.kind} nats-server {bus.version} on {bus.listen}"
        yield "broker", f"{address}, {count(bus.connections, 'connection')}, {count(bus.restarts, 'restart')}"
    if cluster:
        routes = "mutual TLS" if found.route_tls else "no TLS"
        yield "cluster", f"{cluster.name}, routes with {routes}; {as_typed('unibus posture')} shows all nodes"


def _durable(part: "StoreStatus | BrokerStatus") -> str:
    return "durable" if part.durable else "not durable (a power failure can lose data)"


def _copies(store: "StoreStatus") -> Iterator[str]:
    if store.replicas:
        yield f"{store.current_replicas} of {store.replicas} replicas current"
        yield f"leader {store.leader}" if store.leader else "no leader"
