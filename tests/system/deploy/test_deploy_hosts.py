"""End-to-end deployment to three isolated hosts.

Each host runs systemd, so the service uses its real unit, user and sandbox. The tests depend on running in order.
"""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support import held_socket
from tests.support.polling import wait_until
from tests.system.deploy.checkout import CLUSTER, Operator
from tests.system.deploy.hosts import HostAddresses, Hosts

pytestmark = [pytest.mark.deploy, pytest.mark.timeout(600)]

NAMES = ["magnus", "homer", "datardos"]
ADDRESSES = {name: HostAddresses(f"10.88.0.{number}", f"10.99.0.{number}") for number, name in enumerate(NAMES, 1)}
PATHS = {"magnus": "/opt/unibus", "homer": "/opt/unibus", "datardos": "/srv/unibus/node-3"}
USERS = {"magnus": "root", "homer": "root", "datardos": "carol"}
INSTALLED = ("cluster.env", "cluster.pass", "current", "installed", "tls/route.key", "tls/server.crt")
STATE = (
    "cd / && find /opt /srv /etc/systemd/system /var/lib -printf '%p %M %u %l %T@\\n' | sort && sha256sum /etc/passwd"
)
SHOW = "systemctl show membershipd-cluster --value --property"


def url(name: str) -> str:
    return f"https://{ADDRESSES[name].public}:8470"


def snapshot(operator: Operator) -> dict[str, str]:
    """Snapshot everything on the hosts that a deployment could change."""
    return {name: operator.hosts.run_on(name, STATE) for name in NAMES}


def daemon_pid(operator: Operator, name: str) -> int:
    return int(operator.hosts.run_on(name, f"{SHOW} MainPID"))


@pytest.fixture(scope="module")
def operator(source: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Operator]:
    home = tmp_path_factory.mktemp("operator")
    with Hosts(home / "hosts", ADDRESSES) as hosts:
        operator = Operator(home, source, hosts)
        operator.copy_release(source)
        hosts.run_on(
            "datardos",
            "useradd --create-home --password '*' carol && echo 'carol ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/carol",
        )
        rows = (
            f"NODE={name} {address.public} {address.wireguard} {USERS[name]} {PATHS[name]}\n"
            for name, address in ADDRESSES.items()
        )
        (operator.base / "cluster" / "nodes.env").write_text("CLUSTER_NAME=trial\n" + "".join(rows))
        yield operator


def test_dry_run_then_idempotent_install(operator: Operator) -> None:
    deploy = f"{CLUSTER} deploy --ssh-config {operator.hosts.ssh_config}"
    assert "run unibus cluster certs && unibus cluster env" in operator.run_error(deploy)
    operator.run_ok(f"{CLUSTER} certs && {CLUSTER} env")

    before = snapshot(operator)
    dry_run = operator.run_ok(deploy)
    assert snapshot(operator) == before
    assert "nothing was changed" in dry_run.stderr
    steps = [line for line in dry_run.stdout.splitlines() if line.startswith("HUMAN")]
    assert len(steps) == 9  # three steps on each of three nodes
    secret = (operator.base / "cluster/secrets/cluster.pass").read_text().strip()
    assert secret not in dry_run.stdout + dry_run.stderr

    result = operator.run_ok(f"{deploy} --yes")
    assert [line for line in result.stdout.splitlines() if line.startswith("HUMAN")] == steps
    after = snapshot(operator)
    for name in NAMES:
        prefix = PATHS[name]
        assert all(f"{prefix}/{path} " in after[name] for path in INSTALLED)
        assert f"{prefix}/incoming" not in after[name]
        keys = operator.hosts.run_on(name, f"stat -c '%a %U' {prefix}/cluster.pass {prefix}/tls/*.key")
        assert set(keys.splitlines()) == {"600 unibus"}
        assert operator.hosts.run_on(name, f"cat {prefix}/cluster.pass").strip() == secret
        assert operator.hosts.run_on(name, f"{SHOW} LoadState,ActiveState,UnitFileState").split() == [
            "loaded",
            "inactive",
            "disabled",
        ]
        # The service user must not be able to modify the installation.
        write = f"touch {prefix}/x {prefix}/tls/x {prefix}/current/x"
        output = operator.hosts.run_on(name, f"setpriv --reuid unibus --clear-groups sh -c '{write}' 2>&1 || echo no")
        assert output.count("Permission denied") == 3
        assert output.endswith("no\n")

    rerun = operator.run_ok(f"{deploy} --yes")
    assert rerun.stdout == ""
    assert "nothing to do" in rerun.stderr
    assert snapshot(operator) == after

    operator.hosts.run_on("homer", "echo UNIBUS_BUS_AUTH=off >>/opt/unibus/cluster.env")
    repair = operator.run_ok(f"{deploy} --yes")
    assert [line for line in repair.stdout.splitlines() if line.startswith("HUMAN")] == [
        "HUMAN  homer: upload files cluster.env",
        "HUMAN  homer: install",
    ]


def test_stopped_cluster_requires_confirmation(operator: Operator) -> None:
    operator.hosts.run_on("homer", "mkdir -p /var/lib/unibus/nats && echo >>/opt/unibus/pending/cluster.env")
    assert "lacks quorum" in operator.run_error("deploy/cluster/deploy-cluster --yes")
    assert operator.hosts.run_on("homer", "tail -n 1 /opt/unibus/pending/cluster.env") == "\n"
    operator.run_ok("deploy/cluster/deploy-cluster --yes --cluster-is-stopped")
    operator.hosts.run_on("homer", "rm -r /var/lib/unibus")


