"""Sample users, rooms, sources and a bot for `unibus ui --demo`."""

import asyncio
import io
import time
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, aclosing, asynccontextmanager
from dataclasses import replace
from pathlib import Path

import segno

from unibus import Alert, Profile, Room, connect
from unibus._machine.server_layout import GATEWAY_NAME
from unibus._util.tasks import cancel_tasks
from unibus._util.text import MARKDOWN
from unibus.apps._sources import check_rules
from unibus.apps._sources.check_state import Check, Result, check_key
from unibus.apps._sources.enrollment import open_own_room
from unibus.apps._sources.management import LocalGateway
from unibus.apps._sources.schedule import Schedule
from unibus.apps._sources.tokens import CheckSettings, Token
from unibus.client._config.identity_file import new_identity
from unibus.client.setup.bootstrap import create_bus

BOT = "opsbot"
_OTHERS = ("bob", "carol", BOT)
SOURCES_ROOM = "monitoring"
_HOUR = 3600
# By name: the schedule, the usual duration in seconds, and the exit status of each run so far.
_JOBS = {
    "database-dump": (Schedule(period=6 * _HOUR, grace=_HOUR), 95, "000000000001000000000000000000"),
    "nightly-backup": (Schedule(period=24 * _HOUR, grace=2 * _HOUR), 660, "000000000000000000000"),
    "photo-sync": (Schedule(period=12 * _HOUR, grace=_HOUR), 240, "00000000000000000000000011"),
    "zfs-scrub": (Schedule(cron="0 2 1 * *", zone="UTC", grace=6 * _HOUR), 0, ""),
}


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


def sample_profile(admin: Profile, handle: str) -> Profile:
    """Return the profile of another sample user, whose key is beside the admin's key."""
    return replace(admin, name=handle, identity=admin.identity.with_name(f"{handle}.nk"))


async def add_sample_sources(admin: Profile) -> tuple[LocalGateway, str]:
    """Create a gateway with jobs that have run for days. Return it, and a token for `SOURCES_ROOM`."""
    profile = sample_profile(admin, GATEWAY_NAME)
    async with connect(profile=admin) as client:
        await client.admin.add_user(GATEWAY_NAME, new_identity(profile.identity).card())
        await open_own_room(client, GATEWAY_NAME, profile)
        room = await client.room(SOURCES_ROOM)
        await room.add(GATEWAY_NAME)
    LocalGateway.demo_profiles[profile.bus] = profile
    gateway = LocalGateway(profile)
    rooms = {room.name: room.id}
    for name, (schedule, duration, exit_statuses) in _JOBS.items():
        _add_job(gateway, Token(name=name, kind="cron", write=rooms), schedule, duration, exit_statuses)
    return gateway, gateway.tokens.add(Token(name="terminal", kind="curl", write=rooms))


def _add_job(gateway: LocalGateway, token: Token, schedule: Schedule, duration: int, exit_statuses: str) -> None:
    """Save a check whose last run began an hour ago. If that run failed, the gateway sends the alert."""
    period = schedule.period or 0
    set_at = time.time() - _HOUR - len(exit_statuses) * period
    settings = CheckSettings(**schedule.model_dump(), ping_hash="", set_at=set_at, retired=True)
    check = Check.empty(token).replace(starts_at=set_at, waiting_since=set_at)
    for number, exit_status in enumerate(exit_statuses, 1):
        start = Result(at=set_at + number * period, outcome="start")
        end = Result(at=start.at + duration * (1 + number % 5 / 20), outcome="success")
        if exit_status != "0":
            end = end.replace(outcome="failure", exit_status=exit_status)
        check = check_rules.record(check, settings, start)
        check = check_rules.record(check, settings, end)
    gateway.checks.save(check_key(token), check.replace(unsent=check.problem, alerted_at=None))
    gateway.tokens.add(token.model_copy(update={"heartbeat": settings}))


async def ask_sample_question(admin: Profile) -> None:
    """Have the bot ask the admin for an approval, and report the outcome in the room."""
    async with connect(profile=sample_profile(admin, BOT), bot=True) as client:
        room = await client.room("deploys")
        decision = await room.ask("Deploy api 2.15 to production?", ["alice"], timeout=24 * _HOUR)
        await room.send("Deploying api 2.15." if decision else "The deployment of api 2.15 is cancelled.")


async def _answer(room: Room, since: str) -> None:
    async with aclosing(room.messages(since)) as messages:
        async for message in messages:
            if message.text.strip() == "/status":
                await message.reply({"room": room.name, "members": room.members, "epoch": room.epoch})
            elif message.handle == "alice" and message.reply_to is None:  # approvals and acknowledgements are replies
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
