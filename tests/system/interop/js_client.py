"""Drive the JavaScript client over JSON lines. It shares no code with unibus."""

import asyncio
import json
from asyncio.subprocess import DEVNULL, PIPE, Process
from pathlib import Path
from typing import Any

from tests.support.clients import TIMEOUT

HERE = Path(__file__).parent
MAX_LINE_BYTES = 2**20
"""Large enough for results that contain a whole blob."""


class JsClient:
    """A running main.js. Each command reloads its state from disk."""

    def __init__(self, process: Process) -> None:
        self.process = process

    async def call(self, command: str, **arguments: object) -> dict[str, Any]:
        """Run a command and return its result. On a protocol error, the result's `rejected` field has the code."""
        assert self.process.stdin is not None
        assert self.process.stdout is not None
        self.process.stdin.write(json.dumps({"command": command, **arguments}).encode() + b"\n")
        async with asyncio.timeout(TIMEOUT):
            line = await self.process.stdout.readline()
        assert line, "the client exited; see its standard error"
        result = json.loads(line)
        assert isinstance(result, dict)
        return result

    async def close(self) -> int:
        """Close standard input and return the exit status."""
        try:
            async with asyncio.timeout(TIMEOUT):
                await self.process.communicate(b"")
        finally:
            if self.process.returncode is None:
                self.process.kill()
                await self.process.wait()
        assert self.process.returncode is not None
        return self.process.returncode


async def start(node: str) -> JsClient:
    """Start the client, which inherits standard error."""
    return JsClient(
        await asyncio.create_subprocess_exec(node, "main.js", cwd=HERE, stdin=PIPE, stdout=PIPE, limit=MAX_LINE_BYTES)
    )


async def run(node: str, *arguments: str, stdin: bytes | None = None) -> tuple[int, str]:
    """Run Node.js and return its exit status and output."""
    process = await asyncio.create_subprocess_exec(
        *(node, *arguments), cwd=HERE, stdin=DEVNULL if stdin is None else PIPE, stdout=PIPE
    )
    try:
        async with asyncio.timeout(8 * TIMEOUT):  # the test vectors are CPU-bound
            stdout, _ = await process.communicate(stdin)
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
    assert process.returncode is not None
    return process.returncode, stdout.decode()