def test_roll_starts_nodes_in_order(operator: Operator) -> None:
    before = snapshot(operator)
    dry_run = operator.run_ok(f"{CLUSTER} roll")
    assert "nothing was changed" in dry_run.stderr
    assert snapshot(operator) == before
    result = operator.run_ok(f"{CLUSTER} roll --yes")
    assert result.stdout == dry_run.stdout
    assert [line for line in result.stdout.splitlines() if line.startswith("HUMAN")] == [
        f"HUMAN  {name}: start" for name in NAMES
    ]
    start_times = [int(operator.hosts.run_on(name, f"{SHOW} ActiveEnterTimestampMonotonic")) for name in NAMES]
    assert start_times == sorted(start_times)
    assert operator.wait_healthy()
    for name in NAMES:
        health = operator.run_ok(f".venv/bin/unibus --json --ca deploy/tls/ca.crt --url {url(name)} health").stdout
        assert '"replicas":3' in health.replace(" ", "")
        assert "UNIBUS_BUS_AUTH=off" not in operator.hosts.run_on(name, f"cat {PATHS[name]}/cluster.env")
        assert operator.hosts.run_on(name, "systemctl is-enabled membershipd-cluster") == "enabled\n"

    token = operator.hosts.run_on("homer", "cat /var/lib/unibus/bootstrap-token").strip()
    base_command = ".venv/bin/unibus --ca deploy/tls/ca.crt --url"
    operator.run_ok(f"echo {token} | {base_command} {url('homer')} init ada --token-file -")
    for name in NAMES:
        assert "ada" in operator.run_ok(f"{base_command} {url(name)} user list").stdout
    assert operator.wait_healthy()


def test_daemon_is_sandboxed(operator: Operator) -> None:
    for name in NAMES:
        pid = daemon_pid(operator, name)
        child = int(operator.hosts.run_on(name, f"pgrep --parent {pid} nats-server"))
        for process in (pid, child):
            status = dict(
                line.split(":\t", 1) for line in operator.hosts.run_on(name, f"cat /proc/{process}/status").splitlines()
            )
            assert (status["NoNewPrivs"], status["Seccomp"], int(status["CapBnd"], 16)) == ("1", "2", 0)
            assert status["Uid"].split()[0] == operator.hosts.run_on(name, "id -u unibus").strip()
        # Inside the sandbox the system is read-only, and home directories and devices are hidden.
        inside = f"nsenter --target {pid} --mount --user --setuid $(id -u unibus)"
        operator.hosts.run_on(name, "touch /srv/left && chown unibus /srv/left")
        output = operator.hosts.run_on(name, f"{inside} sh -c 'echo >/srv/left; ls -A /root /home /dev' 2>&1 || true")
        assert "/srv/left: Read-only file system" in output
        assert "/root': Permission denied" in output
        assert "tty1" not in output


def test_every_node_closes_leftover_sockets(operator: Operator) -> None:
    for name in NAMES:
        attack = held_socket.build_command(".venv/bin/python", ADDRESSES[name].public, "tls")
        operator.run_ok(f"UNIBUS_URL={url(name)} UNIBUS_CA=deploy/tls/ca.crt {attack}")


def test_killed_processes_are_restarted(operator: Operator) -> None:
    pid = daemon_pid(operator, "magnus")
    operator.hosts.run_on("magnus", f"kill -9 {pid}")
    wait_until(lambda: operator.hosts.run_on("magnus", f"{SHOW} NRestarts") == "1\n", "systemd to restart it")
    assert operator.wait_healthy()
    pid = daemon_pid(operator, "magnus")
    operator.hosts.run_on("magnus", f"pkill -9 --parent {pid} nats-server")
    assert operator.wait_healthy()
    assert daemon_pid(operator, "magnus") == pid


def test_hung_daemon_blocks_roll_until_watchdog_fires(operator: Operator) -> None:
    pid = daemon_pid(operator, "homer")
    assert pid
    # On a busy machine, the watchdog would fire before the roll has checked the nodes.
    operator.hosts.run_on("homer", f"systemctl service-watchdogs no && kill -STOP {pid}")
    assert "the cluster lacks quorum without magnus" in operator.run_error(f"{CLUSTER} roll --all --yes")
    operator.hosts.run_on("homer", f"kill -CONT {pid}")
    assert operator.wait_healthy()

    operator.hosts.run_on("homer", f"systemctl service-watchdogs yes && kill -STOP {pid}")
    wait_until(lambda: operator.hosts.run_on("homer", f"{SHOW} NRestarts") == "1\n", "the watchdog", 60)
    assert "watchdog" in operator.hosts.run_on("homer", "journalctl --no-pager --unit membershipd-cluster").lower()
    assert operator.wait_healthy()


def test_lost_node_is_replaced_before_others_change(operator: Operator) -> None:
    operator.hosts.run_on("homer", "systemctl stop membershipd-cluster && rm -rf /var/lib/unibus /opt/unibus/*")
    result = operator.run_ok("deploy/cluster/deploy-cluster --node homer --yes")
    assert result.stdout.count("HUMAN  homer: ") == 3
    operator.hosts.run_on("magnus", "echo >>/opt/unibus/cluster.env")
    assert "magnus: the cluster lacks quorum without it" in operator.run_error("deploy/cluster/deploy-cluster --yes")
    operator.run_ok(f"{CLUSTER} roll --yes")
    assert operator.wait_healthy()
    assert "HUMAN  magnus: upload files cluster.env" in operator.run_ok("deploy/cluster/deploy-cluster --yes").stdout
