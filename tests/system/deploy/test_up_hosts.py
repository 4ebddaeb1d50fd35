"""`unibus cluster up` after failures, with degraded nodes and across reboots. The tests depend on running in order."""

import json
import os
import re
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.support.paths import ROOT
from tests.support.polling import wait_until
from tests.system.deploy.checkout import CLUSTER, POSTURE, Operator
from tests.system.deploy.hosts import HostAddresses, Hosts
from unibus.crypto.issuing import NODE_VALIDITY
from unibus.deploy.cluster.certificate_plan import RenewalMode
from unibus.deploy.cluster.workspace import generate_certs

pytestmark = [pytest.mark.deploy, pytest.mark.timeout(900)]

ADDRESSES = {f"n{number}": HostAddresses(f"10.88.0.{number}", f"10.99.0.{number}") for number in (1, 2, 3)}
UNIBUS, UP = ".venv/bin/unibus", f"{CLUSTER} up --yes"


@pytest.fixture(scope="module")
def operator(source: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Operator]:
    home = tmp_path_factory.mktemp("operator")
    with Hosts(home / "hosts", ADDRESSES) as hosts:
        operator = Operator(home, source, hosts)
        operator.copy_release(source)
        yield operator


def issue_certificates(operator: Operator, *, days_left: int) -> None:
    issued_at = time.time() - NODE_VALIDITY.total_seconds() + days_left * 86_400
    generate_certs(operator.base, RenewalMode.RENEW, now=issued_at, random=os.urandom)


def follow_advice(operator: Operator, error: str, command: str) -> None:
    """Run `unibus COMMAND` as an error recommends it."""
    advice = error.partition("run unibus ")[2].partition(",")[0]
    assert set(command.split()) <= set(advice.split()), error
    operator.run_ok(f"{UNIBUS} {advice}")


def test_first_run_can_be_repeated_after_failures(operator: Operator) -> None:
    operator.write_nodes_file()
    issue_certificates(operator, days_left=-30)  # so that later tests can backdate certificates under these CAs
    operator.hosts.run_on("n2", "touch /opt/unibus/incoming")
    assert "n2: rsync failed" in operator.run_error(f"{UP} --admin ada")
    operator.hosts.run_on("n2", "rm /opt/unibus/incoming")

    nodes = operator.base / "cluster/nodes.local.env"
    nodes.write_text(nodes.read_text().replace("10.99.0.2", "10.99.0.22"))
    error = operator.run_error(f"{UP} --admin ada")
    assert "10.99.0.22" in operator.run_ok(error.rpartition("; see ")[2]).stdout

    operator.write_nodes_file()
    assert "you are ada" in operator.run_ok(f"{UP} --admin ada").stdout
    operator.run_ok(f"{POSTURE} --require-ha && {UNIBUS} room create ops && {UNIBUS} send ops hello")


def test_full_quota_does_not_block_a_new_setting(operator: Operator) -> None:
    operator.write_nodes_file("BLOB_QUOTA_PER_USER=2M", "BLOB_MAX_SIZE=2M")
    operator.run_ok(UP)
    (operator.home / "file").write_bytes(bytes(1_900_000))
    operator.run_ok(f"{UNIBUS} blob put ops ~/file")
    wait_until(lambda: operator.run(POSTURE).stderr.count("blob quota is nearly full") == 3, "the warning", 60)
    assert operator.run_ok(f"{CLUSTER} roll --all --yes").stdout.count("HUMAN") == 3
    operator.write_nodes_file()
    operator.run_ok(UP)
    assert operator.wait_healthy()


def test_roll_after_a_late_renewal(operator: Operator) -> None:
    issue_certificates(operator, days_left=3)
    operator.run_ok(f"{CLUSTER} deploy --yes")
    wait_until(lambda: "certificate expires" in operator.run(POSTURE).stderr, "the warning", 60)
    notes = operator.run_ok(f"{CLUSTER} certs --renew && {CLUSTER} deploy --yes").stderr
    follow_advice(operator, notes.splitlines()[-1], "cluster roll")
    assert operator.wait_healthy()


def test_cluster_survives_a_reboot(operator: Operator) -> None:
    with ThreadPoolExecutor(len(ADDRESSES)) as pool:
        list(pool.map(operator.hosts.reboot, ADDRESSES))
    assert operator.wait_healthy()
    assert "hello" in operator.read_first_message("https://10.88.0.3:8470")
    steps = [json.loads(line)["subject"] for line in operator.run_ok(f"{UP} --json").stdout.splitlines()]
    assert steps == ["certificates", "settings", "bundle", "posture"]


