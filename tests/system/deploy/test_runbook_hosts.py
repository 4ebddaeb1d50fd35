"""Runs every command of the runbook verbatim against test hosts.

The hosts use the runbook's example addresses. Each test covers one section and checks that it ran all of that
section's commands. The tests that use the fixture `operator` depend on running in order.
"""

import json
import re
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.support.paths import ROOT
from tests.support.polling import wait_until
from tests.system.deploy.checkout import Operator, commit
from tests.system.deploy.hosts import HostAddresses, Hosts
from tests.system.deploy.runbook import parse_commands

pytestmark = [pytest.mark.deploy, pytest.mark.timeout(900)]

RUNBOOK = parse_commands((ROOT / "deploy/cluster/README.md").read_text())
ADDRESSES = {
    "magnus": HostAddresses("192.0.2.1", "10.9.0.1"),
    "homer": HostAddresses("192.0.2.2", "10.9.0.2"),
    "datardos": HostAddresses("192.0.2.3", "10.9.0.3"),
    "new-homer": HostAddresses("203.0.113.9", "10.9.0.4"),
}
NAMES = ("magnus", "homer", "datardos")
EXAMPLE_LOGIN = "root@192.0.2.3"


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
            self.operator.environment[name] = self.operator.run_ok(f"printf %s {value}").stdout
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
        operator = Operator(home, source, hosts)
        operator.copy_release(source)
        yield operator


@contextmanager
def section(operator: Operator, title: str) -> Iterator[SectionRunner]:
    """Yield a runner for one section, then assert that all its commands were run."""
    runner = SectionRunner(operator, title)
    yield runner
    assert runner.remaining == []


def edit_nodes_file(operator: Operator, placeholder: str, value: str) -> None:
    nodes = operator.base / "cluster" / "nodes.local.env"
    nodes.write_text(nodes.read_text().replace(placeholder, value))


def host_steps(output: str) -> list[str]:
    """Return the steps on hosts in the output of `cluster up`, without their file names."""
    steps = re.findall(r"^(\S+) +((?:would )?(?:upload \w+|install|start|restart|stop))\b", output, re.MULTILINE)
    return [" ".join(step) for step in steps]


def connections(operator: Operator, name: str, port: int) -> set[str]:
    """Return a host's established connections on a port, as pairs of endpoints."""
    port_filter = f"'( sport = :{port} or dport = :{port} )'"
    lines = operator.hosts.run_on(name, f"ss -H -n -t state established {port_filter}").splitlines()
    return {" ".join(sorted(line.split()[2:4])) for line in lines}


def serial(operator: Operator, name: str) -> str:
    """Return the serial number of a node's HTTPS certificate."""
    connect = f"openssl s_client -connect {ADDRESSES[name].public}:8470 </dev/null 2>/dev/null"
    return operator.run_ok(f"{connect} | openssl x509 -noout -serial").stdout


def replica_counts(operator: Operator) -> list[int]:
    streams = json.loads(operator.run_ok("unibus --json health").stdout)["cluster"]["streams"]
    return [stream["replicas"] for stream in streams.values()]


@contextmanager
def keep_sending(operator: Operator, room: str = "load") -> Iterator[None]:
    """Send numbered messages to a new room meanwhile. Then assert that each send succeeded, and was stored once."""
    stop = threading.Event()
    sent: list[str] = []

    def send() -> None:
        while not stop.wait(3):
            sent.append(f"number {len(sent)}")
            operator.run_ok(f"unibus send {room} '{sent[-1]}'")

    operator.run_ok(f"unibus room create {room}")
    with ThreadPoolExecutor(1) as pool:
        sending = pool.submit(send)
        try:
            yield
        finally:
            stop.set()
    sending.result()
    assert read_texts(operator, room) == sent


def read_texts(operator: Operator, room: str) -> list[str]:
    lines = operator.run_ok(f"unibus --json tail {room} --since start --no-follow").stdout.splitlines()
    return [json.loads(line)["text"] for line in lines]


