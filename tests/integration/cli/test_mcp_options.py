"""The options of `unibus mcp` that decide what an agent may do."""

from tests.integration.cli.conftest import UserFactory
from tests.support.cli import CliUser
from tests.support.cli_devices import history
from tests.support.mcp_command import start_mcp
from tests.support.polling import wait_until

READING_TOOLS = {"list_rooms", "read_history", "wait_for_message", "read_message", "read_attachment"}


def test_read_only_agent_reads_but_cannot_send_or_ask(ada: CliUser, room: str) -> None:
    ada.run_ok("send", room, "main is red")

    with start_mcp(ada, "--room", room, "--read-only", "--approver", "ada") as agent:
        page = wait_until(lambda: agent.call_tool("read_history", room=room).get("structuredContent"))
        refusal = agent.call_tool("send_message", room=room, text="I will fix it")
        tools = agent.list_tools()

    assert [message["text"] for message in page["messages"]] == ["main is red"]
    assert history(ada, room) == ["main is red"]
    assert refusal["isError"]
    assert tools == READING_TOOLS


def test_only_the_named_approvers_decide(ada: CliUser, add_user: UserFactory, room: str) -> None:
    assistant = add_user("assistant")
    bob = add_user("bob")
    ada.run_ok("room", "add", room, "assistant", "bob")

    # The absent user comes last, so that the test fails if only the last --approver counts.
    with start_mcp(assistant, "--room", room, "--approver", "bob", "--approver", "absent") as agent:
        wait_until(lambda: agent.call_tool("list_rooms").get("structuredContent"))
        assert "ask" in agent.list_tools()
        question = agent.call_tool("ask", room=room, text="Deploy?", wait=1)["structuredContent"]

        ada.run_ok("send", room, "--reply-to", question["id"], "deny")  # ada owns the room, but is no approver
        bob.run_ok("send", room, "--reply-to", question["id"], "approve")
        decision = agent.call_tool("wait_for_decision", room=room, question_id=question["id"])["structuredContent"]

    assert decision["status"] == "approved"
    assert decision["answer"]["handle"] == "bob"
