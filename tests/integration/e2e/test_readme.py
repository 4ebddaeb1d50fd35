"""Runs the README's Python example against a real node."""

import asyncio
import re
import sys
from pathlib import Path

from tests.support.builders import identity
from tests.support.clients import TIMEOUT, BusEndpoint
from tests.support.node_options import StartNode
from tests.support.paths import ROOT
from unibus.client.identities.identity_file import save_identity

README = ROOT / "README.md"


async def test_readme_example(start_node: StartNode, data_dir: Path, tmp_path: Path) -> None:
    (program,) = re.findall(r"^```python\n(.*?)^```", README.read_text(), re.MULTILINE | re.DOTALL)
    node = await start_node()
    endpoint = BusEndpoint(f"http://127.0.0.1:{node.http_port}", data_dir)
    await endpoint.bootstrap("bob")
    save_identity(identity("bob"), tmp_path / "bob.nk")
    async with endpoint.connect_as("ada") as ada:
        room = await ada.create_room("ops")
        await room.add("bob")
        position = await room.send("hello bob")
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-u", "-c", program.replace("http://127.0.0.1:8470", endpoint.url)),
        cwd=tmp_path,
        stdout=asyncio.subprocess.PIPE,
        env={},
    )
    assert process.stdout is not None
    try:
        async with asyncio.timeout(TIMEOUT):
            assert await process.stdout.readline() == f"{position} ada hello bob\n".encode()
            assert (await process.stdout.readline()).endswith(b" bob the door is open\n")
    finally:
        process.kill()
        await process.communicate()
