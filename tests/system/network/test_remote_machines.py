"""A cluster, a whole server and a node with an external nats-server, used from another network namespace."""

import os
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.broker.external import jetstream_config
from tests.support.cli import DAEMON, CliUser
from tests.support.cli_devices import history
from tests.support.lan import MDNS_NAME, NODE_ADDRESS, Lan, open_lan
from tests.support.polling import wait_until
from tests.support.server import Server
from tests.system.network.test_encrypted_line import ROOM, check_tls, create_bus, run_job, start_worker
from unibus.deploy import local
from unibus.server.broker.process import binary

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]
NODES = [local.LocalNode(f"n{n}", 8470 + n, 4250 + n, 6250 + n, NODE_ADDRESS) for n in (1, 2, 3)]
SECRETS = (b"ada-lovelace", b"bob-kahn", b"secret-", b"signature", b"connect {")


@pytest.fixture
def lan(tmp_path: Path) -> Iterator[Lan]:
    with open_lan(tmp_path) as lan:
        yield lan


def start_cluster(lan: Lan, base: Path, *, tls: bool) -> None:
    local.prepare(base, NODES, now=time.time(), random=os.urandom)
    for node in NODES:
        environment = dict(local.environment(base, NODES, node))
        if not tls:
            del environment["UNIBUS_TLS_CERT"], environment["UNIBUS_TLS_KEY"]
            environment["UNIBUS_PUBLIC_URL"] = node.url.replace("https:", "http:")
        lan.start("node", DAEMON, **environment)


def wait_healthy(lan: Lan, user: CliUser) -> None:
    wait_until(lambda: user.run("health").status == 0, (lan.directory / "node.log").read_text)


def find_secrets(lan: Lan, packets: Path) -> list[bytes]:
    """End a recording, and return what it gives away."""
    lan.shell("lan", f"bash -c 'echo end-of-recording >/dev/udp/{NODE_ADDRESS}/9'")
    wait_until(lambda: b"end-of-recording" in packets.read_bytes())
    return [secret for secret in SECRETS if secret in packets.read_bytes().lower()]


def invite_and_send(admin: CliUser, newcomer: CliUser) -> None:
    newcomer.run_ok("join", admin.run_json("user", "invite", "--handle", "bob-kahn")[0]["token"])
    admin.run_ok("room", "add", ROOM, "bob-kahn")
    newcomer.run_quiet("send", ROOM, "hello")
    assert history(admin, ROOM) == ["hello"]
    assert check_tls(newcomer)[0] == "ok"


def test_cluster_with_its_certificates(lan: Lan, tmp_path: Path) -> None:
    packets = lan.record()
    start_cluster(lan, tmp_path, tls=True)
    ada, bob = lan.user("ada"), lan.user("bob")
    ada.environment |= {"UNIBUS_URL": NODES[0].url, "UNIBUS_CA": str(local.client_ca_path(tmp_path))}
    del bob.environment["UNIBUS_URL"]  # the invite has the address and the CA
    wait_healthy(lan, ada)
    create_bus(ada, local.data_dir(tmp_path, NODES[0]))
    invite_and_send(ada, bob)
    start_worker(ada)
    run_job(ada, "job")
    assert find_secrets(lan, packets) == []


def test_cluster_without_tls_is_refused(lan: Lan, tmp_path: Path) -> None:
    packets = lan.record()
    start_cluster(lan, tmp_path, tls=False)
    ada = lan.user("ada")
    ada.environment["UNIBUS_URL"] = NODES[0].url.replace("https:", "http:")
    wait_healthy(lan, ada)
    data_dir = local.data_dir(tmp_path, NODES[0])
    token_file = data_dir / "bootstrap-token"
    refusal = ada.run_error("init", "ada-lovelace", "--token-file", str(token_file))
    assert "offers no encryption" in refusal
    assert "give a cluster or a reverse proxy an https:// address" in refusal
    assert "other machines refuse a cluster without TLS" in (tmp_path / "node.log").read_text()
    assert find_secrets(lan, packets) == []
    assert token_file.read_bytes().strip() not in packets.read_bytes()

    ada.environment["UNIBUS_ALLOW_PLAINTEXT"] = "1"
    create_bus(ada, data_dir)
    ada.run_quiet("send", ROOM, "cleartext on request")


def test_whole_server_behind_caddy(lan: Lan, tmp_path: Path) -> None:
    packets = lan.record()
    server = Server(tmp_path / "server")
    server.create_bus()
    owner = server.shell
    owner.program = lan.user("server", "node").program
    bob = lan.user("bob")
    bob.environment["UNIBUS_URL"] = f"https://{MDNS_NAME}:{server.ports.https}/bus"
    bob.environment["UNIBUS_CA"] = str(server.layout.serve_dir / "caddy/pki/authorities/local/root.crt")
    with server.running("--domain", MDNS_NAME):
        wait_until(lambda: bob.run("health", "--brief").status == 0, lambda: server.log)
        owner.run_ok("room", "create", ROOM)
        invite_and_send(owner, bob)
    assert find_secrets(lan, packets) == []


def test_external_nats_server(lan: Lan, tmp_path: Path) -> None:
    packets = lan.record()
    data_dir = tmp_path / "data"
    settings = lan.user("operator", "node").run_ok("nats-config", "--data-dir", str(data_dir))
    config = tmp_path / "nats-server.conf"
    config.write_text(f"listen: 127.0.0.1:4222\n{jetstream_config(tmp_path)}{settings}")
    lan.start("node", binary.find(None), "-c", config)
    ada, bob = lan.user("ada"), lan.user("bob")
    with lan.run_node(data_dir, "--nats-url", "nats://127.0.0.1:4222"):
        create_bus(ada, data_dir)
        invite_and_send(ada, bob)
    assert find_secrets(lan, packets) == []
