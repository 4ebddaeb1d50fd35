"""Checks each step of connecting to a node, for `unibus doctor`. It changes nothing, locally or on the bus."""

import asyncio
import contextlib
import socket
import ssl
import time
from collections.abc import AsyncIterator, Callable, Iterator
from pathlib import Path
from typing import Literal, NamedTuple

from nats.errors import Error as NatsError
from yarl import URL

from unibus._errors import TlsDowngradedError, WrongBusError, describe_os_error
from unibus._util.addresses import is_loopback
from unibus._util.durations import format_duration
from unibus._util.proxy import proxy_for
from unibus._util.tasks import for_each
from unibus._util.version import full_version
from unibus.client._http.api import ControlApi
from unibus.client._http.bus_id import claimed_bus_id
from unibus.client._http.health import fetch_public_health
from unibus.client._http.line import ALLOW_PLAINTEXT, NodeCaContext, is_exposed, uses_node_ca
from unibus.client._logs.listing import MAX_CONCURRENT_FETCHES, report_invalid
from unibus.client._logs.replica import LogReplica
from unibus.client._logs.unknown_devices import describe_unknown_device, find_unknown_devices
from unibus.client._nats.connection import BrokerConnection, open_connection
from unibus.client._nats.dialer import Dialer, NatsAddress, nats_addresses
from unibus.client._state.trust_store import TrustStore, check_writable
from unibus.client.setup.delivery_probe import probe_delivery
from unibus.crypto.httpsig import MAX_CLOCK_SKEW
from unibus.crypto.identity import IdentityKeys
from unibus.crypto.nats_login import NatsLogin
from unibus.crypto.nkeys import DeviceId
from unibus.errors import (
    CertificateRejectedError,
    NotFoundError,
    UnibusError,
    UnknownUserError,
    UpgradeRequiredError,
    VerificationError,
)
from unibus.model.api.health import BriefHealth, BrokerStatus, Health
from unibus.model.api.schemas import BusView
from unibus.model.directory import Directory
from unibus.model.directory.node_ca import CONFIRM_ADVICE
from unibus.model.sizes import format_size
from unibus.model.store_limits import (
    LARGE_CLUSTER_STORE_BYTES,
    LARGE_INDEXED_STORE_BYTES,
    LARGE_STORE_BYTES,
    SHRINK_ADVICE,
)

CHECKS = (
    "client",
    "dns",
    "tls",
    "http",
    "clock",
    "identity",
    "recovery",
    "state",
    "nats",
    "websocket",
    "broker",
    "storage",
    "backup",
    "users",
)
TIMEOUT = 5.0
MAX_ADVISED_USERS = 3000
_TRANSPORT_FIXES = {
    "nats": "open that port unless it is closed on purpose, or give the node its forwarded address (--nats-advertise)",
    "websocket": "a reverse proxy must pass on the Upgrade header, and a forward proxy must allow CONNECT",
}


class Check(NamedTuple):
    """The outcome of one of `CHECKS`. After a warning or a failure, `detail` ends with the fix."""

    name: str
    status: Literal["ok", "warn", "fail", "skip"]
    detail: str


async def diagnose(
    node: URL, tls: ssl.SSLContext | None, load_identity: Callable[[], IdentityKeys], state: Path, bus: str | None
) -> list[Check]:
    """Return the outcome of every check, skipping checks that depend on a failed check. `bus` is the expected id."""
    results = {check.name: check async for check in _run_checks(node, tls, load_identity, state, bus)}
    return [results.get(name, Check(name, "skip", "depends on a check that failed")) for name in CHECKS]


async def _run_checks(
    node: URL, tls: ssl.SSLContext | None, load_identity: Callable[[], IdentityKeys], state: Path, bus: str | None
) -> AsyncIterator[Check]:
    yield Check("client", "ok", f"unibus {full_version()}")
    yield (dns := await _check_dns(node))
    if dns.status == "fail":
        return
    try:
        _, health = await fetch_public_health(str(node), TIMEOUT, tls)
    except UnibusError as error:
        is_tls = isinstance(error, CertificateRejectedError) or isinstance(error.__cause__, ssl.SSLError)
        yield Check("tls" if is_tls else "http", "fail", error.message)
        return
    if not uses_node_ca(node):  # that CA is checked with the directory
        yield _check_tls(node, health)
    yield _check_http(node, health)
    yield (clock := check_clock(health.time, time.time()))
    if clock.status != "fail":
        async for check in _run_signed_checks(node, tls, load_identity, state, bus):
            yield check


