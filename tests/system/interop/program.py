"""Drive the JavaScript client over JSON lines. It shares no code with unibus."""

import asyncio
import json
from asyncio.subprocess import DEVNULL, PIPE, Process
from pathlib import Path
from typing import Any

from tests.support.people import WAIT

HERE = Path(__file__).parent
LINE = 2**20
"""Large enough for results that contain a whole blob."""


class Client:
    """A running main.js. Each command reloads its state from disk."""

    def __init__(self, process: Process) -> None:
        self.process = process

    async def does(self, command: str, **given: object) -> dict[str, Any]:
        """Run a command and return its result. On a protocol error, the result's `rejected` field has the code."""
        assert self.process.stdin is not None
        assert self.process.stdout is not None
        self.process.stdin.write(json.dumps({"command": command, **given}).encode() + b"\n")
        async with asyncio.timeout(WAIT):
            line = await self.process.stdout.readline()
        assert line, "the client exited; see its standard error"
        result = json.loads(line)
        assert isinstance(result, dict)
        return result

    async def end(self) -> int:
        """Close standard input and return the exit status."""
        try:
            async with asyncio.timeout(WAIT):
                await self.process.communicate(b"")
        finally:
            if self.process.returncode is None:
                self.process.kill()
                await self.process.wait()
        assert self.process.returncode is not None
        return self.process.returncode


async def start(node: str) -> Client:
    """Start the client, which inherits standard error."""
    return Client(await asyncio.create_subprocess_exec(node, "main.js", cwd=HERE, stdin=PIPE, stdout=PIPE, limit=LINE))


async def run(node: str, *arguments: str, given: bytes | None = None) -> tuple[int, str]:
    """Run Node.js and return its exit status and output."""
    process = await asyncio.create_subprocess_exec(
        *(node, *arguments), cwd=HERE, stdin=DEVNULL if given is None else PIPE, stdout=PIPE
    )
    try:
        async with asyncio.timeout(3 * WAIT):  # the test vectors are CPU-bound
            out, _ = await process.communicate(given)
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
    assert process.returncode is not None
    return process.returncode, out.decode()
