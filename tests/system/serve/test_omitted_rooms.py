"""A whole server whose reports do not fit into its nightly backup tells its owner, and so does the restore."""

import base64
import os
from dataclasses import replace
from pathlib import Path

import pytest

from tests.support.server import Server
from tests.system.chaos.network import mounted
from tests.system.serve.proxied_server import OPTIONS, PARTS, pair, read, replace_machine, restore, wait_for_backup
from unibus._machine.omitted_rooms import OmittedRooms

pytestmark = pytest.mark.timeout(900)
OMISSION = "leaves out the messages, waiting jobs and open alerts of fleet"


def test_owner_learns_which_rooms_are_left_out(tmp_path: Path) -> None:
    old = Server(tmp_path / "old")
    old.create_bus()
    code = (old.shell.home / "recovery-code").read_text()
    backups = tmp_path / "backups"
    with mounted("-t", "tmpfs", "-o", "size=8m", "tmpfs", target=backups):
        with old.running(*OPTIONS, f"--backups={backups}"):
            old.wait_healthy(*PARTS)
            wait_for_backup(old)
            old.shell.run_ok("room", "create", "fleet")
            old.shell.run_ok("room", "retention", "fleet", "--age=7d")
            reports = b"\n".join(base64.b64encode(os.urandom(30_000)) for _ in range(150))
            old.shell.run_ok("send", "fleet", stdin=reports)

            assert OMISSION in old.shell.run_ok("service", "nightly")
            assert read(old, pair(old, "laptop", "--admin"), "backups")["omitted_rooms"] == ["fleet"]
            assert OMISSION in old.shell.run("pending").out

            omitted = OmittedRooms.load(old.layout.root)
            replace(omitted, new_since=omitted.new_since - 86_400).save(old.layout.root)
            assert OMISSION in old.shell.run_ok("service", "nightly")
            assert "backup" not in old.shell.run("pending").out

        result = restore(replace_machine(old, tmp_path / "new"), backups, code)
    assert (result.status, OMISSION in result.err) == (0, True), result
