"""Route certificates: validation, CA separation and reloading."""

import time
from datetime import timedelta
from pathlib import Path

import pytest
from cryptography.x509.oid import ExtendedKeyUsageOID

from tests.support.broker.harness import LogRecorder
from tests.support.pki import LocalCA
from unibus._errors import BrokerUnavailableError, StartupError
from unibus.server.daemon.tls.files import RouteTlsFiles, TlsFiles
from unibus.server.daemon.tls.routes import RouteCertificates


@pytest.fixture
def route_ca(tmp_path: Path) -> LocalCA:
    return LocalCA(tmp_path / "routes", "routes")


@pytest.fixture
def client_ca(tmp_path: Path) -> LocalCA:
    return LocalCA(tmp_path / "clients", "clients")


def load(files: RouteTlsFiles, listener_files: TlsFiles | None = None) -> RouteCertificates:
    return RouteCertificates(files, listener_files, LogRecorder().logger, clock=time.time)


def startup_error(files: RouteTlsFiles, listener_files: TlsFiles | None = None) -> str:
    with pytest.raises(StartupError) as exc_info, load(files, listener_files):
        pass
    return exc_info.value.message


def test_valid_pair_is_kept_in_memory(route_ca: LocalCA, client_ca: LocalCA) -> None:
    chain, key = route_ca.route()
    with load(RouteTlsFiles(chain, key, route_ca.ca), TlsFiles(*client_ca.server(), client_ca.ca)) as certificates:
        assert certificates.broker.cert_and_key.read_bytes().startswith(b"-----BEGIN CERTIFICATE-----")
        assert certificates.broker.settings()["verify"] is True
        assert len(certificates.broker.descriptors) == 2
    assert not Path(certificates.broker.cert_and_key).exists()


def test_invalid_pair_is_rejected(route_ca: LocalCA, client_ca: LocalCA) -> None:
    chain, key = route_ca.route()
    other_key = route_ca.route("other")[1]
    assert "do not match" in startup_error(RouteTlsFiles(chain, other_key, route_ca.ca))
    expired = route_ca.route("late", expires_in=-timedelta(minutes=1))
    assert "has expired" in startup_error(RouteTlsFiles(*expired, route_ca.ca))
    server_only = route_ca.route("half", usages=[ExtendedKeyUsageOID.SERVER_AUTH])
    assert "serverAuth and clientAuth" in startup_error(RouteTlsFiles(*server_only, route_ca.ca))
    assert "not signed by the route CA" in startup_error(RouteTlsFiles(chain, key, client_ca.ca))
    key.chmod(0o640)
    assert "chmod 600" in startup_error(RouteTlsFiles(chain, key, route_ca.ca))
    assert "cannot read --route-tls-key" in startup_error(RouteTlsFiles(chain, key.with_name("none"), route_ca.ca))


def test_client_ca_is_rejected_for_routes(route_ca: LocalCA, client_ca: LocalCA) -> None:
    files = RouteTlsFiles(*route_ca.route(), route_ca.ca)
    assert "dedicated CA" in startup_error(files, TlsFiles(*client_ca.server(), route_ca.ca))


def test_reissued_ca_counts_as_the_same(route_ca: LocalCA, client_ca: LocalCA) -> None:
    files = RouteTlsFiles(*route_ca.route(), route_ca.ca)
    reissued = route_ca.reissue("clients")
    both = client_ca.home / "both.pem"
    both.write_bytes(client_ca.ca.read_bytes() + reissued.read_bytes())
    for ca_file in (reissued, both):
        assert "--tls-client-ca" in startup_error(files, TlsFiles(*client_ca.server(), ca_file))


def test_listener_ca_is_rejected_for_routes(route_ca: LocalCA) -> None:
    files = RouteTlsFiles(*route_ca.route(), route_ca.ca)
    assert "--tls-cert" in startup_error(files, TlsFiles(*route_ca.server(), None))


async def test_failed_reload_keeps_the_old_pair(route_ca: LocalCA, client_ca: LocalCA) -> None:
    chain, key = route_ca.route()
    reloads = []

    async def reload() -> None:
        reloads.append(1)

    async def fail() -> None:
        raise BrokerUnavailableError("not now")

    with load(RouteTlsFiles(chain, key, route_ca.ca)) as certificates:
        before = certificates.broker.cert_and_key.read_bytes()
        chain.write_bytes(client_ca.route()[0].read_bytes())
        await certificates.renew(reload)
        assert "do not match" in certificates.reload_error
        assert (certificates.broker.cert_and_key.read_bytes(), reloads) == (before, [])
        route_ca.route()
        await certificates.renew(reload)
        assert (certificates.reload_error, reloads) == ("", [1])
        assert certificates.broker.cert_and_key.read_bytes() != before
        await certificates.renew(fail)
        assert "not now" in certificates.reload_error
