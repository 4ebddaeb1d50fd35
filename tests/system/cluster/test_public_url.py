"""Clients cannot learn of a node without `--public-url`, so its operator is warned."""

import asyncio
from pathlib import Path

from tests.support.builders import identity
from tests.support.cli import CliUser
from tests.support.cluster import open_cluster
from unibus.client._config.identity_file import save_identity


async def test_a_node_without_a_public_url_is_reported(tmp_path: Path) -> None:
    async with open_cluster(tmp_path / "cluster") as cluster:
        for name in ("n2", "n3"):
            del cluster[name].env["UNIBUS_PUBLIC_URL"]
        await cluster.start()
        await cluster.bootstrap()
        warned = [node.name for node in cluster.nodes if "set --public-url" in node.running.stderr]
        assert warned == ["n2", "n3"]

        ada = CliUser(tmp_path / "ada", cluster["n1"].url)
        ada.environment["UNIBUS_CA"] = str(cluster.ca)
        save_identity(identity("ada"), ada.identity)
        warning = "clients cannot fail over to n2, n3"
        posture = await asyncio.to_thread(ada.run, "cluster", "posture", *cluster.urls().split(","))
        assert posture.status == 0
        assert posture.err.count(f"warning: {warning}") == 1
        (check,) = [check for check in await asyncio.to_thread(ada.run_json, "doctor") if check["check"] == "http"]
        assert check["status"] == "warn"
        assert warning in check["detail"]
