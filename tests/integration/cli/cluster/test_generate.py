"""Tests for `unibus cluster` and its wrapper scripts that need no remote hosts."""

import shlex
import shutil
import socket
import stat
import subprocess
from pathlib import Path

import click
import pytest

from tests.support.cli import UNIBUS, CliUser
from tests.support.example_cluster import NAMES, NODES, create_deploy_dir
from tests.support.paths import ROOT
from unibus.cli import main
from unibus.cli.cluster.group import command as cluster_group
from unibus.cli.cluster.hosts import roll
from unibus.cli.output import with_global_options
from unibus.deploy.cluster.layout import node_files

GENERATED_FILES = {file.local for name in NAMES for file in node_files(name)}
LOOPBACK = "".join(f"NODE=n{n} 127.0.1.{n} 127.0.2.{n} root /opt/unibus\n" for n in range(1, 4))


@pytest.fixture
def operator(tmp_path: Path) -> CliUser:
    cli_user = CliUser(tmp_path / "home")
    create_deploy_dir(cli_user.home / "deploy")
    return cli_user


def test_commands_reject_placeholders(operator: CliUser) -> None:
    shutil.copy(ROOT / "deploy/cluster/nodes.env", operator.home / "deploy/cluster/nodes.env")
    for command in (
        ["nodes"],
        ["certs"],
        ["certs", "--check"],
        ["env"],
        ["deploy", "--yes"],
        ["roll"],
        ["up", "--yes"],
        ["deploy"],
    ):
        output = operator.run_error("cluster", *command)
        placeholders = ("<MAGNUS_PUBLIC_ADDRESS>", *(f"<{name.upper()}_WIREGUARD_ADDRESS>" for name in NAMES))
        assert all(name in output for name in placeholders)
    assert [path.name for path in (operator.home / "deploy/cluster").iterdir()] == ["nodes.env"]


def test_missing_nodes_file(operator: CliUser) -> None:
    assert "cannot read elsewhere/cluster/nodes.env" in operator.run_error("cluster", "--dir", "elsewhere", "nodes")


def test_advice_keeps_the_directory_and_ssh_config(operator: CliUser) -> None:
    (operator.home / "deploy").rename(operator.home / "other one")
    operator.write("ssh.conf", "ProxyCommand false\n")
    options = ("cluster", "--dir", "other one")
    operator.run_ok(*options, "certs")
    (operator.home / "other one/cluster/out/homer/server.crt").unlink()
    advice = operator.run_error(*options, "certs").rpartition(": run unibus ")[2]
    assert advice == "cluster --dir 'other one' certs --renew"
    operator.run_ok(*shlex.split(advice))
    operator.run_ok(*options, "certs")

    # click keeps the help option from a command's first context, also for later tests.
    with click.Context(cluster_group, **main.group.context_settings) as group:
        cluster_group.parse_args(group, [*options[1:], "roll"])
        ssh_config = operator.home / "ssh.conf"
        with roll.make_context("roll", ["--ssh-config", str(ssh_config)], parent=group):
            assert with_global_options("run unibus cluster certs, then unibus cluster up --yes") == (
                "run unibus cluster --dir 'other one' certs, "
                f"then unibus cluster --dir 'other one' up --ssh-config {ssh_config} --yes"
            )


def test_nodes_lists_cluster(operator: CliUser) -> None:
    assert operator.run_ok("cluster", "nodes").splitlines()[1].split() == [
        *("magnus", "192.0.2.1", "10.9.0.1", "root", "/opt/unibus")
    ]
    payload = operator.run_json("cluster", "nodes")[0]
    assert (payload["cluster"], payload["http"], payload["replicas"], payload["nodes"][1]["wireguard"]) == (
        *("example", 8470, 3),
        "fd00::9:2",
    )


def test_warnings_go_to_stderr(operator: CliUser) -> None:
    (operator.home / "deploy/cluster/nodes.env").write_text(NODES.replace("KV_REPLICAS=3", "KV_REPLICAS=1"))
    result = operator.run("cluster", "env")
    assert result.status == 0
    assert result.err.startswith("warning: with KV_REPLICAS=1 ")


