"""Checks of the user unit and install.sh that need no running systemd."""

import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.support.paths import ROOT

DEPLOY = ROOT / "deploy"
UNIT = "unibus-membershipd.service"
MAX_EXPOSURE, MAX_SANDBOXED_EXPOSURE = 64, 18
"""Limits for `systemd-analyze security`, in tenths: 0 is fully locked down, 100 is unrestricted."""


@pytest.fixture
def analyze(tmp_path: Path) -> list[str]:
    """The `systemd-analyze` command for user units, which needs a runtime directory."""
    return ["env", f"XDG_RUNTIME_DIR={tmp_path}", "systemd-analyze", "--user", "--no-pager"]


def run(*command: str | Path, **variables: str) -> tuple[int, str]:
    """Run a command and return its exit status and combined output."""
    result = subprocess.run(
        command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False, env=os.environ | variables
    )
    return result.returncode, result.stdout


def test_scripts_pass_shellcheck() -> None:
    assert run("shellcheck", DEPLOY / "install.sh") == (0, "")
    assert run("shellcheck", ROOT / "tests" / "support" / "user-manager.sh") == (0, "")


def test_unit_is_valid(analyze: list[str], tmp_path: Path) -> None:
    status, output = run(*analyze, "verify", shutil.copy(DEPLOY / UNIT, tmp_path))
    assert status == 0, output
    new_since_254 = re.compile(r"Unknown key (name )?'(RestartSteps|RestartMaxDelaySec)' in section")
    assert [line for line in output.splitlines() if not new_since_254.search(line)] == []


@pytest.mark.parametrize("sandboxed", [False, True])
def test_exposure_is_within_limit(analyze: list[str], tmp_path: Path, sandboxed: bool) -> None:
    unit = shutil.copy(DEPLOY / UNIT, tmp_path)
    limit = MAX_EXPOSURE
    if sandboxed:
        limit = MAX_SANDBOXED_EXPOSURE
        (tmp_path / f"{UNIT}.d").mkdir()
        shutil.copy(DEPLOY / "sandbox.conf", tmp_path / f"{UNIT}.d")
    status, output = run(*analyze, "security", "--offline=true", f"--threshold={limit}", unit)
    assert status == 0, output
    assert "Overall exposure level" in output


def test_security_settings_are_fixed_in_unit() -> None:
    settings = [line for line in (DEPLOY / UNIT).read_text().splitlines() if "=" in line and not line.startswith("#")]
    [command] = [line for line in settings if line.startswith("ExecStart=")]
    # Any other flag would override the operator's variable.
    assert re.findall(r" --(?!chdir)\S+ \S+", command) == [" --data-dir local_files", " --bus-auth enforce"]
    for expected in ("Type=notify", "WatchdogSec=30", "Restart=always", "StartLimitIntervalSec=0", "LimitCORE=0"):
        assert expected in settings


INSTALL = str(DEPLOY / "install.sh")
AS_ROOT = ("unshare", "--user", "--map-root-user", "--mount")
AS_USER = ("unshare", "--user", "--map-user=4250", "--map-group=4250")
BOOTED = "mount -t tmpfs tmpfs /run && mkdir -p /run/systemd/system && exec "


def build_path(tmp_path: Path, **scripts: str) -> str:
    """Return a PATH that contains the installer's basic tools and the given fake programs."""
    for tool in ("bash", "env", "dirname", "id", "sed", "getent"):
        (tmp_path / tool).symlink_to(shutil.which(tool) or tool)
    for name, script in scripts.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o755)
    return str(tmp_path)


def test_rejects_root() -> None:
    status, output = run(*AS_ROOT, INSTALL)
    assert (status, output.count("\n")) == (1, 1)
    assert "install.sh: do not run as root" in output


def test_reports_missing_systemd(tmp_path: Path) -> None:
    path = build_path(tmp_path)
    unshare = shutil.which("unshare") or "unshare"
    status, output = run(unshare, *AS_USER[1:], INSTALL, PATH=path)
    assert (status, output.count("\n")) == (1, 1)
    assert "systemd is not installed" in output


def test_reports_systemd_not_running() -> None:
    not_booted = "mount -t tmpfs tmpfs /run && exec "
    status, output = run(*AS_ROOT, "sh", "-c", f'{not_booted} {" ".join(AS_USER)} "$0"', INSTALL)
    assert (status, output.count("\n")) == (1, 1)
    assert "systemd is installed but not running" in output


def test_reports_old_systemd(tmp_path: Path) -> None:
    path = build_path(tmp_path, systemctl="echo 'systemd 249 (249.11-0ubuntu3)'") + ":" + os.environ["PATH"]
    status, output = run(*AS_ROOT, "sh", "-c", f'{BOOTED} {" ".join(AS_USER)} env PATH="$1" "$0"', INSTALL, path)
    assert (status, output.count("\n")) == (1, 1)
    assert "found systemd 249: 251 or newer is required" in output


def test_reports_missing_session() -> None:
    status, output = run(*AS_ROOT, "sh", "-c", f'{BOOTED} {" ".join(AS_USER)} "$0"', INSTALL)
    assert status == 1
    assert "no systemd session for" in output
    assert "loginctl enable-linger" in output


@pytest.mark.parametrize(
    "arguments",
    [["--force"], ["--uninstall", "now"], ["install"], ["--domain"], ["--tls", "on"], ["--tls=auto", "--domain=a.org"]],
)
def test_rejects_unknown_arguments(arguments: list[str]) -> None:
    status, output = run(INSTALL, *arguments)
    assert status == 2
    assert output.startswith("usage: deploy/install.sh")


@pytest.mark.parametrize("name", ["https://a.org", "192.0.2.1", "localhost", "a.org {", "a.org\nb.org", ""])
def test_rejects_invalid_domain(name: str) -> None:
    status, output = run(INSTALL, "--domain", name)
    assert (status, "--domain must be a DNS name" in output) == (1, True)


@pytest.mark.parametrize("name", ["unibus-gateway.service", "unibus-ui.service"])
def test_app_unit_is_valid_and_hardened(analyze: list[str], tmp_path: Path, name: str) -> None:
    unit = shutil.copy(DEPLOY / name, tmp_path)
    assert run(*analyze, "verify", unit) == (0, "")
    status, output = run(*analyze, "security", "--offline=true", f"--threshold={MAX_EXPOSURE}", unit)
    assert status == 0, output
