"""Runs every command of the runbook verbatim against test hosts.

The hosts use the addresses in the `nodes.env` template. Each test covers one section and checks that it ran all of that
section's commands. The tests depend on running in order.
"""

import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.support.paths import ROOT
from tests.support.user_manager import wait_until
from tests.system.deploy.checkout import Operator, build_bundle, commit
from tests.system.deploy.hosts import HostAddresses, Hosts
from tests.system.deploy.runbook import parse_commands

pytestmark = [pytest.mark.deploy, pytest.mark.timeout(900)]

RUNBOOK = parse_commands((ROOT / "deploy/cluster/README.md").read_text())
ADDRESSES = {
    "magnus": HostAddresses("192.0.2.7", "10.9.0.1"),
    "homer": HostAddresses("141.94.69.66", "10.9.0.2"),
    "datardos": HostAddresses("51.91.100.142", "10.9.0.3"),
    "new-homer": HostAddresses("203.0.113.9", "10.9.0.4"),
}
EXAMPLE_LOGIN = "root@51.91.100.142"


class SectionRunner:
    """Runs only the commands of one runbook section, and tracks those that remain."""

    def __init__(self, operator: Operator, section: str) -> None:
        self.operator, self.remaining = operator, list(RUNBOOK[section])

    def __call__(self, command: str, status: int = 0, **substitutions: str) -> str:
        """Run a command with its placeholders substituted, and return its output."""
        self.remaining.remove(command)
        for placeholder, replacement in substitutions.items():
            command = command.replace(placeholder.replace("_", "-"), replacement)
        name, is_setting, value = command.removeprefix("export ").partition("=")
        if is_setting and command.startswith("export "):
            self.operator.environment[name] = value.replace("$PWD", str(self.operator.checkout))
            return ""
        result = self.operator.run(command)
        assert result.returncode == status, f"{command}: {result.stdout}{result.stderr}"
        return result.stdout + result.stderr

    def on_each(self, command: str, *hosts: str) -> None:
        """Run an ssh command against each of the hosts."""
        self.remaining.remove(command)
        for host in hosts:
            self.operator.run_ok(command.replace(EXAMPLE_LOGIN, f"root@{ADDRESSES[host].public}"))


@pytest.fixture(scope="module")
def operator(source: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Operator]:
    home = tmp_path_factory.mktemp("operator")
    with Hosts(home / "hosts", ADDRESSES) as hosts:
        yield Operator(home, source / "origin", source / "bundle", hosts)


@contextmanager
def section(operator: Operator, title: str) -> Iterator[SectionRunner]:
    """Yield a runner for one section, then assert that all its commands were run."""
    runner = SectionRunner(operator, title)
    yield runner
    assert runner.remaining == []


def edit_nodes_file(operator: Operator, placeholder: str, value: str) -> None:
    nodes = operator.base / "cluster" / "nodes.env"
    nodes.write_text(nodes.read_text().replace(placeholder, value))


def connections(operator: Operator, name: str, port: int) -> set[str]:
    """Return a host's established connections on a port, as pairs of endpoints."""
    port_filter = f"'( sport = :{port} or dport = :{port} )'"
    lines = operator.hosts.run_on(name, f"ss -H -n -t state established {port_filter}").splitlines()
    return {" ".join(sorted(line.split()[2:4])) for line in lines}


def serial(operator: Operator, name: str) -> str:
    """Return the serial number of a node's HTTPS certificate."""
    connect = f"openssl s_client -connect {ADDRESSES[name].public}:8470 </dev/null 2>/dev/null"
    return operator.run_ok(f"{connect} | openssl x509 -noout -serial").stdout


def test_prerequisites(operator: Operator) -> None:
    with section(operator, "Prerequisites") as run:
        error = operator.run_error(".venv/bin/unibus cluster nodes")
        assert len(re.findall(r"<[A-Z_]+>", error)) == 4
        edit_nodes_file(operator, "<MAGNUS_PUBLIC_ADDRESS>", ADDRESSES["magnus"].public)
        for name in ("magnus", "homer", "datardos"):
            edit_nodes_file(operator, f"<{name.upper()}_WIREGUARD_ADDRESS>", ADDRESSES[name].wireguard)
        run("make .venv/.installed")
        assert ADDRESSES["datardos"].wireguard in run(".venv/bin/unibus cluster nodes")


def test_generate_files(operator: Operator) -> None:
    with section(operator, "Generate certificates and settings") as run:
        run("deploy/cluster/generate-cluster-certs")
        run("deploy/cluster/generate-cluster-certs --check")
        run("deploy/cluster/generate-cluster-env")


def test_install(operator: Operator) -> None:
    with section(operator, "Install") as run:
        assert "nothing was changed" in run("deploy/cluster/deploy-cluster")
        assert "nothing was started" in run("deploy/cluster/deploy-cluster --yes")


