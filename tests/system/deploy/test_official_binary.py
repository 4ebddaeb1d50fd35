"""A bundle with the operator's own nats-server binary."""

import shutil
import subprocess
from pathlib import Path

import pytest

from tests.support.paths import ROOT
from tests.system.deploy.checkout import BUNDLE, PROGRAMS, build_bundle, create_origin
from unibus.deploy.bundle import build
from unibus.errors import InvalidInputError


def test_archive_is_rejected(tmp_path: Path) -> None:
    (tmp_path / "nats-server").write_bytes(b"\x1f\x8b" + bytes(100))
    with pytest.raises(InvalidInputError, match="not a program for Linux on amd64"):
        build(ROOT, tmp_path / "bundle", print, tmp_path / "nats-server")


@pytest.mark.deploy
@pytest.mark.timeout(700)
def test_binary_replaces_the_package(tmp_path: Path) -> None:
    checkout = tmp_path / "checkout"
    create_origin(checkout)
    shutil.copy(PROGRAMS / "nats-server", checkout / "deploy/cluster")
    build_bundle(checkout)
    checked = subprocess.check_output(["/usr/bin/sha256sum", "--check", "SHA256SUMS"], cwd=checkout / BUNDLE, text=True)
    assert "nats-server: OK" in checked.splitlines()
    assert "nats_server_bin" not in checked
