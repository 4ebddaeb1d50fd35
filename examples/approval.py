"""An agent that acts only after a person approves. Answer with: unibus send ops --reply-to ID approve."""

import asyncio
from collections.abc import Collection
from contextlib import aclosing, suppress

import unibus

APPROVERS = ["alice"]  # people only: never the agent, or a gateway that passes on what others write


async def ask(
    client: unibus.Client, room: unibus.Room, action: str, approvers: Collection[str], timeout: float = 600
) -> bool:
    """Ask for one approval of `action`. The first decision counts, and silence is a refusal.

    A reply is signed together with the question's id, and every question has a new id. So nobody, not even the
    server, can reuse an approval for another question, or for the same one after a restart.
    """
    for handle in approvers:
        client.find_user(handle)  # raises for a handle that anyone who joins later could take
    question = await room.send(f"May I {action}? Reply to this message with approve or deny.")
    print(f"unibus send {room.name} --reply-to {question.id} approve", flush=True)
    with suppress(TimeoutError):
        async with asyncio.timeout(timeout), aclosing(room.messages(question)) as messages:
            async for message in messages:
                decision = message.text.strip().lower()
                if message.reply_to != question.id or decision not in {"approve", "deny"}:
                    continue
                await client.room(room.id)  # refreshes the members
                is_member = room.members.get(message.handle) in {"member", "owner"}
                if message.handle in approvers and is_member and not message.device_revoked and not message.bot:
                    return decision == "approve"
    return False


async def main() -> None:
    async with unibus.connect(bot=True) as client:
        room = await client.room("ops")
        approved = await ask(client, room, "restart db-1", APPROVERS)
        print("restarting db-1" if approved else "not approved")


if __name__ == "__main__":
    asyncio.run(main())