def test_start_cluster(operator: Operator) -> None:
    with section(operator, "Start the cluster") as run:
        assert "nothing was changed" in run(".venv/bin/unibus cluster roll")
        run("ssh root@51.91.100.142 systemctl enable --now membershipd-cluster")
        assert run(".venv/bin/unibus cluster roll --yes").count("HUMAN") == 2  # one is up already
        status = run("ssh root@51.91.100.142 systemctl status membershipd-cluster")
        assert "active (running)" in status
        assert 'Status: "' in status
        run("export UNIBUS_URL=https://51.91.100.142:8470,https://141.94.69.66:8470")
        run("export UNIBUS_CA=$PWD/deploy/tls/ca.crt")
        read = "ssh root@51.91.100.142 cat /var/lib/unibus/bootstrap-token"
        init = ".venv/bin/unibus --url https://51.91.100.142:8470 init YOUR-HANDLE --token-file -"
        run(f"{read} | {init}", YOUR_HANDLE="ada")
        assert "ada" in run(".venv/bin/unibus user list")


def test_verify(operator: Operator) -> None:
    with section(operator, "Verify") as run:
        run(".venv/bin/unibus posture --require-ha deploy/cluster/nodes.env")
        run("deploy/cluster/generate-cluster-certs --check")
    for row in operator.run_ok(".venv/bin/unibus posture --require-ha deploy/cluster/nodes.env").stdout.splitlines()[
        1:
    ]:
        assert "enforce" in row


def test_backup(operator: Operator) -> None:
    operator.run_ok(".venv/bin/unibus room create ops && .venv/bin/unibus send ops 'before the backup'")
    with section(operator, "Back up") as run:
        run(".venv/bin/unibus backup bus.backup")


def test_upgrade(operator: Operator) -> None:
    package = operator.origin / "src/unibus/__init__.py"
    package.write_text(package.read_text() + "\n# newer\n")
    commit(operator.origin, "newer")
    with section(operator, "Upgrade, or change a setting") as run:
        run("git pull && make .venv/.installed")
        build_bundle(operator.checkout)
        assert run("deploy/cluster/deploy-cluster --yes").count("HUMAN") == 9
        output = run(".venv/bin/unibus cluster roll --yes")
    assert [line for line in output.splitlines() if line.startswith("HUMAN")] == [
        f"HUMAN  {name}: restart" for name in ("magnus", "homer", "datardos")
    ]
    for name in ("magnus", "homer", "datardos"):
        pid = operator.hosts.run_on(name, "systemctl show membershipd-cluster --value --property MainPID").strip()
        release = operator.hosts.run_on(name, "basename $(readlink /opt/unibus/current)").strip()
        assert release in operator.hosts.run_on(name, f"tr '\\0' '\\n' </proc/{pid}/cmdline; ls -l /proc/{pid}/exe")
        assert "# newer" in operator.hosts.run_on(
            name, "cat /opt/unibus/current/venv/lib/python*/site-packages/unibus/__init__.py"
        )
    assert "ada" in operator.run_ok(".venv/bin/unibus user list").stdout


def test_renew_certificates(operator: Operator) -> None:
    names = ("magnus", "homer", "datardos")
    old_serials = {name: serial(operator, name) for name in names}
    routes = {name: connections(operator, name, 6250) for name in names}
    assert all(routes.values())
    pids = {name: operator.hosts.run_on(name, "pgrep -x nats-server") for name in names}
    with section(operator, "Renew the certificates") as run:
        run("deploy/cluster/generate-cluster-certs --renew")
        run("deploy/cluster/deploy-cluster --yes")
        run.on_each("ssh root@51.91.100.142 systemctl reload membershipd-cluster", *names)
    for name in names:
        assert serial(operator, name) not in old_serials.values()
    assert routes == {name: connections(operator, name, 6250) for name in names}
    assert pids == {name: operator.hosts.run_on(name, "pgrep -x nats-server") for name in names}
    assert operator.wait_healthy()


def test_rotate_secret(operator: Operator) -> None:
    secret = operator.base / "cluster/secrets/cluster.pass"
    old = secret.read_text()
    with section(operator, "Replace the secret") as run:
        run("deploy/cluster/generate-cluster-env --new-secret")
        run("deploy/cluster/deploy-cluster --yes")
        # each step and its command
        assert run(".venv/bin/unibus cluster roll --new-secret --yes").count("restart") == 6
    assert secret.read_text() != old
    for name in ("magnus", "homer", "datardos"):
        assert operator.hosts.run_on(name, "cat /opt/unibus/cluster.pass") == secret.read_text()
    assert operator.wait_healthy()
    operator.run_ok(".venv/bin/unibus send ops 'under a new secret'")