def test_prerequisites(operator: Operator) -> None:
    error = operator.run_error(".venv/bin/unibus cluster up --yes")
    assert len(re.findall(r"<[A-Z_]+>", error)) == 4
    edits = [f"-e s/<{name.upper()}_WIREGUARD_ADDRESS>/{ADDRESSES[name].wireguard}/" for name in NAMES]
    template = re.findall(r"^NODE=(\S+) +(\S+)", (operator.base / "cluster/nodes.env").read_text(), re.MULTILINE)
    edits += [f"-e s/{address}/{ADDRESSES[name].public}/" for name, address in template]
    operator.environment["EDITOR"] = f"sed -i {' '.join(edits)}"
    with section(operator, "Prerequisites") as run:
        run("make install")
        run("export PATH=$PWD/.venv/bin:$PATH")
        run("cp deploy/cluster/nodes.env deploy/cluster/nodes.local.env")
        run("$EDITOR deploy/cluster/nodes.local.env")


def test_create_cluster(operator: Operator) -> None:
    with section(operator, "Create the cluster") as run:
        preview = host_steps(run("unibus cluster up"))
        assert all(operator.hosts.run_on(name, "ls /opt/unibus") == "releases\n" for name in NAMES)
        output = run("unibus cluster up --yes --admin YOUR-HANDLE", YOUR_HANDLE="ada")
        invite = run("unibus user invite")
    assert host_steps(output) == [step.replace("would ", "") for step in preview]
    assert host_steps(output)[9:] == [f"{name} start" for name in NAMES]
    assert "you are ada" in output
    operator.run_ok(f"{invite.strip()} --handle cyd --profile cyd")
    assert host_steps(operator.run_ok("unibus cluster up --yes --admin ada").stdout) == []


def test_verify(operator: Operator) -> None:
    with section(operator, "Verify") as run:
        assert run("unibus cluster posture --require-ha deploy/cluster/nodes.local.env").count("enforce") == 3
        run("unibus cluster certs --check")
        status = run("ssh root@192.0.2.3 systemctl status membershipd-cluster")
    assert "active (running)" in status
    assert 'Status: "' in status


def test_backup(operator: Operator) -> None:
    operator.run_ok("unibus room create ops && unibus send ops 'before the backup'")
    with section(operator, "Back up") as run:
        run("unibus backup bus.backup")
    assert operator.run_ok("git status --porcelain").stdout == ""


def test_upgrade(operator: Operator) -> None:
    for path in (operator.origin / "src/unibus/__init__.py", operator.origin / "deploy/cluster/nodes.env"):
        path.write_text(path.read_text() + "\n# newer\n")
    commit(operator.origin, "newer")
    with section(operator, "Upgrade, or change a setting") as run:
        run("git pull && make install")
        assert host_steps(run("unibus cluster up --yes"))[9:] == [f"{name} restart" for name in NAMES]
    for name in NAMES:
        pid = operator.hosts.run_on(name, "systemctl show membershipd-cluster --value --property MainPID").strip()
        release = operator.hosts.run_on(name, "basename $(readlink /opt/unibus/current)").strip()
        assert release in operator.hosts.run_on(name, f"tr '\\0' '\\n' </proc/{pid}/cmdline; ls -l /proc/{pid}/exe")
        assert "# newer" in operator.hosts.run_on(
            name, "cat /opt/unibus/current/lib/python*/site-packages/unibus/__init__.py"
        )
    assert "ada" in operator.run_ok("unibus user list").stdout


def test_renew_certificates(operator: Operator) -> None:
    old_serials = {name: serial(operator, name) for name in NAMES}
    routes = {name: connections(operator, name, 6250) for name in NAMES}
    assert all(routes.values())
    pids = {name: operator.hosts.run_on(name, "pgrep -x nats-server") for name in NAMES}
    with section(operator, "Renew the certificates") as run:
        run("unibus cluster certs --renew")
        run("unibus cluster up --yes")
    for name in NAMES:
        assert serial(operator, name) not in old_serials.values()
    assert routes == {name: connections(operator, name, 6250) for name in NAMES}
    assert pids == {name: operator.hosts.run_on(name, "pgrep -x nats-server") for name in NAMES}
    assert operator.wait_healthy()


