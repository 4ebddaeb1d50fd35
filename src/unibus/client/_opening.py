"""The first steps of a connection: identify the bus, and verify its directory and the node's key."""

import asyncio
import logging
import ssl
import time
from collections.abc import Callable
from dataclasses import dataclass
from functools import cache
from itertools import cycle
from pathlib import Path
from typing import NamedTuple

from unibus._errors import UnconfirmedKeyError, WrongBusError
from unibus._util.tasks import backoff_delays
from unibus.client._http.api import ControlApi, wait_log
from unibus.client._http.bus_id import claimed_bus_id, uninitialized_node_error
from unibus.client._http.line import EstablishedLine, uses_node_ca
from unibus.client._http.nodes import parse_urls
from unibus.client._http.tls import warn_if_unused
from unibus.client._logs.replica import LogReplica
from unibus.client._state.log_cache import LogCache
from unibus.client._state.trust_store import TrustStore
from unibus.crypto.identity import IdentityKeys
from unibus.model.directory.node_ca import CONFIRM_ADVICE

log = logging.getLogger("unibus.client")


@dataclass(frozen=True, slots=True)
class Settings:
    """The arguments of `connect` that can also come from the environment or a profile."""

    url: str
    identity: IdentityKeys
    bus: str | None
    state: Path | str | None
    ca: Path | str | None
    client_cert: Path | str | None


class VerifiedBus(NamedTuple):
    """An open HTTP session, and the directory that was verified through it. The caller closes `api`."""

    api: ControlApi
    trust_store: TrustStore
    replica: LogReplica


async def open_bus(
    settings: Settings, tls: ssl.SSLContext | None, timeout: float, on_first_contact: Callable[[str], None] | None
) -> VerifiedBus:
    """Verify the bus. If the node's key is unconfirmed, wait up to `timeout` seconds for an admin to confirm the key.

    Each attempt starts afresh, because a response on an unconfirmed line may be an impostor's.
    """
    deadline = time.monotonic() + timeout
    delays = backoff_delays(0.5, 10.0)
    nodes = cycle(parse_urls(settings.url))
    report_once = None if on_first_contact is None else cache(on_first_contact)
    while True:
        api = ControlApi(settings.url, settings.identity.signing, time.time, timeout, tls)
        api.nodes.prefer(next(nodes))
        try:
            bus = await verify_bus(api, settings, report_once)
        except UnconfirmedKeyError as error:
            delay = next(delays)
            if time.monotonic() + delay > deadline:
                raise
            wait_log.info("%s", error.message)
            await asyncio.sleep(delay)
        else:
            api.line = EstablishedLine(api.line, bus.replica.fetch_confirmed_ca)
            _remind_admin_of_unconfirmed_key(api, bus.replica)
            return bus


async def verify_bus(
    api: ControlApi, settings: Settings, on_first_contact: Callable[[str], None] | None = None
) -> VerifiedBus:
    """Open `api`, check which bus its node serves, and fetch and verify the directory. A failure closes `api`."""
    await api.open()
    try:
        trust_store = TrustStore(settings.state)
        api.line.was_confirmed = trust_store.has_node_ca
        bus_id = await _fetch_bus_id(api, trust_store, settings)
        _pin_bus(trust_store, bus_id, settings.bus, on_first_contact)
        log_cache = LogCache(trust_store.path, settings.identity, bus_id) if trust_store.path else None
        replica = LogReplica(api, trust_store, bus_id, settings.identity.device, log_cache)
        await replica.sync_directory()
    except BaseException:
        await api.close()
        raise
    return VerifiedBus(api, trust_store, replica)


async def _fetch_bus_id(api: ControlApi, trust_store: TrustStore, settings: Settings) -> str:
    """Ask a node which bus it serves, and set `api.bus` to that id."""
    api.nodes.restore_peers(trust_store.peers)
    if api.nodes.can_fail_over:
        api.bus = settings.bus or trust_store.bus  # lets failover skip nodes of another bus
    view = await api.get_bus()
    if view.bus is None and trust_store.bus is not None:
        raise uninitialized_node_error(api.url)
    bus_id = claimed_bus_id(view)
    api.bus = bus_id
    warn_if_unused(settings.ca or settings.client_cert, api.url, nats_tls=view.nats_tls)
    return bus_id


def _pin_bus(
    trust_store: TrustStore, bus_id: str, expected: str | None, on_first_contact: Callable[[str], None] | None
) -> None:
    """Check `bus_id` against the pinned id and the expected id. If neither exists, trust `bus_id` on first use."""
    first_contact = trust_store.pin_bus(bus_id)
    if expected is not None and expected != bus_id:
        raise WrongBusError(f"this node serves the bus {bus_id}, not {expected}: check the URL and the expected bus id")
    if first_contact and expected is None and on_first_contact is not None:
        on_first_contact(bus_id)


def _remind_admin_of_unconfirmed_key(api: ControlApi, replica: LogReplica) -> None:
    """Warn an admin whose own connection does not use the node's key, and so works without the confirmation."""
    is_unconfirmed = api.advertised_ca not in {None, replica.directory.node_ca}
    if is_unconfirmed and not uses_node_ca(api.url) and replica.directory.is_admin(replica.user):
        log.warning("other machines cannot verify the node's key yet: %s", CONFIRM_ADVICE)