def test_generate_check_and_renew(operator: CliUser) -> None:
    deploy = operator.home / "deploy"
    result = operator.run("cluster", "certs", "--check")
    assert result.status == 1
    assert "is missing" in result.out
    assert result.out.endswith(" a CA is missing\n")
    assert not (deploy / "tls").exists()
    assert len(operator.run_json("cluster", "certs")[0]["written"]) == 16
    assert len(operator.run_json("cluster", "env")[0]["written"]) == 4
    assert all((deploy / name).exists() for name in GENERATED_FILES)
    secret = [deploy / file.local for name in NAMES for file in node_files(name) if file.secret]
    assert {stat.S_IMODE(path.stat().st_mode) for path in secret} == {0o600}

    before = {name: (deploy / name).read_bytes() for name in GENERATED_FILES}
    assert operator.run_ok("cluster", "certs") == operator.run_ok("cluster", "env") == "up to date; nothing to do\n"
    assert {name: (deploy / name).read_bytes() for name in GENERATED_FILES} == before

    table = operator.run_ok("cluster", "certs", "--check").splitlines()
    assert len(table) == 10
    assert all(line.endswith(" ok") for line in table[1:])
    assert table[-1].startswith("distinct CA keys ")

    assert len(operator.run_json("cluster", "certs", "--renew")[0]["written"]) == 6
    assert operator.run_json("cluster", "env", "--new-secret")[0]["written"] == ["deploy/cluster/secrets/cluster.pass"]
    assert (deploy / "cluster/secrets/cluster.pass").read_bytes() != before["cluster/secrets/cluster.pass"]


def test_output_contains_no_secrets(operator: CliUser) -> None:
    output = "".join(
        operator.run_ok(*flag, "cluster", *command)
        for command in (["certs"], ["env"], ["certs", "--check"], ["nodes"])
        for flag in ([], ["--json"])
    )
    assert (operator.home / "deploy/cluster/secrets/cluster.pass").read_text().strip() not in output
    assert "PRIVATE" not in output


def test_usage_errors(operator: CliUser) -> None:
    assert "mutually exclusive" in operator.run_error("cluster", "certs", "--renew", "--force", status=2)
    assert "no node nobody" in operator.run_error("cluster", "deploy", "--node", "nobody", status=2)


def test_bundle_reports_unreachable_registry(operator: CliUser) -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        registry = f"http://127.0.0.1:{listener.getsockname()[1]}/simple"
    operator.environment |= {"PIP_INDEX_URL": registry, "PIP_RETRIES": "0"}
    result = operator.run("cluster", "bundle")
    assert result.status == 1
    assert result.err.splitlines()[-1].endswith("check the connection to the package index")


@pytest.mark.root
def test_roll_reports_unreachable_hosts(operator: CliUser) -> None:
    (operator.home / "deploy/cluster/nodes.env").write_text("CLUSTER_NAME=trial\n" + LOOPBACK)
    config = operator.write("ssh_config", "Host *\n  ProxyCommand false\n")
    output = operator.run_error("cluster", "roll", "--yes", "--ssh-config", str(config))
    assert all(f"n{n}: ssh failed" in output for n in range(1, 4))


def test_scripts_use_their_own_directory(operator: CliUser, tmp_path: Path) -> None:
    checkout = tmp_path / "a checkout"
    create_deploy_dir(checkout / "deploy")
    for name in ("generate-cluster-certs", "generate-cluster-env", "deploy-cluster"):
        shutil.copy(ROOT / "deploy/cluster" / name, checkout / "deploy/cluster" / name)

    def run(name: str, *arguments: str) -> subprocess.CompletedProcess[str]:
        command = [f"{checkout}/deploy/cluster/{name}", *arguments]
        return subprocess.run(
            command, cwd=operator.home, env=operator.environment, capture_output=True, text=True, check=False
        )

    missing = run("generate-cluster-certs")
    assert missing.returncode == 1
    assert "the checkout has no virtual environment" in missing.stderr
    (checkout / ".venv/bin").mkdir(parents=True)
    (checkout / ".venv/bin/unibus").symlink_to(UNIBUS)
    assert run("generate-cluster-certs").returncode == run("generate-cluster-env").returncode == 0
    assert all((checkout / "deploy" / name).exists() for name in GENERATED_FILES)
    assert run("generate-cluster-certs", "--check").returncode == 0
    assert "Usage: unibus cluster deploy" in run("deploy-cluster", "--help").stdout
