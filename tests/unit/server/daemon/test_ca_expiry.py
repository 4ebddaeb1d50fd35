"""A node's health warns about the CAs that its certificates depend on, and about no others."""

import os
import time
from contextlib import AsyncExitStack
from datetime import timedelta
from pathlib import Path

import pytest

from tests.support.broker.harness import LogRecorder
from tests.support.pki import HOUR, YEAR, LocalCA
from unibus.crypto.certificates import find_issuer_expiry
from unibus.model.api.health import BrokerStatus, ClusterStatus, Health, HeartbeatStatus, StoreStatus
from unibus.server.daemon.health_report import build_health
from unibus.server.daemon.tls.certificates import CaExpiries, NodeCertificates
from unibus.server.daemon.tls.files import RouteTlsFiles, TlsFiles
from unibus.server.daemon.tls.listeners import ListenerCertificates

DAY = timedelta(days=1)


def days_left(expiry: float | None) -> int | None:
    return None if expiry is None else round((expiry - time.time()) / DAY.total_seconds())


def report(ca_expiries: CaExpiries) -> Health:
    """Return the health of a node whose own route certificate is valid for another year."""
    now = time.time()
    cluster = ClusterStatus(name="trio", route_tls=True, route_tls_not_after=now + YEAR.total_seconds())
    return build_health(
        node="n1",
        version="1",
        uptime=1.0,
        initialized=True,
        store=StoreStatus(engine="kv", durable=True),
        broker=BrokerStatus(ready=True, durable=True, cluster=cluster),
        nodes=HeartbeatStatus(nodes=[]),
        ca_expiries=ca_expiries,
        now=now,
    )


@pytest.mark.parametrize(("root_days", "intermediate_days"), [(3, 30), (30, 3)])
def test_earliest_ca_of_a_path_counts(tmp_path: Path, root_days: int, intermediate_days: int) -> None:
    root = LocalCA(tmp_path, "root", expires_in=root_days * DAY)
    intermediate = LocalCA(tmp_path, "intermediate", expires_in=intermediate_days * DAY, issuer=root)
    leaf = intermediate.route()[0].read_bytes()
    chain = leaf + intermediate.ca.read_bytes()
    assert days_left(find_issuer_expiry(chain, root.ca.read_bytes())) == 3
    assert days_left(find_issuer_expiry(chain + root.ca.read_bytes())) == 3
    assert days_left(find_issuer_expiry(chain)) == intermediate_days
    assert find_issuer_expiry(leaf) is None


def test_only_the_issuing_ca_of_a_rotation_counts(tmp_path: Path) -> None:
    old = LocalCA(tmp_path / "old", expires_in=3 * DAY)
    new = LocalCA(tmp_path / "new")  # the same name, with another key
    bundle = old.ca.read_bytes() + new.ca.read_bytes()
    assert days_left(find_issuer_expiry(old.route()[0].read_bytes(), bundle)) == 3
    assert days_left(find_issuer_expiry(new.route()[0].read_bytes(), bundle)) == 365


def test_renewed_ca_replaces_its_expired_certificate(tmp_path: Path) -> None:
    ca = LocalCA(tmp_path, expires_in=-HOUR)
    leaf = ca.route()[0].read_bytes()
    for bundle in (ca.ca.read_bytes() + ca.renew(), ca.renew() + ca.ca.read_bytes()):
        assert days_left(find_issuer_expiry(leaf, bundle)) == 365
        assert days_left(find_issuer_expiry(leaf + bundle)) == 365
    assert days_left(find_issuer_expiry(leaf + ca.renew(), ca.ca.read_bytes())) == 0  # peers trust only the old one


def test_cross_signed_cas_count_only_on_a_path_to_a_trusted_root(tmp_path: Path) -> None:
    old = LocalCA(tmp_path, "old", expires_in=3 * DAY)
    new = LocalCA(tmp_path, "new")
    chain = new.route()[0].read_bytes() + new.renew(issuer=old) + old.renew(issuer=new)
    assert days_left(find_issuer_expiry(chain, old.ca.read_bytes())) == 3
    assert days_left(find_issuer_expiry(chain, old.ca.read_bytes() + new.ca.read_bytes())) == 365


@pytest.mark.parametrize(
    ("days", "expected"),
    [([3, 365], 3), ([-0.5, 365], 365), ([-0.9, -0.1], 0)],
    ids=["one expires soon", "one is left from a rotation", "all have expired"],
)
def test_next_client_ca_to_expire_counts(tmp_path: Path, days: list[float], expected: int) -> None:
    bundle = tmp_path / "bundle.pem"
    bundle.write_bytes(b"".join(LocalCA(tmp_path, "clients", expires_in=left * DAY).ca.read_bytes() for left in days))
    files = TlsFiles(*LocalCA(tmp_path).server(), bundle)
    with ListenerCertificates(files, LogRecorder().logger, clock=time.time, random=os.urandom) as certificates:
        assert days_left(certificates.find_client_ca_expiry()) == expected


async def test_health_warns_until_the_cas_are_renewed(tmp_path: Path) -> None:
    async def reload_broker() -> None:
        pass

    routes = LocalCA(tmp_path, "routes", expires_in=3 * DAY)
    clients = LocalCA(tmp_path, "clients", expires_in=3 * DAY)
    listener_files = TlsFiles(*LocalCA(tmp_path).server(), clients.ca)
    route_files = RouteTlsFiles(*routes.route(), routes.ca)
    async with AsyncExitStack() as stack:
        certificates = NodeCertificates(listener_files, route_files, stack, LogRecorder().logger)
        health = report(certificates.ca_expiries())
        expiry = f"{routes.certificate.not_valid_after_utc:%FT%TZ}"
        route_warning, client_warning = health.reasons
        assert route_warning.startswith(f"the route certificate's CA expires on {expiry}")
        assert client_warning.startswith("the client CA expires on")
        assert list(health.reason_codes.values()) == ["certificate", "certificate"]
        assert health.route_tls_expires == expiry

        for ca in (routes, clients):
            ca.ca.write_bytes(ca.ca.read_bytes() + ca.renew())
        assert certificates.routes is not None
        await certificates.routes.renew(reload_broker)
        assert report(certificates.ca_expiries()).reasons == [client_warning]

        restarted = NodeCertificates(listener_files, route_files, stack, LogRecorder().logger)
        assert report(restarted.ca_expiries()).status == "ok"