def test_replace_dead_node(operator: Operator) -> None:
    operator.hosts.destroy("homer")
    new, old = ADDRESSES["new-homer"], ADDRESSES["homer"]
    operator.environment["EDITOR"] = f"sed -i -e s/{old.public}/{new.public}/ -e s/{old.wireguard}/{new.wireguard}/"
    operator.run_ok(".venv/bin/unibus send ops 'two of three'")
    with section(operator, "Replace a dead node") as run:
        run("$EDITOR deploy/cluster/nodes.env")
        run("deploy/cluster/generate-cluster-certs --renew")
        run("deploy/cluster/generate-cluster-env")
        run("deploy/cluster/deploy-cluster --node homer --yes")
        assert run(".venv/bin/unibus cluster roll --yes").count("HUMAN") == 1
        run("deploy/cluster/deploy-cluster --yes")
        assert run(".venv/bin/unibus cluster roll --yes").count("HUMAN") == 2
    assert operator.wait_healthy()
    operator.environment["UNIBUS_URL"] = f"https://{new.public}:8470"
    read = operator.run_ok(".venv/bin/unibus tail ops --since start --count 3").stdout
    assert "before the backup" in read
    assert "two of three" in read


def test_restore_backup(operator: Operator) -> None:
    with section(operator, "Restore from a backup") as run:
        stop = "ssh root@51.91.100.142 'systemctl stop membershipd-cluster; mv /var/lib/unibus /var/lib/unibus-old'"
        run.on_each(stop, "magnus", "new-homer", "datardos")
        assert run(".venv/bin/unibus cluster roll --yes").count("HUMAN") == 3
        run("ssh root@51.91.100.142 'install -m 600 -o unibus /dev/stdin /var/lib/unibus/bus.backup' < bus.backup")
        run("ssh root@51.91.100.142 'echo UNIBUS_IMPORT=/var/lib/unibus/bus.backup > /opt/unibus/import.env'")
        run("ssh root@51.91.100.142 systemctl restart membershipd-cluster")
        operator.environment["UNIBUS_URL"] = f"https://{ADDRESSES['magnus'].public}:8470"
        health = ".venv/bin/unibus --json health"
        wait_until(lambda: "the bus was just restored" in operator.run(health).stdout, "the import", 90)
        wait_until(lambda: operator.run(".venv/bin/unibus user list").returncode == 0, "the minute after a restore", 90)
        operator.wait_healthy()
        run(".venv/bin/unibus posture --require-ha deploy/cluster/nodes.env")
        run("ssh root@51.91.100.142 rm /opt/unibus/import.env /var/lib/unibus/bus.backup")
    assert "before the backup" in operator.run_ok(".venv/bin/unibus tail ops --since start --count 1").stdout


def test_failure_drill(operator: Operator) -> None:
    with section(operator, "Test failover") as run:
        run("ssh root@51.91.100.142 systemctl stop membershipd-cluster")
        assert ADDRESSES["datardos"].public in run(".venv/bin/unibus posture --require-ha deploy/cluster/nodes.env", 1)
        run(".venv/bin/unibus send ROOM 'two of three'", ROOM="ops")
        assert run(".venv/bin/unibus cluster roll --yes").count("HUMAN") == 1
        run(".venv/bin/unibus posture --require-ha deploy/cluster/nodes.env")


def test_scale_replicas(operator: Operator) -> None:
    for name in operator.hosts.running:
        operator.hosts.run_on(name, "systemctl stop membershipd-cluster; rm -rf /var/lib/unibus")
    edit_nodes_file(operator, "KV_REPLICAS=3", "KV_REPLICAS=1")
    operator.run_ok("deploy/cluster/generate-cluster-env && deploy/cluster/deploy-cluster --yes --cluster-is-stopped")
    operator.run_ok(".venv/bin/unibus cluster roll --yes")
    operator.environment |= {"UNIBUS_IDENTITY": f"{operator.home}/bob.nk", "UNIBUS_URL": "https://51.91.100.142:8470"}
    token = operator.hosts.run_on("datardos", "cat /var/lib/unibus/bootstrap-token").strip()
    operator.run_ok(f"echo {token} | .venv/bin/unibus init bob --token-file -")
    assert '"ha":false' in operator.run_ok(".venv/bin/unibus --json health").stdout.replace(" ", "")
    with section(operator, "Scale to three replicas") as run:
        run(".venv/bin/unibus cluster scale --replicas 3")
        operator.wait_healthy()
        run(".venv/bin/unibus posture --require-ha deploy/cluster/nodes.env")
        operator.environment["EDITOR"] = "sed -i s/KV_REPLICAS=1/KV_REPLICAS=3/"
        run("$EDITOR deploy/cluster/nodes.env")
        run("deploy/cluster/generate-cluster-env")
        assert run("deploy/cluster/deploy-cluster --yes").count("HUMAN") == 6
    health = operator.run_ok(".venv/bin/unibus --json health").stdout.replace(" ", "")
    assert '"ha":true' in health
    assert '"replicas":3' in health
