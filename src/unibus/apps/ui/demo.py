"""Sample users, rooms and a bot for `unibus ui --demo`."""

import asyncio
import io
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, aclosing, asynccontextmanager
from pathlib import Path

import segno

from unibus import Alert, Profile, Room, connect
from unibus._facade import create_bus, new_identity
from unibus._util.tasks import cancel_tasks
from unibus._util.text import MARKDOWN

BOT = "opsbot"
_OTHERS = ("bob", "carol", BOT)


@asynccontextmanager
async def sample_bus(url: str, token: str, directory: Path) -> AsyncIterator[Profile]:
    """Fill a new daemon with sample content, run the bot, and yield the admin's profile."""
    identities = {name: new_identity(directory / f"{name}.nk") for name in ("alice", *_OTHERS)}
    bus_id = await create_bus(url, identities["alice"], token, "alice")
    async with AsyncExitStack() as stack:
        clients = [admin := await stack.enter_async_context(connect(url, identities["alice"]))]
        for name in _OTHERS:
            await admin.admin.add_user(name, identities[name].card())
            clients.append(await stack.enter_async_context(connect(url, identities[name], bot=name == BOT)))
        for name, fill in {"deploys": _fill_deploys, "general": _fill_general, "monitoring": _fill_monitoring}.items():
            room = await admin.create_room(name)
            for handle in _OTHERS:
                await room.add(handle)
            rooms = [await client.room(room.id) for client in clients]
            await fill(*rooms)
            last = (await room.history(1))[0].position
            stack.push_async_callback(cancel_tasks, asyncio.create_task(_answer(rooms[-1], str(last))))
        yield Profile("demo", url, directory / "alice.nk", bus_id)


async def _answer(room: Room, since: str) -> None:
    async with aclosing(room.messages(since)) as messages:
        async for message in messages:
            if message.text.strip() == "/status":
                await message.reply({"room": room.name, "members": room.members, "epoch": room.epoch})
            elif message.handle != BOT:
                await message.reply(f"Got it, {message.handle}. The server saw only ciphertext. Try /status")


async def _fill_deploys(alice: Room, bob: Room, carol: Room, bot: Room) -> None:
    await bob.send(
        "Rolling out **api 2.14** to production. Staging has been green since this morning.", content_type=MARKDOWN
    )
    latency = "p99 latency is 840 ms on api-3, above the limit of 300 ms."
    alert = await bot.send(Alert(latency, title="Slow responses", priority=4, tags=["production", "api"]))
    await carol.send(
        "An index is missing. Adding it:\n```sql\nCREATE INDEX orders_by_customer ON orders (customer_id);\n```",
        content_type=MARKDOWN,
        reply_to=alert,
    )
    await bot.send({"release": "api 2.14", "healthy": True, "p99_ms": 112})
    await alice.send("Back to normal. Thank you both!")


async def _fill_general(_alice: Room, bob: Room, carol: Room, bot: Room) -> None:
    await carol.send(
        "Welcome! Things to try:\n- Turn on *Markdown*\n- Paste a screenshot\n- Remove a member", content_type=MARKDOWN
    )
    image = io.BytesIO()
    segno.make("WIFI:T:WPA;S:guest;P:example;;").save(image, kind="png", scale=4)
    blob = await bob.put_blob(io.BytesIO(image.getvalue()), "guest-wifi.png", media_type="image/png")
    await bob.send("@alice, here is the new guest Wi-Fi.", attachment=blob)
    await bot.send("I am a bot. Write anything and I will answer.")


async def _fill_monitoring(_alice: Room, _bob: Room, carol: Room, bot: Room) -> None:
    await bot.send(Alert("42 GiB in 11 minutes.", title="Nightly backup finished", priority=2))
    await bot.send(Alert("Valid for another 90 days.", title="Certificate renewed", tags=["tls"]))
    alert = await bot.send(Alert("/var on db-1 is 96% full.", title="Disk almost full", priority=5))
    await carol.send("On it.", reply_to=alert)
