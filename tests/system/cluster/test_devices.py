"""A user links a machine, has one stolen and recovers, with each command on another node."""

import asyncio
from pathlib import Path

import pytest

from tests.support.cli import CliUser
from tests.support.cli_devices import active_devices, fail, history, link, succeed
from tests.support.cluster import open_cluster

pytestmark = [pytest.mark.slow, pytest.mark.timeout(240)]


async def test_link_revoke_lock_and_recover(tmp_path: Path) -> None:
    laptop, desktop, spare, bob = (CliUser(tmp_path / name) for name in ("laptop", "desktop", "spare", "bob"))

    def lose_the_laptop() -> None:
        succeed(laptop, "--url", urls[0], *ca, "init", "ada", "--token-file", str(nodes.token_path("n1")))
        succeed(laptop, "recovery", "new", "--file", "code")
        token = succeed(laptop, "--json", "user", "invite", "--handle", "bob").json[0]["token"]
        succeed(bob, "join", token, "--url", urls[2])
        succeed(laptop, "room", "create", "ops")
        succeed(laptop, "room", "add", "ops", "bob")
        succeed(laptop, "send", "ops", "before")
        link(laptop, desktop, "desktop", "--url", urls[1])
        assert history(desktop, "ops") == ["before"]

        succeed(desktop, "device", "revoke", "first")
        for url in urls:
            assert "revoked" in fail(laptop, "--url", url, "whoami")
        succeed(bob, "send", "ops", "after")
        succeed(bob, "recovery", "new", "--file", "code")
        succeed(desktop, "user", "lock", "bob")
        assert "revoked" in fail(bob, "whoami")

    def lose_everything() -> None:
        code = (laptop.home / "code").read_bytes()
        succeed(spare, "recovery", "use", "--url", ",".join(urls), *ca, stdin=code)
        assert "revoked" in fail(desktop, "whoami")
        succeed(bob, "recovery", "use", "--url", ",".join(urls), "--recovery-file", "code")
        succeed(bob, "send", "ops", "recovered")
        assert history(spare, "ops") == ["before", "after", "recovered"]
        assert active_devices(bob, "ada") == ["recovery code", "recovered"]

    async with open_cluster(tmp_path / "cluster") as nodes:
        await nodes.start()
        urls, ca = [node.url for node in nodes.nodes], ("--ca", str(nodes.ca))
        await asyncio.to_thread(lose_the_laptop)
        await nodes["n1"].kill()
        await asyncio.to_thread(lose_everything)
