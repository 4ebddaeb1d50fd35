"""The room `fleet` of `unibus ui --demo`: sample machines that keep reporting, and a bot that sums up their reports."""

import asyncio
import random
from functools import partial

from unibus import Bot, Message, Profile, connect, retry_outages
from unibus._machine.profile_files import ProfileFile
from unibus._util.tasks import BackgroundTasks
from unibus._util.text import MARKDOWN
from unibus.apps.pager.preferences.file import Preferences
from unibus.apps.ui.demo import BOT, sample_profile
from unibus.profiles import new_identity

_FREE_GB = {"db-1": 4, "web-1": 61, "web-2": 58}  # by machine
_REPORT_INTERVAL = 20.0  # seconds; faster reports would scroll the bot's answer away before it is read
_MAX_AGE = 3600  # seconds; a demo that is left running must not fill the disk
_HINT = f"Send /status, and {BOT} lists each machine's latest report."


async def start_sample_fleet(admin: Profile, tasks: BackgroundTasks) -> None:
    """Create the room, and run its machines and its bot in `tasks`."""
    async with connect(profile=admin) as client:
        room = await client.create_room("fleet")
        await room.set_retention(max_age=_MAX_AGE, max_bytes=None)
        await room.set_topic(_HINT)
        await room.add(BOT)
        tasks.spawn(_create_bot(room.id).serve(sample_profile(admin, BOT)), "the sample bot")
        for name in _FREE_GB:
            machine = sample_profile(admin, name)
            await client.admin.add_user(name, new_identity(machine.identity).card())
            await room.add(name)
    _mute_reports(admin, room.id)
    for name in _FREE_GB:
        report = partial(_keep_reporting, sample_profile(admin, name), room.id)
        tasks.spawn(retry_outages(report), f"the sample machine {name}")


def _mute_reports(admin: Profile, room_id: str) -> None:
    preferences = Preferences()
    preferences.notifications.set_level(room_id, "mentions")
    preferences.save(ProfileFile.UI_PREFERENCES.beside(admin.state_path))


async def _keep_reporting(machine: Profile, room_id: str) -> None:
    async with connect(profile=machine, bot=True) as client:
        room = await client.room(room_id)
        generator = random.SystemRandom()
        while True:
            await room.send({"cpu_percent": generator.randint(5, 60), "free_gb": _FREE_GB[machine.name]})
            await asyncio.sleep(_REPORT_INTERVAL * generator.uniform(0.5, 1.5))


def _create_bot(room_id: str) -> Bot:
    bot = Bot(rooms=[room_id])

    @bot.command("status")
    async def status(message: Message, _text: str) -> None:
        """List each machine's latest report."""
        room = await bot.client.room(room_id)
        latest = await room.latest()
        lines = ["The latest reports:"]
        for name in sorted(latest.keys() & _FREE_GB.keys()):
            report = latest[name].json()
            lines.append(f"- **{name}**: CPU at {report['cpu_percent']}%, {report['free_gb']} GB free")
        await message.reply("\n".join(lines), content_type=MARKDOWN)

    @bot.on_message
    async def explain(message: Message) -> None:
        await message.reply(_HINT)

    return bot
