"""The broker's status detects a server whose configuration was changed."""

import json
import os
import signal
from pathlib import Path

from tests.integration.server.broker.cluster_stage import until
from tests.integration.server.broker.stage import Member, Stage
from tests.support.processes import nats_servers
from unibus.server.broker.broker import OTHER_CONFIGURATION
from unibus.server.broker.process.config import MEMBERS


async def test_a_configuration_that_was_changed_behind_the_daemon_shows(stage: Stage, tmp_path: Path) -> None:
    assert (stage.plane.status().auth, stage.plane.status().reasons) == ("enforce", [])
    path = tmp_path / "run" / "nats-server.conf"
    changed = json.loads(path.read_bytes())
    changed["accounts"][MEMBERS]["users"].append({"nkey": Member().user})
    path.write_text(json.dumps(changed))
    (pid,) = nats_servers(tmp_path)
    os.kill(pid, signal.SIGHUP)
    await until(lambda: stage.plane.status().auth == "unknown")
    assert stage.plane.status().reasons == [OTHER_CONFIGURATION]