async def _run_signed_checks(
    node: URL,
    tls: ssl.SSLContext | None,
    load_identity: Callable[[], IdentityKeys],
    state: Path,
    bus: str | None,
) -> AsyncIterator[Check]:
    try:
        identity = load_identity()
        api = ControlApi(str(node), identity.signing, time.time, TIMEOUT, tls)
        await api.open()
        try:
            view, bus = await _authenticate(api, bus)
            health = await api.get_health(node)  # only a signed request gets the whole report
            yield _check_http(node, health)  # replaces the earlier result
            yield check_broker(health.broker)
            yield check_backup(health, time.time())
            yield (storage := check_storage(health))
            # In a store that is too large, reading an old frame can stall every room.
            rooms = [] if storage.status == "warn" else (await api.list_rooms("")).rooms
            replica = LogReplica(api, TrustStore(), bus, identity.device)
            directory = await replica.sync_directory()
            if ca_check := _check_node_ca(node, view, directory):
                yield ca_check
            node_ca = await api.get_ca(node)
            state_check = await _check_state(api, state, bus, identity.device)
        finally:
            await api.close()
    except UnknownUserError:
        yield Check("identity", "fail", UnknownUserError().message)
    except UnibusError as error:
        is_tls = isinstance(error, CertificateRejectedError | TlsDowngradedError)
        yield Check("tls" if is_tls else "identity", "fail", error.message)
    else:
        yield Check(
            "identity", "ok", f"{identity.device.nkey[:12]}… is a device of {directory.handle_of(replica.user)}"
        )
        yield _check_users(directory, replica.user)
        if directory.is_backup_user(replica.user):
            checks = [
                Check(name, "skip", "does not apply to a user with the backup role")
                for name in ("recovery", "nats", "websocket")
            ]
        else:
            login = identity.nats_login(bus, replica.user)
            transports = await _check_transports(node, view, tls, node_ca, login, replica.user, rooms)
            checks = [_check_recovery(directory, replica.user), *transports]
        for check in (state_check, *checks, *_check_unknown_devices(directory, identity.device, state)):
            yield check


async def _check_dns(node: URL) -> Check:
    proxy = proxy_for(node)
    host = (proxy or node).raw_host
    name = host if proxy is None else f"the proxy {host}"
    try:
        answers = await asyncio.get_running_loop().getaddrinfo(host, None, type=socket.SOCK_STREAM)
    except (OSError, UnicodeError) as error:
        cause = describe_os_error(error) if isinstance(error, OSError) else "invalid name"
        return Check("dns", "fail", f"cannot resolve {name}: {cause}; check the spelling and your DNS or VPN")
    return Check("dns", "ok", f"{name} resolves to {', '.join(dict.fromkeys(str(answer[4][0]) for answer in answers))}")


def _check_http(node: URL, health: Health | BriefHealth) -> Check:
    name = "a node" if isinstance(health, BriefHealth) else f"the node {health.node}, version {health.full_version}"
    if isinstance(health, Health) and "overloaded" in health.reason_codes.values():
        return Check("http", "warn", f"{node} is {name}; it cannot keep up: see unibus health --url {node}")
    if health.status != "ok":
        return Check("http", "warn", f"{node} is {name}; it is {health.status}: see unibus health --url {node}")
    if isinstance(health, Health) and health.failover_problem:
        return Check("http", "warn", f"{node} is {name}; {health.failover_problem}")
    return Check("http", "ok", f"{node} is {'a healthy node' if isinstance(health, BriefHealth) else name}")


def _check_tls(node: URL, health: Health | BriefHealth) -> Check:
    if node.scheme == "https":
        is_proxied = isinstance(health, BriefHealth) or health.tls_proxy or health.tls_expires is None
        return Check("tls", "ok", f"the certificate is trusted; TLS ends at {'a proxy' if is_proxied else 'the node'}")
    if is_loopback(node.host or ""):
        return Check("tls", "skip", "not used on loopback")
    return Check("tls", "warn", f"the network can read metadata and forge responses; unset {ALLOW_PLAINTEXT}")


