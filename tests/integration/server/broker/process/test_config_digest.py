"""The broker's status detects a server whose configuration was changed."""

import json
import os
import signal
from pathlib import Path

from tests.support.broker.harness import BrokerHarness, Member
from tests.support.polling import eventually
from tests.support.processes import nats_server_pids
from unibus.model.api.health import HealthReason
from unibus.server.broker.broker import CONFIG_MISMATCH
from unibus.server.broker.process.config import MEMBER_ACCOUNT


async def test_modified_config_is_reported(harness: BrokerHarness, tmp_path: Path) -> None:
    assert (harness.broker.status().auth, harness.broker.status().reasons) == ("enforce", [])
    path = tmp_path / "run" / "nats-server.conf"
    settings = json.loads(path.read_bytes())
    settings["accounts"][MEMBER_ACCOUNT]["users"].append({"nkey": Member().user})
    path.write_text(json.dumps(settings))
    (pid,) = nats_server_pids(tmp_path)
    os.kill(pid, signal.SIGHUP)
    await eventually(lambda: harness.broker.status().auth == "unknown")
    assert harness.broker.status().reasons == [HealthReason(CONFIG_MISMATCH)]
