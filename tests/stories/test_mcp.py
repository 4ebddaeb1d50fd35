"""`unibus mcp` lets an AI agent read and write in the rooms that it was given, and in no others."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, TextIO

from tests.stories.helpers import create_room, invite
from tests.support import forkserver
from tests.support.cli import COMMAND_TIMEOUT, CliUser
from tests.support.cli_devices import history
from tests.support.polling import wait_until


def test_agent_converses_in_its_room_and_reaches_no_other(alice: CliUser) -> None:
    assistant = invite(alice, "assistant")
    create_room(alice, "builds", "assistant")
    create_room(alice, "payroll", "assistant")

    with start_mcp(assistant, "--room", "builds") as agent:
        # The command connects in the background. Until then, its tools report an error.
        listing = wait_until(lambda: agent.call_tool("list_rooms").get("structuredContent"))
        assert [room["name"] for room in listing["rooms"]] == ["builds"]

        alice.run_ok("send", "builds", "why is main red?")
        [question] = agent.call_tool("wait_for_message", room="builds")["structuredContent"]["messages"]
        agent.call_tool("send_message", room="builds", text="a test timed out")

        # The agent's user is a member of payroll, but `--room` does not allow that room.
        refusal = agent.call_tool("read_history", room="payroll")

    assert question["handle"] == "alice"
    assert question["text"] == "why is main red?"
    assert history(alice, "builds") == ["why is main red?", "a test timed out"]
    assert refusal["isError"]
    assert "'payroll' is not available" in refusal["content"][0]["text"]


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

    def call_tool(self, name: str, **arguments: str) -> Any:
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
        print(log.read_text())  # noqa: T201 - pytest shows it if the story fails
