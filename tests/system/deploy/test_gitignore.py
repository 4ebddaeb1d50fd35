"""Checks with git that generated files and secrets cannot be committed by accident."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.support.example_cluster import NAMES, NODES, create_deploy_dir, random_bytes
from tests.support.paths import ROOT
from unibus.deploy.cluster.certificate_plan import RenewalMode
from unibus.deploy.cluster.workspace import generate_certs, generate_settings, read_cluster
from unibus.errors import InvalidInputError

PUBLIC = {".gitignore", "deploy/cluster/nodes.env"}


def git(path: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    environment = {"HOME": str(path), "PATH": os.defpath, "GIT_CONFIG_NOSYSTEM": "1"}
    return subprocess.run(["git", *arguments], cwd=path, env=environment, capture_output=True, text=True, check=False)  # noqa: S607 - found on PATH


@pytest.fixture
def clone(tmp_path: Path) -> Path:
    """A repository with this project's .gitignore and all generated files."""
    assert git(tmp_path, "init", "--quiet").returncode == 0
    shutil.copy(ROOT / ".gitignore", tmp_path)
    base = create_deploy_dir(tmp_path / "deploy")
    generate_certs(base, RenewalMode.KEEP, now=1.8e9, random=random_bytes())
    generate_settings(base, new_secret=False, random=random_bytes())
    (base / "cluster" / "build" / "bundle").mkdir(parents=True)
    (base / "cluster" / "build" / "bundle" / "SHA256SUMS").touch()
    return tmp_path


def test_add_all_skips_generated_files(clone: Path) -> None:
    result = git(clone, "add", "--all")
    assert result.returncode == 0, result.stderr
    assert set(git(clone, "diff", "--cached", "--name-only").stdout.splitlines()) == PUBLIC


@pytest.mark.parametrize(
    ("line", "name"),
    [
        ("out/", "deploy/cluster/out/homer/cluster.env"),
        ("build/", "deploy/cluster/build/bundle/SHA256SUMS"),
        ("secrets/", "deploy/cluster/secrets/cluster.pass"),
        ("*.key", "deploy/cluster/copied.key"),
        ("deploy/tls/", "deploy/tls/ca.crt"),
    ],
)
def test_each_pattern_is_needed(clone: Path, line: str, name: str) -> None:
    (clone / name).touch()
    assert git(clone, "add", name).returncode == 1
    gitignore = clone / ".gitignore"
    lines = gitignore.read_text().splitlines()
    lines.remove(line)
    gitignore.write_text("\n".join(lines) + "\n")
    assert git(clone, "add", name).returncode == 0
    author = ("-c", "user.name=ada", "-c", "user.email=ada@bus.example")
    assert git(clone, *author, "commit", "--quiet", "-m", "a mistake").returncode == 0
    assert git(clone, "ls-files").stdout.splitlines() == [name]


def test_files_from_the_guides_are_ignored(clone: Path) -> None:
    names = """
        bob.nk bob.nk.state bob.card helper.py echo.py alice.pem authority.key authority.pem authority.srl node.key
        node.csr node.ext node.crt unibus.conf compose.override.yaml bus.backup bus.export local_files.old/lock
        nats-server nats-server-v2.15.1-linux-amd64.tar.gz SHA256SUMS build/unibus.caddy backup.key recipients.txt
        bus.backup.age keys/web-1.nk recovery-code
    """
    assert git(clone, "check-ignore", *names.split()).stdout.split() == names.split()


def test_adding_secret_by_name_fails(clone: Path) -> None:
    secrets = [
        "deploy/tls/ca.key",
        "deploy/cluster/secrets/route-ca.key",
        "deploy/cluster/secrets/cluster.pass",
        *(f"deploy/cluster/out/{name}/{kind}.key" for name in NAMES for kind in ("route", "server")),
    ]
    for name in secrets:
        assert (clone / name).exists()
        assert git(clone, "add", name).returncode == 1
        assert git(clone, "check-ignore", "--quiet", name).returncode == 0


def test_cluster_directory_is_protected_in_another_repository(clone: Path) -> None:
    (clone / ".gitignore").unlink()
    shutil.copy(ROOT / "deploy/cluster/.gitignore", clone / "deploy/cluster")
    (clone / "deploy/cluster/copied.key").touch()
    (clone / "deploy/cluster/nodes.local.env").touch()
    assert git(clone, "add", "deploy/cluster").returncode == 0
    assert git(clone, "ls-files").stdout.splitlines() == ["deploy/cluster/.gitignore", "deploy/cluster/nodes.env"]


def test_local_nodes_file_replaces_the_tracked_one(clone: Path) -> None:
    base = clone / "deploy"
    tracked, local = base / "cluster/nodes.env", base / "cluster/nodes.local.env"
    git(clone, "add", "--all")
    git(clone, "-c", "user.name=ada", "-c", "user.email=ada@bus.example", "commit", "-m", "template")
    tracked.write_text(NODES.replace("=example", "=mine"))
    advice = read_cluster(base).warnings[-1].partition("can block git pull: run ")[2]
    subprocess.run(["/bin/sh", "-c", advice], cwd=clone, check=True)
    assert (tracked.read_text(), read_cluster(base).name) == (NODES, "mine")

    tracked.write_text(NODES.replace("8470", "443"))
    with pytest.raises(InvalidInputError, match=f"was edited, but only {local} is used"):
        read_cluster(base)
