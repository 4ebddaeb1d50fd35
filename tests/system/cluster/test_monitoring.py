"""The files in `deploy/monitoring`, checked with a real Prometheus that scrapes three nodes."""

import asyncio
import contextlib
import json
import math
import re
import shutil
import subprocess
import time
from pathlib import Path

import aiohttp
import pytest

from tests.support.cli import CliUser
from tests.support.cluster import TIMEOUT, Cluster
from tests.support.paths import ROOT
from tests.support.prometheus import run_prometheus

MONITORING = ROOT / "deploy" / "monitoring"
RULES = (MONITORING / "alerts.yml").read_text()
DASHBOARD = (MONITORING / "dashboard.json").read_text()


def test_every_alert_passes_its_promtool_test() -> None:
    tests = MONITORING / "alerts.test.yml"
    command = ["promtool", "test", "rules", str(tests)]
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stdout + result.stderr
    assert set(re.findall(r"alert: (\w+)", RULES)) == set(re.findall(r"alertname: (\w+)", tests.read_text()))


def write_config(cluster: Cluster) -> Path:
    """Copy the example configuration next to the cluster's CA, with its addresses and a shorter interval."""
    path = cluster.base / "monitoring" / "prometheus.yml"
    shutil.copytree(MONITORING, path.parent)
    text = path.read_text().replace("15s", "2s")
    for node in cluster.nodes:
        text = text.replace(f"{node.name}.example:8470", node.url.removeprefix("https://"))
    path.write_text(text)
    return path


async def wait_for_value(prometheus: aiohttp.ClientSession, query: str) -> None:
    """Wait until `query` returns samples, and all are numbers."""
    deadline, values = time.monotonic() + TIMEOUT, list[float]()
    while time.monotonic() < deadline:
        with contextlib.suppress(aiohttp.ClientError):  # Prometheus may still be starting
            async with prometheus.get("/api/v1/query", params={"query": query}) as response:
                values = [float(series["value"][1]) for series in (await response.json())["data"]["result"]]
        if values and all(map(math.isfinite, values)):
            return
        await asyncio.sleep(0.25)
    pytest.fail(f"{query} returned {values}")


@pytest.mark.slow
@pytest.mark.asyncio(loop_scope="module")
@pytest.mark.timeout(240)
async def test_dashboard_and_alerts_follow_the_cluster(shared_cluster: Cluster, tmp_path: Path) -> None:
    """Stops two nodes, so it must be the last user of the cluster."""
    async with run_prometheus(write_config(shared_cluster)) as prometheus:
        async with shared_cluster.connect_as("ada") as ada:
            await (await ada.create_room("ops")).send("hello")
        await shared_cluster.wait_healthy()
        posture = (
            "--ca",
            str(shared_cluster.ca),
            "cluster",
            "posture",
            "--require-ha",
            *shared_cluster.urls().split(","),
        )
        assert "not highly available" not in await asyncio.to_thread(CliUser(tmp_path).run_ok, *posture)

        for panel in json.loads(DASHBOARD)["panels"]:
            for target in panel["targets"]:
                query = target["expr"].replace("$job", "unibus").replace("$__rate_interval", "1m")
                await wait_for_value(prometheus, query)
        for name in set(re.findall(r"unibus_(?!gateway)\w+", RULES + DASHBOARD)):
            await wait_for_value(prometheus, f"count(count by (instance) ({name})) == 3")
        for query in (
            "sum(unibus_posture) == 12",
            "sum(unibus_quorum * unibus_highly_available * unibus_healthy) == 3",
            "count(unibus_certificate_expiry_timestamp_seconds > time()) == 6",
            'ALERTS{alertname="UnibusBackupStale"}',
        ):
            await wait_for_value(prometheus, query)

        await shared_cluster["n3"].kill()
        await wait_for_value(prometheus, 'ALERTS{alertname="UnibusNodeDown"}')
        await wait_for_value(prometheus, 'ALERTS{alertname="UnibusNotHighlyAvailable"}')
        await shared_cluster["n2"].kill()
        await wait_for_value(prometheus, 'ALERTS{alertname="UnibusNoQuorum"}')
