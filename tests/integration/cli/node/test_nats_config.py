"""Tests for `unibus nats-config`."""

import json
import subprocess
from pathlib import Path

import pytest

from tests.support.cli import CliUser
from unibus.server.broker.process import binary
from unibus.server.data_dir import STORE_FILE, DataDir

pytestmark = pytest.mark.deadlines("real")


def test_output_is_valid_and_contains_no_secrets(tmp_path: Path) -> None:
    cli_user = CliUser(tmp_path / "home")
    data_dir = tmp_path / "data"
    config = cli_user.run_ok("nats-config", "--data-dir", str(data_dir))
    assert cli_user.run_ok("nats-config", "--data-dir", str(data_dir)) == config
    assert cli_user.run_json("nats-config", "--data-dir", str(data_dir)) == [{"config": config}]
    keys = json.loads((data_dir / "bus-keys").read_text())
    assert data_dir.stat().st_mode & 0o777 == 0o700
    assert all(secret not in config for secret in keys.values())
    block, server = cli_user.write("unibus.conf", config), cli_user.write("server.conf", 'include "unibus.conf"\n')
    result = subprocess.run([binary.find(None), "-t", "-c", server], capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stderr
    assert "sync_interval: always" in block.read_text()


def test_older_format_is_left_untouched(tmp_path: Path) -> None:
    data_dir = tmp_path / "data"
    data_dir.mkdir(mode=0o700)
    (data_dir / STORE_FILE).touch()
    assert "incompatible version" in CliUser(tmp_path / "home").run_error("nats-config", "--data-dir", str(data_dir))
    assert [path.name for path in data_dir.iterdir()] == [STORE_FILE]


def test_works_while_the_directory_is_locked(tmp_path: Path) -> None:
    with DataDir(tmp_path / "data") as data_dir:
        (data_dir.path / STORE_FILE).touch()
        assert "accounts" in CliUser(tmp_path / "home").run_ok("nats-config", "--data-dir", str(data_dir.path))


def test_rejects_unsafe_permissions(tmp_path: Path) -> None:
    cli_user = CliUser(tmp_path / "home")
    data_dir = tmp_path / "data"
    cli_user.run_ok("nats-config", "--data-dir", str(data_dir))
    (data_dir / "bus-keys").chmod(0o644)
    assert "can be read by others: chmod 600" in cli_user.run_error("nats-config", "--data-dir", str(data_dir))
    data_dir.chmod(0o777)
    assert "writable by other users" in cli_user.run_error("nats-config", "--data-dir", str(data_dir))
