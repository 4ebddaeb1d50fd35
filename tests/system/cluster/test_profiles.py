"""Profiles and invites that name one node keep working when it dies, and the diagnostic commands say what is wrong."""

import asyncio
import re
from pathlib import Path

import aiohttp
import pytest

from tests.support.cli import CliUser, CommandResult
from tests.support.cluster import open_cluster

pytestmark = pytest.mark.timeout(180)


async def test_new_commands_and_open_invites_outlive_their_node(tmp_path: Path) -> None:
    ada, bob, cyd = (CliUser(tmp_path / name) for name in ("ada", "bob", "cyd"))

    async def run(user: CliUser, *arguments: str) -> str:
        result = await asyncio.to_thread(user.run, *arguments)
        assert result.status == 0, result
        return result.out

    async def run_failing(*arguments: str) -> CommandResult:
        result = await asyncio.to_thread(ada.run, *arguments)
        assert result.status == 1, result
        return result

    async with open_cluster(tmp_path / "cluster") as nodes:
        await nodes.start()
        first = nodes["n1"]
        settings = ("--url", first.url, "--ca", str(nodes.ca))
        await run(ada, *settings, "init", "ada", "--token-file", str(nodes.token_path("n1")))
        tokens = [(await run(ada, "user", "invite", "--handle", name)).split()[-1] for name in ("bob", "cyd")]
        await run(bob, "join", tokens[0])

        # A client that has never connected knows no other node, like one that last connected while a node was down.
        stranger = CliUser(tmp_path / "stranger")
        assert (await run(stranger, *settings, "cluster", "posture", "--require-ha")).count("enforce") == 3
        partial = await run_failing("cluster", "posture", "--require-ha", first.url, nodes["n2"].url)
        assert "n3 is a member of the cluster, but was not checked" in partial.err
        await first.kill()

        await run(cyd, "join", tokens[1])
        for user in (ada, bob, cyd):
            assert "cyd" in await run(user, "user", "list")
        await run(ada, "room", "create", "ops")
        await run(ada, "send", "ops", "two of three")
        assert nodes["n2"].url not in await run(cyd, "profile", "list")  # the server's list is never permanent

        health = await run_failing("--json", "health")
        assert f"cannot reach {first.url}" in health.err
        assert health.json[0]["node"] in {"n2", "n3"}
        checks = (await run_failing("--json", "doctor")).json
        logins = {check["url"].rstrip("/"): check["status"] for check in checks if check["check"] == "identity"}
        assert logins == {first.url: "skip", nodes["n2"].url: "ok", nodes["n3"].url: "ok"}
        assert (await run_failing("--url", first.url, "health")).out == ""
        assert nodes["n2"].url not in (await run_failing("--url", first.url, "doctor")).out

        # The first node to start after an outage of all nodes cannot load the bus.
        await asyncio.gather(*(node.kill() for node in nodes.others("n1")))
        await first.start()
        summary = (await run_failing("health")).out
        assert "unknown until this node has loaded the bus" in summary
        assert "unibus init" not in summary
        assert "0 bytes" not in summary
        refusal = await run_failing(*settings, "init", "ada", "--token-file", str(nodes.token_path("n1")))
        assert "cannot tell yet whether it has a bus" in refusal.err
        async with aiohttp.request("GET", f"{first.url}/metrics", ssl=nodes.tls) as response:
            metrics = await response.text()
        assert "unibus_quorum 0.0" in metrics
        assert not re.search(r"^unibus_(users|rooms|records|blob_bytes) ", metrics, re.MULTILINE)