def _check_node_ca(node: URL, view: BusView, directory: Directory) -> Check | None:
    """Return the result that replaces that of `_check_tls`, once the directory is verified."""
    if uses_node_ca(node):
        return Check("tls", "ok", "encrypted with the node's own key, which an admin has confirmed")
    if view.ca is None or is_exposed(node):
        return None
    if view.ca != directory.node_ca:
        return Check("tls", "warn", f"other machines cannot verify the node's key yet: {CONFIRM_ADVICE}")
    return Check("tls", "ok", "an admin has confirmed the node's own key, so other machines can verify it")


def check_clock(node_time: float | None, now: float) -> Check:
    """Compare the node's clock with this machine's, both in Unix seconds."""
    if node_time is None:
        return Check("clock", "skip", "the node does not report its time")
    skew = abs(now - node_time)
    if skew < MAX_CLOCK_SKEW / 2:
        return Check("clock", "ok", f"within {max(skew, 1):.0f} s of the node")
    detail = f"{skew:.0f} s {'ahead of' if now > node_time else 'behind'} the node, and the limit is {MAX_CLOCK_SKEW} s"
    return Check("clock", "fail" if skew > MAX_CLOCK_SKEW else "warn", f"{detail}; enable NTP on both machines")


def check_broker(broker: BrokerStatus) -> Check:
    """Pass on the node's warnings about its nats-server. Only the node knows which series its release has tested."""
    if broker.version_warnings is None:
        return Check("broker", "skip", "the node does not report whether its nats-server is tested")
    if broker.version_warnings:
        return Check("broker", "warn", "; ".join(broker.version_warnings))
    return Check("broker", "ok", f"nats-server {broker.version}")


def check_storage(health: Health) -> Check:
    """Warn if the bus stores so many messages that reading them can stall all senders."""
    stored_bytes = health.broker.stored_bytes
    indexes = health.broker.indexes
    if stored_bytes is None:
        return Check("storage", "skip", "the node does not report the size of its messages")
    detail = f"the bus stores {format_size(stored_bytes)} of messages"
    if indexes and indexes.problem:
        return Check("storage", "warn", f"{detail}, and reading them can stall every room, because {indexes.problem}")
    if indexes:
        limit = LARGE_INDEXED_STORE_BYTES if health.cluster is None else LARGE_CLUSTER_STORE_BYTES
        risk = "which is more than was tested, and recovery or a backup can take hours"
    else:
        limit = LARGE_STORE_BYTES
        risk = "so a crash, a purge or a read of old messages can stall every room"
    if stored_bytes <= limit:
        return Check("storage", "ok", detail)
    return Check("storage", "warn", f"{detail}, {risk}; {SHRINK_ADVICE} or a separate bus (docs/how-to/second-bus.md)")


def check_backup(health: Health, now: float) -> Check:
    """Warn if a single node has never sent a backup. `now` is in Unix seconds."""
    if health.last_backup is None:
        return Check("backup", "skip", "applies only to admins")
    if health.last_backup:
        age = format_duration(max(0, now - health.last_backup))
        return Check("backup", "ok", f"this node last sent a backup {age} ago")
    if health.cluster:
        return Check("backup", "skip", "this node has never sent a backup, but another node of its cluster may have")
    return Check("backup", "warn", "this node has never been backed up; see docs/how-to/backup-and-restore.md")


async def _authenticate(api: ControlApi, expected_bus: str | None) -> tuple[BusView, str]:
    """Send a signed request, and return the bus's description and its id."""
    view = await api.get_bus()
    api.nodes.update([])  # a failover would hide this node's problem
    bus = api.bus = claimed_bus_id(view)
    if expected_bus not in {None, bus}:
        raise WrongBusError(f"this node serves the bus {bus}, not {expected_bus}; check the URL and the profile")
    await api.list_rooms("")
    return view, bus


def _check_users(directory: Directory, user: str) -> Check:
    detail = f"the bus has {len(directory.users):,} users, counting revoked ones"
    if not directory.is_admin(user):
        return Check("users", "skip", "applies only to admins")
    if len(directory.users) <= MAX_ADVISED_USERS:
        return Check("users", "ok", detail)
    advice = "put further machines on another bus (docs/capacity.md)"
    return Check("users", "warn", f"{detail}, and each new client downloads and verifies them all; {advice}")


