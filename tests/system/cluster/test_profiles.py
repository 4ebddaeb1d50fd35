"""Profiles and invites that name one node keep working when it dies."""

import asyncio
from pathlib import Path

import pytest

from tests.support.cli import CliUser
from tests.support.cluster import open_cluster

pytestmark = pytest.mark.timeout(180)


async def test_new_commands_and_open_invites_outlive_their_node(tmp_path: Path) -> None:
    ada, bob, cyd = (CliUser(tmp_path / name) for name in ("ada", "bob", "cyd"))

    async def run(user: CliUser, *arguments: str) -> str:
        result = await asyncio.to_thread(user.run, *arguments)
        assert result.status == 0, result
        return result.out

    async with open_cluster(tmp_path / "cluster") as nodes:
        await nodes.start()
        first = nodes["n1"]
        settings = ("--url", first.url, "--ca", str(nodes.ca))
        await run(ada, *settings, "init", "ada", "--token-file", str(nodes.token_path("n1")))
        tokens = [(await run(ada, "user", "invite", "--handle", name)).split()[-1] for name in ("bob", "cyd")]
        await run(bob, "join", tokens[0])
        await first.kill()

        await run(cyd, "join", tokens[1])
        for user in (ada, bob, cyd):
            assert "cyd" in await run(user, "user", "list")
        await run(ada, "room", "create", "ops")
        await run(ada, "send", "ops", "two of three")
        assert nodes["n2"].url not in await run(cyd, "profile", "list")  # the server's list is never permanent
