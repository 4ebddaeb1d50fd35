"""`unibus health`: a node's health and posture; the exit code says whether it is well.

People see what matters, in words; `--json` shows everything, as `/healthz` does.
"""

from collections.abc import Iterator
from typing import TYPE_CHECKING

import click

from unibus.cli.context import DEADLINE, Shared, pass_shared, run
from unibus.cli.output import as_typed, emit, examples, printable, say, span
from unibus.model.sizes import count, show_size

if TYPE_CHECKING:
    from unibus.model.health import BrokerStatus, Health, StoreStatus

_ACCESS = {
    "enforce": "only users, and only their rooms (enforce)",
    "warn": "anybody; what enforce would refuse is logged (warn)",
    "off": "anybody (off)",
}


@click.command(
    "health",
    short_help="how a node is, and how secure it really is",
    epilog=examples("unibus --url https://bus.example:8470 --ca authority.pem health"),
)
@pass_shared
@click.pass_context
def command(context: click.Context, shared: Shared) -> None:
    """Show how the node is, and how secure it really is. Exits with 1 when it is degraded."""
    from unibus.client._http.health import fetch_health

    found = run(fetch_health(shared.url, DEADLINE, shared.tls))
    if shared.json:
        emit(found.model_dump(mode="json"))
    else:
        for name, value in rows(found):
            say(f"{name:10}{printable(value)}")
    context.exit(0 if found.status == "ok" else 1)


def rows(found: "Health") -> Iterator[tuple[str, str]]:
    """Name and words for what a person looks for in a health answer, the reasons of a degraded node first."""
    store, bus, cluster = found.store, found.broker, found.cluster
    yield "status", found.status
    for reason in found.reasons:
        yield "", reason
    yield "node", f"{found.node}, version {found.version}, up for {span(found.uptime_seconds)}"
    if not found.initialized:
        yield "users", as_typed("none yet: unibus init makes the first admin")
    known = store.durable or store.engine != "kv" or bus.ready  # the bus keeps those in kv
    yield "records", ", ".join([store.engine, *([_durable(store)] if known else []), *_copies(store)])
    access = found.bus_auth
    yield "access", _ACCESS.get(access, access)
    if bus.up:  # else nobody knows the rest
        yield "tls", f"yes, until {found.tls_expires}" if found.tls else "no"
        if bus.jetstream:
            kept = f"{show_size(bus.stored_bytes or 0)} of {show_size(bus.max_bytes)}" if bus.max_bytes else ""
            yield "messages", ", ".join(filter(None, [kept, _durable(bus)]))
        address = f"{bus.kind} nats-server {bus.version} on {bus.listen}"
        yield "bus", f"{address}, {count(bus.connections, 'connection')}, {count(bus.restarts, 'restart')}"
    if cluster:
        routes = "mutual tls" if found.route_tls else "no tls"
        yield "cluster", f"{cluster.name}, routes with {routes}; {as_typed('unibus posture')} shows all nodes"


def _durable(part: "StoreStatus | BrokerStatus") -> str:
    return "safe through a power cut" if part.durable else "not safe through a power cut"


def _copies(store: "StoreStatus") -> Iterator[str]:
    if store.replicas:
        yield f"{store.current_replicas} of {store.replicas} copies current"
        yield f"led by {store.leader}" if store.leader else "without a leader"