def _check_recovery(directory: Directory, user: str) -> Check:
    if directory.recovery_key(user) is not None:
        return Check("recovery", "ok", "you have a recovery code")
    if directory.is_admin(user):
        return Check(
            "recovery",
            "warn",
            "an admin who loses all devices cannot regain access without a recovery code; run unibus recovery new",
        )
    return Check("recovery", "skip", "no recovery code; unibus recovery new creates one")


def _check_unknown_devices(directory: Directory, device: DeviceId, state: Path) -> Iterator[Check]:
    """Yield the warnings that replace the results of `identity` and `recovery`."""
    known: set[str] = set()
    with contextlib.suppress(UnibusError):  # `_check_state` reports an unusable state file
        known = TrustStore(state).known_devices
    unknown = find_unknown_devices(directory, device, known)
    for name, is_recovery in (("identity", False), ("recovery", True)):
        if texts := [describe_unknown_device(directory, item) for item in unknown if item.is_recovery == is_recovery]:
            yield Check(name, "warn", ". ".join(texts))


async def _check_state(api: ControlApi, path: Path, bus: str, device: DeviceId) -> Check:
    """Verify the node's logs against the state file as other commands do, but without saving it."""

    async def sync_room(room: str) -> None:
        with contextlib.suppress(NotFoundError), report_invalid(room, skip):  # not found: no longer a member
            await replica.sync_room(room)

    def skip(_room: str, error: UnibusError) -> None:
        if isinstance(error, VerificationError):
            raise error
        too_new.append(error.message)

    too_new: list[str] = []
    try:
        trust_store = TrustStore(path)
        trust_store.detach()
        check_writable(path)
        trust_store.pin_bus(bus)
        replica = LogReplica(api, trust_store, bus, device)
        await replica.sync_directory()
        await for_each(sync_room, trust_store.joined_rooms(), MAX_CONCURRENT_FETCHES)
    except UnibusError as error:
        return Check("state", "fail", error.message)
    if too_new:
        return Check("state", "warn", "; ".join(sorted(too_new)))
    return Check("state", "ok", f"{path} is writable and agrees with the node's logs")


async def _check_transports(
    node: URL,
    view: BusView,
    tls: ssl.SSLContext | None,
    node_ca: NodeCaContext | None,
    login: NatsLogin,
    user: str,
    rooms: list[str],
) -> list[Check]:
    cleartext = "not used, because it would be cleartext"
    checks = {
        "nats": Check("nats", "skip", cleartext),
        "websocket": Check("websocket", "skip", cleartext if view.nats_relay else "disabled by --nats-relay"),
    }
    try:
        addresses = nats_addresses(node, view, tls, node_ca=node_ca)
    except TlsDowngradedError as error:
        return [Check("nats", "fail", f"{error.message}; start it with --nats-relay on"), checks["websocket"]]
    attempts = (_try_transport(address, login, user, rooms) for address in addresses)
    failures = await asyncio.gather(*attempts)
    for address, failure in zip(addresses, failures, strict=True):
        name = "websocket" if address.is_websocket else "nats"
        if isinstance(failure, UpgradeRequiredError):
            checks[name] = Check(name, "fail", failure.message)
        elif failure:
            checks[name] = Check(name, "fail" if all(failures) else "warn", f"{failure}; {_TRANSPORT_FIXES[name]}")
        else:
            checks[name] = Check(name, "ok", f"logged in at {address}")
    return list(checks.values())


async def _try_transport(
    address: NatsAddress, login: NatsLogin, user: str, rooms: list[str]
) -> str | UpgradeRequiredError | None:
    """Return why logging in fails, the error if no frame of `rooms` can be parsed, or None if both work."""

    async def connect(address: NatsAddress, _on_challenge: Callable[[], None]) -> BrokerConnection:
        return await open_connection(
            login,
            address.url,
            address.tls,
            proxy=address.proxy,
            rooms=frozenset(),
            writable_rooms=frozenset(),
            on_event=lambda _: None,
        )

    dialer = Dialer(connect)
    try:
        async with asyncio.timeout(TIMEOUT):
            _, connection = await dialer.dial([address])
    except NatsError, OSError, UnibusError:
        return dialer.failure
    try:
        await probe_delivery(connection, user, rooms)
    except UpgradeRequiredError as error:
        return error
    finally:
        await connection.close()
    return None
