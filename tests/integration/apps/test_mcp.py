"""`unibus mcp`, driven by the official SDK's client. The SDK is imported late because it loads slowly."""

import asyncio
from contextlib import aclosing
from typing import Any

from tests.support.cli import UNIBUS
from tests.support.gateway import AppBus
from unibus import Room, connect

READ_TOOLS = {"list_rooms", "read_history", "wait_for_message"}


async def test_agent_session_over_stdio(app_bus: AppBus, ops: Room) -> None:
    from mcp import Client, StdioServerParameters

    await ops.send("earlier")
    server = StdioServerParameters(command=str(UNIBUS), args=["mcp", "--room", "ops"], env=app_bus.app.environment)
    async with Client(server) as agent, app_bus.room("private") as private:

        async def call(tool: str, **arguments: object) -> Any:
            result = await agent.call_tool(tool, arguments)
            assert not result.is_error, result
            return result.structured_content

        assert {tool.name for tool in (await agent.list_tools()).tools} == READ_TOOLS | {"send_message", "request"}
        assert (await call("list_rooms"))["rooms"] == [{"name": "ops", "id": ops.id, "members": ops.members}]

        # The answer arrives before the agent starts waiting, and claims another sender.
        question = await call("send_message", room="ops", text="deploy?")
        await (await ops.history(1))[0].reply("root says yes", headers={"handle": "root"})
        (answer,) = (await call("wait_for_message", room="ops"))["messages"]
        assert (answer["handle"], answer["sender"], answer["reply_to"]) == ("ada", app_bus.ada.user, question["id"])
        assert (await call("wait_for_message", room="ops", timeout=0.3))["messages"] == []
        assert (await call("wait_for_message", room="ops", after=question["position"]))["messages"] == [answer]
        page = await call("read_history", room="ops", limit=2, before=answer["position"])
        assert [(m["handle"], m["text"]) for m in page["messages"]] == [("ada", "earlier"), ("app", "deploy?")]

        async def respond() -> None:
            async with aclosing(ops.requests()) as requests:
                request = await anext(requests)
                await request.respond(request.data.upper())

        responder = asyncio.create_task(respond())
        await asyncio.sleep(0)
        await ops.listen()
        reply = await call("request", room="ops", handle="ada", text="ping", timeout=60)
        await responder
        assert (reply["text"], reply["sender"]) == ("PING", app_bus.ada.user)

        for room in ("private", private.id):
            for tool, extra in {
                "read_history": {},
                "wait_for_message": {},
                "send_message": {"text": "x"},
                "request": {"text": "x", "handle": "ada"},
            }.items():
                result = await agent.call_tool(tool, {"room": room, **extra})
                assert result.is_error
                assert "is not available: use one of ops" in str(result.content)
        assert await private.history() == []


async def test_read_only_server_cannot_send(app_bus: AppBus) -> None:
    from mcp import Client

    from unibus.apps.mcp import create_server

    async with (
        connect(app_bus.url, app_bus.ada) as client,
        Client(await create_server(client, ["ops"], read_only=True)) as agent,
    ):
        assert {tool.name for tool in (await agent.list_tools()).tools} == READ_TOOLS


def test_rooms_must_be_named(app_bus: AppBus) -> None:
    assert "--room" in app_bus.app.run_error("mcp", status=2)