def test_rotate_secret(operator: Operator) -> None:
    secret = operator.base / "cluster/secrets/cluster.pass"
    old = secret.read_text()
    with section(operator, "Replace the secret") as run:
        run("unibus cluster env --new-secret")
        assert host_steps(run("unibus cluster up --yes"))[6:] == [f"{name} restart" for name in NAMES]
    assert secret.read_text() != old
    for name in NAMES:
        assert operator.hosts.run_on(name, "cat /opt/unibus/cluster.pass") == secret.read_text()
    operator.run_ok("unibus send ops 'under a new secret'")


def test_replace_ca(operator: Operator) -> None:
    operator.run_ok("rm -r deploy/cluster/secrets deploy/cluster/out")
    assert "see 'Replace a CA'" in operator.run_error("unibus cluster up --yes")
    with section(operator, "Replace a CA") as run:
        run("rm -f deploy/tls/ca.crt deploy/tls/ca.key")
        run("unibus cluster certs --force")
        run("unibus cluster env --new-secret")
        run("unibus cluster up --yes --allow-downtime")
        operator.run_ok("cp deploy/tls/ca.crt .")
        run("unibus profile save --ca ca.crt")
    operator.run_ok("unibus user list")


def test_replace_dead_node(operator: Operator) -> None:
    operator.hosts.destroy("homer")
    new, old = ADDRESSES["new-homer"], ADDRESSES["homer"]
    operator.environment["EDITOR"] = f"sed -i -e s/{old.public}/{new.public}/ -e s/{old.wireguard}/{new.wireguard}/"
    operator.run_ok("unibus send ops 'two of three'")
    with section(operator, "Replace a dead node") as run:
        run("$EDITOR deploy/cluster/nodes.local.env")
        steps = host_steps(run("unibus cluster up --yes"))
    assert [step for step in steps if "start" in step] == ["homer start", "magnus restart", "datardos restart"]
    read = operator.run_ok(f"unibus --url https://{new.public}:8470 tail ops --since start --limit 3").stdout
    assert "before the backup" in read
    assert "two of three" in read


def test_restore_backup(operator: Operator) -> None:
    with section(operator, "Restore from a backup") as run:
        stop = "ssh root@192.0.2.3 'systemctl stop membershipd-cluster; mv /var/lib/unibus /var/lib/unibus-old'"
        run.on_each(stop, "magnus", "new-homer", "datardos")
        assert "has no bus yet" in run("unibus cluster up --yes")
        run("ssh root@192.0.2.3 'install -m 600 -o unibus /dev/stdin /var/lib/unibus/bus.backup' < bus.backup")
        run("ssh root@192.0.2.3 'echo UNIBUS_IMPORT=/var/lib/unibus/bus.backup > /opt/unibus/import.env'")
        run("ssh root@192.0.2.3 systemctl restart membershipd-cluster")
        wait_until(lambda: "the bus was just restored" in operator.run("unibus --json health").stdout, "the import", 90)
        wait_until(lambda: operator.run("unibus user list").returncode == 0, "the minute after a restore", 90)
        operator.wait_healthy()
        run("unibus cluster posture --require-ha deploy/cluster/nodes.local.env")
        run("ssh root@192.0.2.3 rm /opt/unibus/import.env /var/lib/unibus/bus.backup")
    assert "before the backup" in operator.run_ok("unibus tail ops --since start --limit 1").stdout


def test_failure_drill(operator: Operator) -> None:
    with section(operator, "Test failover") as run:
        run("ssh root@192.0.2.3 systemctl stop membershipd-cluster")
        assert ADDRESSES["datardos"].public in run(
            "unibus cluster posture --require-ha deploy/cluster/nodes.local.env", 1
        )
        run("unibus send ROOM 'two of three'", ROOM="ops")
        assert host_steps(run("unibus cluster up --yes")) == ["datardos start"]


def test_separate_steps(operator: Operator) -> None:
    for name in operator.hosts.running:
        operator.hosts.run_on(name, "systemctl stop membershipd-cluster; rm -rf /var/lib/unibus")
    edit_nodes_file(operator, "KV_REPLICAS=3", "KV_REPLICAS=1")
    with section(operator, "Run the steps separately") as run:
        assert ADDRESSES["datardos"].wireguard in run("unibus cluster nodes")
        run("deploy/cluster/generate-cluster-certs")
        run("deploy/cluster/generate-cluster-env")
        assert "nothing was changed" in run("deploy/cluster/deploy-cluster")
        assert "nothing was started" in run("deploy/cluster/deploy-cluster --yes")
        assert "nothing was changed" in run("unibus cluster roll")
        assert run("unibus cluster roll --yes").count("HUMAN") == 3