def test_expired_certificates_are_renewed_after_a_reboot(operator: Operator) -> None:
    issue_certificates(operator, days_left=-1)
    for name, address in ADDRESSES.items():
        operator.run_ok(f"rsync deploy/cluster/out/{name}/*.crt root@{address.public}:/opt/unibus/tls/")
    operator.hosts.reboot("n1")
    operator.hosts.run_on("n2", "systemctl reload membershipd-cluster")
    operator.run_error(POSTURE)
    operator.run_ok(UP)
    assert operator.wait_healthy()


def test_interrupted_secret_change_is_finished(operator: Operator) -> None:
    operator.run_ok(f"{CLUSTER} env --new-secret && {CLUSTER} deploy --yes")
    for name in ("n1", "n2"):
        operator.hosts.run_on(name, "systemctl restart membershipd-cluster")
    assert operator.run_ok(UP).stdout.count("restart") == 1
    operator.run_ok(f"{UNIBUS} send ops again")


def test_new_secret_is_refused_before_any_step_while_a_node_is_down(operator: Operator) -> None:
    operator.hosts.run_on("n3", "systemctl stop membershipd-cluster")
    operator.run_ok(f"{CLUSTER} env --new-secret")
    error = operator.run_error(UP)
    assert "cannot be rolled out while n3 is stopped" in error
    assert operator.hosts.run_on("n3", "systemctl is-active membershipd-cluster || true").strip() == "inactive"
    follow_advice(operator, error, "cluster up")
    operator.run_ok(f"{POSTURE} --require-ha")


def test_settings_that_cannot_be_rolled_out(operator: Operator) -> None:
    operator.write_nodes_file("ROUTE_PORT=6251")
    error = operator.run_error(UP)
    assert "ROUTE_PORT has changed from 6250 to 6251" in error
    follow_advice(operator, error, "cluster up")
    assert ":6251" in operator.hosts.run_on("n1", "ss -H -n -t -l")

    operator.write_nodes_file("ROUTE_PORT=6251", "KV_REPLICAS=1")
    assert "cannot be lowered, so set KV_REPLICAS=3" in operator.run_error(UP)


def test_lost_node_is_replaced_under_a_new_name(operator: Operator) -> None:
    operator.write_nodes_file("ROUTE_PORT=6251")
    nodes = operator.base / "cluster/nodes.local.env"
    nodes.write_text(nodes.read_text().replace("NODE=n3", "NODE=n4"))
    operator.hosts.run_on("n3", "systemctl stop membershipd-cluster; rm -r /var/lib/unibus /opt/unibus")
    wait_until(lambda: "n3 was last seen" in operator.run(POSTURE).stderr, "the loss", 60)
    follow_advice(operator, operator.run_error(UP), "cluster remove")
    operator.run_ok(UP)
    assert "hello" in operator.read_first_message("https://10.88.0.3:8470")


def test_migration_guide(operator: Operator) -> None:
    guide = (ROOT / "docs/how-to/migrate.md").read_text().partition("## Move to a cluster")[2]
    export, start_import, clean_up, update_profile = re.findall(r"```sh\n(.*?)```", guide, re.DOTALL)[:4]
    for name in ADDRESSES:
        operator.hosts.run_on(name, "systemctl stop membershipd-cluster; rm -rf /var/lib/unibus")
    operator.write_nodes_file()
    operator.run_ok(f"rm -rf ~/.config && {UP} && cp deploy/tls/ca.crt .")
    operator.environment["PATH"] += f":{operator.checkout}/.venv/bin"
    operator.run_ok(
        "unibus-membershipd & trap 'kill $!; wait' EXIT; timeout 60 sh -c 'until unibus health; do sleep 1; done' && "
        "unibus init ada && unibus room create ops && unibus send ops moved"
    )
    printed = operator.run_ok(export.splitlines()[-1]).stdout.split()[-1]

    def run(block: str) -> None:
        script = re.sub(r"n(\d)\.example", r"10.88.0.\1", block)
        operator.run_ok("set -e\n" + script.replace("THE-PRINTED-VALUE", printed))

    run(start_import)
    journal = "journalctl --unit membershipd-cluster"
    wait_until(lambda: "imported the bus" in operator.hosts.run_on("n1", journal), "the import", 90)
    run(clean_up)
    run(update_profile)
    operator.hosts.run_on("n1", "systemctl stop membershipd-cluster")
    assert "moved" in operator.run_ok("unibus tail ops --since start --limit 1").stdout
