"""Runs `unibus mcp`, and talks to the command as an AI agent does."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, TextIO

from tests.support import forkserver
from tests.support.cli import COMMAND_TIMEOUT, CliUser


class Agent:
    """The agent's side of the Model Context Protocol, which is JSON-RPC with one message on each line."""

    def __init__(self, requests: TextIO, responses: TextIO) -> None:
        self._requests = requests
        self._responses = responses
        self._last_id = 0

    def initialize(self) -> None:
        client = {"name": "agent", "version": "1"}
        self._request("initialize", protocolVersion="2025-06-18", capabilities={}, clientInfo=client)
        self._write(method="notifications/initialized")

    def list_tools(self) -> set[str]:
        return {tool["name"] for tool in self._request("tools/list")["tools"]}

    def call_tool(self, name: str, **arguments: object) -> Any:
        return self._request("tools/call", name=name, arguments=arguments)

    def _request(self, method: str, **params: object) -> Any:
        self._last_id += 1
        self._write(id=self._last_id, method=method, params=params)
        response = json.loads(self._responses.readline())
        assert "result" in response, response
        return response["result"]

    def _write(self, **message: object) -> None:
        print(json.dumps({"jsonrpc": "2.0", **message}), file=self._requests, flush=True)


@contextmanager
def start_mcp(user: CliUser, *options: str) -> Iterator[Agent]:
    """Run `unibus mcp` on two pipes, as an agent does. The command must exit cleanly when its input ends."""
    child_stdin, stdin = forkserver.pipe()
    stdout, child_stdout = forkserver.pipe()
    log = user.write("mcp.log", "")
    process = forkserver.launch(
        "unibus", ("mcp", *options), user.home, user.environment, (child_stdin, child_stdout, log)
    )
    try:
        with (
            stdin,
            stdout,
            open(stdin.fileno(), "w", closefd=False) as requests,
            open(stdout.fileno(), closefd=False) as responses,
        ):
            agent = Agent(requests, responses)
            agent.initialize()
            yield agent
        assert forkserver.wait(process, COMMAND_TIMEOUT) == 0
    finally:
        print(log.read_text())  # noqa: T201 - pytest shows it if the test fails
