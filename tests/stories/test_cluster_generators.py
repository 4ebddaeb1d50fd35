"""An operator describes a cluster in `nodes.env`, and generates each node's certificates and settings from it."""

from ipaddress import ip_address
from pathlib import Path

import pytest
from cryptography import x509

from tests.support.cli import CliUser

NODES = """\
CLUSTER_NAME=home
NODE=n1 192.0.2.1 10.9.0.1 root /opt/unibus
NODE=n2 192.0.2.2 10.9.0.2 root /opt/unibus
NODE=n3 192.0.2.3 10.9.0.3 root /opt/unibus
"""


@pytest.fixture
def operator(tmp_path: Path) -> CliUser:
    operator = CliUser(tmp_path)
    operator.write("nodes.env", NODES)
    return operator


def assert_issued(path: Path, authority: Path, address: str) -> None:
    certificate = x509.load_pem_x509_certificate(path.read_bytes())
    certificate.verify_directly_issued_by(x509.load_pem_x509_certificate(authority.read_bytes()))
    names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert x509.IPAddress(ip_address(address)) in names


def test_each_node_gets_certificates_for_clients_and_for_peers(operator: CliUser) -> None:
    operator.run_ok("cluster", "certs")

    for number in (1, 2, 3):
        node = operator.home / f"cluster/out/n{number}"
        assert_issued(node / "server.crt", operator.home / "tls/ca.crt", f"192.0.2.{number}")
        assert_issued(node / "route.crt", operator.home / "cluster/secrets/route-ca.crt", f"10.9.0.{number}")
    operator.run_ok("cluster", "certs", "--check")


def test_settings_name_the_peers_and_hold_no_secret(operator: CliUser) -> None:
    operator.run_ok("cluster", "env")

    settings = (operator.home / "cluster/out/n2/cluster.env").read_text()
    assert "UNIBUS_PUBLIC_URL=https://192.0.2.2:8470\n" in settings
    assert "UNIBUS_ROUTES=nats://10.9.0.1:6250,nats://10.9.0.3:6250\n" in settings
    assert "UNIBUS_BUS_AUTH=enforce\n" in settings
    assert "UNIBUS_KV_REPLICAS=3\n" in settings
    secret = operator.home / "cluster/secrets/cluster.pass"
    assert secret.read_text().strip() not in settings
    assert secret.stat().st_mode & 0o777 == 0o600
