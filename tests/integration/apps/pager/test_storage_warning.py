"""An administrator is warned while the bus still accepts messages and files."""

import asyncio
import io
import os
from pathlib import Path

from tests.support.bus import run_bus
from tests.support.clients import TIMEOUT
from tests.support.gateway import populate
from tests.support.polling import eventually
from unibus import Client, connect
from unibus.apps.pager.system.problems import fetch_problems


async def wait_for_problems(client: Client, count: int) -> dict[str, str]:
    async with asyncio.timeout(TIMEOUT):
        while len(problems := await fetch_problems(client)) != count:  # noqa: ASYNC110 - the node polls its store
            await asyncio.sleep(0.2)
    return {problem.title: problem.body for problem in problems}


async def test_the_warning_names_the_largest_room(tmp_path: Path) -> None:
    async with run_bus(tmp_path / "data", "--nats-max-store=64M", "--blob-quota-per-user=1M", process=True) as node:
        bus = await populate(node.url, node.data_dir, tmp_path)
        async with connect(bus.url, bus.ada) as ada:
            assert await fetch_problems(ada) == []
            logs = await ada.create_room("logs")
            chat = await ada.create_room("chat")
            for _ in range(52):
                await logs.send(os.urandom(500_000))
            for _ in range(200):
                await chat.send("hello")
            blob = await chat.put_blob(io.BytesIO(bytes(800_000)), "photo")

            problems = await wait_for_problems(ada, 2)
            assert "unibus room retention logs --age 30d" in problems["The space for messages is running out"]
            assert "unibus room retention chat --age 30d" in problems["The space for files is running out"]
            assert all("unibus room list --all" in body for body in problems.values())
            await logs.send("still accepted")

            await logs.set_retention(max_age=None, max_bytes=2**20)
            await chat.delete_blob(blob)
            await wait_for_problems(ada, 0)


async def test_one_warning_that_blames_no_namesake(tmp_path: Path) -> None:
    async with (
        run_bus(tmp_path / "data", "--blob-quota-per-user=1M", users=["ada", "bob"], process=True) as bus,
        bus.connect_as("ada") as ada,
        bus.connect_as("bob") as bob,
    ):
        for client, size in ((ada, 10), (bob, 980_000)):
            room = await client.create_room("camera")
            await room.put_blob(io.BytesIO(bytes(size)), "photo")

        async def is_nearly_full() -> bool:
            (node,) = await ada.admin.health()
            return node.health is not None and "blobs-nearly-full" in node.health.reason_codes.values()

        await eventually(is_nearly_full)
        (problem,) = await fetch_problems(ada)
        assert problem.title == "The space for files is running out"
        assert "You are not in the largest room" in problem.body
        assert problem.body.endswith("unibus room list --all")
