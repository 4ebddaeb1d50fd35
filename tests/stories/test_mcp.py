"""`unibus mcp` lets an AI agent read and write in the rooms that it was given, and in no others."""

from tests.stories.helpers import create_room, invite
from tests.support.cli import CliUser
from tests.support.cli_devices import history
from tests.support.mcp_command import start_mcp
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
