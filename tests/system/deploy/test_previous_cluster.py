"""A cluster that the previous release deployed on stock hosts is upgraded by the runbook, and goes back.

Run by `make test-compat`.
"""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.frozen.archives import read_releases
from tests.support.paths import ROOT
from tests.support.polling import wait_until
from tests.system.compat.releases import PREVIOUS
from tests.system.deploy.checkout import Operator, commit, create_origin, git
from tests.system.deploy.hosts import Hosts
from tests.system.deploy.image import add_wheels_script
from tests.system.deploy.test_releases_hosts import ADDRESSES, get_running_release
from tests.system.deploy.test_runbook_hosts import host_steps, keep_sending, read_texts, section

pytestmark = [pytest.mark.release, pytest.mark.timeout(1800)]

FROM_0_8 = pytest.mark.parametrize("operator", ["0.8.0"], indirect=True)
REQUIRE_HA = "unibus cluster posture --require-ha deploy/cluster/nodes.local.env"
CHECKPOINT = "/var/lib/unibus/messages-checkpoint"


@pytest.fixture
def operator(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Operator]:
    """Yield an operator who has installed a release, by default the previous one. `git pull` brings today's code."""
    release_commit = read_releases()[getattr(request, "param", PREVIOUS)]
    origin = tmp_path / "origin"
    create_origin(origin)
    git(origin, "fetch", "--quiet", ROOT, release_commit)
    git(origin, "restore", "--source=FETCH_HEAD", ".")
    commit(origin, "The previous release")
    with Hosts(tmp_path / "hosts", ADDRESSES) as hosts:
        operator = Operator(tmp_path, None, hosts)
        operator.checkout.mkdir()
        operator.run_as_root(add_wheels_script(release_commit))
        operator.run_ok("git clone --quiet ~/origin . && make install")
        operator.environment["PATH"] = operator.run_ok("printf %s $PWD/.venv/bin:$PATH").stdout
        git(origin, "restore", "--source=HEAD~", ".")
        # Just after a release, today's code is identical to that release, so an upgrade would have nothing to install.
        with (origin / "src/unibus/__init__.py").open("a") as file:
            file.write("# Changed since the release.\n")
        commit(origin, "Today's code")
        yield operator


def find_common_release(operator: Operator) -> str:
    """Return the relative path of the release that all nodes run."""
    (release,) = {get_running_release(operator, name) for name in ADDRESSES}
    return release


def create_bus(operator: Operator) -> None:
    operator.write_nodes_file()
    operator.run_ok("unibus cluster up --yes --admin ada")
    operator.run_ok("unibus room create ops && unibus send ops hello")


def restart_with_checkpoint(operator: Operator, names: list[str], edit: str) -> None:
    """Stop the nodes, change their checkpoints with a sed script, and start the nodes."""
    for name in names:
        operator.hosts.run_on(name, f"systemctl stop membershipd-cluster && sed -i '{edit}' {CHECKPOINT}")
    for name in names:
        operator.hosts.run_on(name, "systemctl start membershipd-cluster")


def wait_for_reason(operator: Operator, reason: str) -> None:
    wait_until(lambda: reason in operator.run(REQUIRE_HA).stderr, lambda: operator.run(REQUIRE_HA).stderr)


def test_upgrade_and_way_back_lose_no_message(operator: Operator) -> None:
    create_bus(operator)
    old = find_common_release(operator)
    assert PREVIOUS in operator.hosts.run_on("n1", f"/opt/unibus/{old}/bin/unibus --version")

    with section(operator, "Upgrade, or change a setting") as run:
        run("git pull && make install")
        with keep_sending(operator, "upgrade"):
            steps = host_steps(run("unibus cluster up --yes"))
    assert steps[-3:] == [f"{name} restart" for name in ADDRESSES]
    assert find_common_release(operator) != old
    operator.run_ok(REQUIRE_HA)

    operator.run_ok("git checkout --quiet HEAD~ && make install")
    with keep_sending(operator, "way-back"):
        operator.run_ok("unibus cluster up --yes")
    assert find_common_release(operator) == old
    operator.run_ok(REQUIRE_HA)
    assert read_texts(operator, "ops") == ["hello"]


@FROM_0_8
def test_cluster_that_withholds_its_history_gets_out_with_a_new_host(operator: Operator) -> None:
    create_bus(operator)
    operator.hosts.replace("n3")
    restart_with_checkpoint(operator, ["n1", "n2"], 's/"suspect":false/"suspect":true/')  # as after a power cut
    wait_for_reason(operator, "it could not be compared with every replica")

    operator.run_ok("git pull && make install")
    operator.run_ok("unibus cluster up --yes --allow-downtime")
    operator.run_ok(REQUIRE_HA)
    assert read_texts(operator, "ops") == ["hello"]


@FROM_0_8
def test_removal_that_had_no_effect_is_repaired(operator: Operator) -> None:
    create_bus(operator)
    operator.hosts.replace("n3")
    restart_with_checkpoint(operator, ["n1", "n2"], "")
    wait_until(lambda: operator.run("unibus cluster remove n3").returncode == 0, "the removal")
    operator.run_ok("sed -i s/NODE=n3/NODE=n4/ deploy/cluster/nodes.local.env")
    operator.run_error("unibus cluster up --yes --node-timeout 20")
    wait_for_reason(operator, "Server name unknown")
    assert "no node named n3" in operator.run("unibus cluster remove n3").stderr

    operator.run_ok("git pull && make install")
    assert "gave up" in operator.run_error("unibus cluster up --yes --allow-downtime --node-timeout 45")
    operator.run_ok("unibus cluster remove n3")
    operator.run_ok("unibus cluster up --yes")
    operator.run_ok(REQUIRE_HA)
    operator.hosts.destroy("n1")
    assert read_texts(operator, "ops") == ["hello"]


@FROM_0_8
def test_old_loss_does_not_stop_an_upgrade(operator: Operator) -> None:
    create_bus(operator)
    restart_with_checkpoint(operator, ["n2"], 's/"lost":null/"lost":"acknowledged messages are lost"/')
    wait_for_reason(operator, "n2: acknowledged messages are lost")
    old = find_common_release(operator)

    operator.run_ok("git pull && make install")
    result = operator.run("unibus cluster up --yes")
    assert find_common_release(operator) != old, result.stderr
    assert "gave up" not in result.stderr
    for name in ("n1", "n3"):
        wait_for_reason(operator, f"{name}: n2 reports that the cluster has lost acknowledged data")

    operator.hosts.run_on("n2", f"rm {CHECKPOINT}")
    wait_until(lambda: operator.run(REQUIRE_HA).returncode == 0, "the end of the loss")