def test_scale_replicas(operator: Operator) -> None:
    operator.environment["UNIBUS_IDENTITY"] = f"{operator.home}/bob.nk"
    operator.run_ok("unibus cluster up --yes --admin bob")
    assert '"ha":false' in operator.run_ok("unibus --json health").stdout.replace(" ", "")
    with section(operator, "Scale to three replicas") as run:
        run("unibus cluster scale --replicas 3")
        operator.environment["EDITOR"] = "sed -i s/KV_REPLICAS=1/KV_REPLICAS=3/"
        run("$EDITOR deploy/cluster/nodes.local.env")
        run("unibus cluster up --yes")
        run("unibus cluster posture --require-ha deploy/cluster/nodes.local.env")
    health = operator.run_ok("unibus --json health").stdout.replace(" ", "")
    assert '"ha":true' in health
    assert '"replicas":3' in health


@pytest.mark.timeout(1800)
def test_add_nodes(source: Path, tmp_path: Path) -> None:
    addresses = {f"n{number}": HostAddresses(f"192.0.2.{number}", f"10.9.0.{number}") for number in range(1, 6)}
    rows = [f"NODE={name} {host.public} {host.wireguard} root /opt/unibus" for name, host in addresses.items()]

    def prepare_edit(nodes: int, replicas: int) -> None:
        (tmp_path / "edited").write_text("\n".join(["CLUSTER_NAME=trial", f"KV_REPLICAS={replicas}", *rows[:nodes]]))

    with Hosts(tmp_path / "hosts", addresses) as hosts:
        operator = Operator(tmp_path, source, hosts)
        operator.copy_release(source)
        operator.environment["PATH"] += f":{operator.checkout}/.venv/bin"
        operator.environment["EDITOR"] = f"cp {tmp_path}/edited"
        prepare_edit(nodes=2, replicas=1)
        operator.run_ok("$EDITOR deploy/cluster/nodes.local.env && unibus cluster up --yes --admin ada")
        operator.run_ok("unibus room create ops && unibus send ops 'on two nodes'")
        stored = operator.run_ok("unibus --json blob put ops LICENSE").stdout

        with section(operator, "Add a node") as run, keep_sending(operator):
            prepare_edit(nodes=3, replicas=1)
            run("$EDITOR deploy/cluster/nodes.local.env")
            steps = host_steps(run("unibus cluster up --yes"))
            assert [step for step in steps if "start" in step] == ["n3 start", "n1 restart", "n2 restart"]
            run("unibus cluster scale --replicas 3")
            prepare_edit(nodes=3, replicas=3)
            run("$EDITOR deploy/cluster/nodes.local.env")
            run("unibus cluster up --yes")
            assert run("unibus cluster posture --require-ha").count("enforce") == 3
            assert replica_counts(operator) == [3, 3, 3]
            operator.run_ok("unibus send ops 'on three nodes'")

            prepare_edit(nodes=5, replicas=3)
            run("$EDITOR deploy/cluster/nodes.local.env")
            run("unibus cluster up --yes")
            run("unibus cluster scale --replicas 5")
            prepare_edit(nodes=5, replicas=5)
            run("$EDITOR deploy/cluster/nodes.local.env")
            run("unibus cluster up --yes")
            assert run("unibus cluster posture --require-ha").count("enforce") == 5
            assert replica_counts(operator) == [5, 5, 5]
        assert "cannot lower" in operator.run_error("unibus cluster scale --replicas 3")

        # Only the nodes that were added remain, and the profile names none of them.
        hosts.destroy("n1")
        hosts.destroy("n2")
        operator.run_ok("unibus send ops 'on the new nodes'")
        assert read_texts(operator, "ops") == ["on two nodes", "on three nodes", "on the new nodes"]
        operator.run_ok(f"unibus blob get ops {json.loads(stored)['blob']} ~/copy && cmp LICENSE ~/copy")
        assert "Replace a dead node" in operator.run_error("unibus cluster up --yes")
