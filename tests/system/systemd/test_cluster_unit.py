"""Checks the cluster's unit file with systemd-analyze and its scripts with shellcheck."""

import subprocess
from pathlib import Path

import pytest

from tests.support.paths import ROOT
from unibus.deploy.cluster.layout import UNIT

CLUSTER = ROOT / "deploy" / "cluster"
MAX_EXPOSURE = 15
"""In tenths. systemd rates up to 40 as "OK" (systemd-analyze(1), security)."""


def test_exposure_is_within_limit() -> None:
    command = ["systemd-analyze", "security", "--offline=true", f"--threshold={MAX_EXPOSURE}", f"{ROOT}/deploy/{UNIT}"]
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stdout + result.stderr


def test_unit_is_valid(tmp_path: Path) -> None:
    text = (ROOT / "deploy" / UNIT).read_text()
    # On this host nothing is installed in /opt/unibus.
    unit = tmp_path / "membershipd-cluster.service"
    unit.write_text(text.replace("/opt/unibus/current/bin/unibus-membershipd", "/bin/true"))
    result = subprocess.run(["systemd-analyze", "verify", unit], capture_output=True, text=True, check=False)  # noqa: S607 - as Debian installs it
    assert [line for line in result.stderr.splitlines() if str(unit) in line or unit.name in line] == []


@pytest.mark.parametrize("flag", ["--bus-auth enforce", "--store kv", "--cluster-pass-file /opt/unibus/cluster.pass"])
def test_security_flags_are_fixed_in_unit(flag: str) -> None:
    assert flag in (ROOT / "deploy" / UNIT).read_text()


@pytest.mark.parametrize("name", ["deploy-cluster", "generate-cluster-certs", "generate-cluster-env"])
def test_scripts_pass_shellcheck_and_are_executable(name: str) -> None:
    result = subprocess.run(["shellcheck", CLUSTER / name], capture_output=True, text=True, check=False)  # noqa: S607 - as Debian installs it
    assert result.returncode == 0, result.stdout
    assert (CLUSTER / name).stat().st_mode & 0o111


def test_facts_script_passes_shellcheck() -> None:
    from unibus.deploy.cluster.host_facts import FACTS_SCRIPT

    command = ["shellcheck", "--shell=sh", "-"]
    result = subprocess.run(command, input=FACTS_SCRIPT, capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stdout
