"""A cluster of the previous release is upgraded under load, and goes back.

Run by `make test-compat`.
"""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.frozen.archives import read_releases
from tests.support.paths import ROOT
from tests.system.compat.releases import PREVIOUS
from tests.system.deploy.checkout import Operator, commit, create_origin, git
from tests.system.deploy.hosts import Hosts
from tests.system.deploy.image import add_wheels_script
from tests.system.deploy.test_releases_hosts import ADDRESSES, get_running_release
from tests.system.deploy.test_runbook_hosts import host_steps, keep_sending, read_texts, section

pytestmark = [pytest.mark.release, pytest.mark.timeout(1800)]

REQUIRE_HA = "unibus cluster posture --require-ha deploy/cluster/nodes.local.env"


@pytest.fixture
def operator(tmp_path: Path) -> Iterator[Operator]:
    """Yield an operator who has installed the previous release. `git pull` brings today's code."""
    release_commit = read_releases()[PREVIOUS]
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


def test_upgrade_and_way_back_lose_no_message(operator: Operator) -> None:
    create_bus(operator)
    old = find_common_release(operator)
    assert PREVIOUS in operator.hosts.run_on("n1", f"/opt/unibus/{old}/bin/unibus --version")

    with section(operator, "Upgrade, or change a setting") as run:
        run("git pull && make install")
        with keep_sending(operator, "upgrade"):
            steps = host_steps(run("unibus cluster up --yes"))
    assert steps[-3:] == [f"{name} restart" for name in ADDRESSES]
    operator.run_ok(REQUIRE_HA)

    operator.run_ok("git checkout --quiet HEAD~ && make install")
    with keep_sending(operator, "way-back"):
        operator.run_ok("unibus cluster up --yes")
    assert find_common_release(operator) == old
    operator.run_ok(REQUIRE_HA)
    assert read_texts(operator, "ops") == ["hello"]
