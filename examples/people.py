"""As an admin, invite a user and manage a room's members. Safe to run again."""

import asyncio

import unibus


async def main() -> None:
    async with unibus.connect() as client:
        if all(user.handle != "dan" for user in await client.users()):
            invite = await client.admin.invite_user(ttl=600, handle="dan")
            # Dan receives the token privately and runs this on his machine.
            await unibus.profiles.join_profile(invite.text, name="dan", identity="dan.nk")

        room = await client.room("ops")
        await room.add("dan", "reader")
        print("dan is a", room.members["dan"])
        await room.remove("dan")


asyncio.run(main())
