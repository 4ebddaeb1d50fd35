"""The room `fleet` of `unibus ui --demo`: sample machines that keep reporting, and one that has fallen silent."""

import asyncio
import random
from functools import partial

from unibus import Alert, Profile, connect, retry_outages
from unibus._util.tasks import BackgroundTasks
from unibus.apps.ui.demo import BOT, SOURCES_ROOM, sample_profile
from unibus.profiles import new_identity

# By machine: its usual CPU load in percent, its free disk space in GB, and its release.
_MACHINES = {
    "cache-1": (12, 88, "2.14"),
    "db-1": (46, 4, "2.14"),
    "db-2": (31, 212, "2.14"),
    "web-1": (58, 61, "2.14"),
    "web-2": (52, 58, "2.14"),
    "web-3": (97, 57, "2.13"),
    "worker-1": (74, 140, "2.14"),
    "worker-2": (23, 133, "2.14"),
}
_SILENT_MACHINE = "web-3"  # it reports only once
_REPORT_INTERVAL = 3.0  # seconds
_SILENCE_LIMIT = 30.0  # seconds, after which the Latest view marks that machine too
_MAX_AGE = 6 * 3600  # seconds; a demo that is left running must not fill the disk


async def start_sample_fleet(admin: Profile, tasks: BackgroundTasks) -> str:
    """Create the room, run its machines in `tasks`, and return the room's id."""
    async with connect(profile=admin) as client:
        room = await client.create_room("fleet")
        await room.set_retention(max_age=_MAX_AGE, max_bytes=None)
        for name in _MACHINES:
            machine = sample_profile(admin, name)
            await client.admin.add_user(name, new_identity(machine.identity).card())
            await room.add(name)
    for name in _MACHINES:
        report = partial(_keep_reporting, sample_profile(admin, name), room.id)
        tasks.spawn(retry_outages(report), f"the sample machine {name}")
    tasks.spawn(retry_outages(partial(_alert_of_silence, admin)), "the sample fleet's alert")
    return room.id


async def _alert_of_silence(admin: Profile) -> None:
    """Send the alert that examples/fleet/watch.py would send."""
    await asyncio.sleep(_SILENCE_LIMIT)
    title = f"1 of {len(_MACHINES)} machines silent"
    async with connect(profile=sample_profile(admin, BOT), bot=True) as client:
        room = await client.room(SOURCES_ROOM)
        await room.send(Alert(_SILENT_MACHINE, title=title, priority=5, sequence_id="fleet-silent", status="firing"))


async def _keep_reporting(machine: Profile, room_id: str) -> None:
    usual_cpu, free_gb, release = _MACHINES[machine.name]
    generator = random.SystemRandom()
    drift = 0.0
    async with connect(profile=machine, bot=True) as client:
        room = await client.room(room_id)
        while True:
            cpu = usual_cpu + drift
            load = cpu / 25 + generator.uniform(0, 0.3)
            await room.send({"cpu_percent": round(cpu), "load": round(load, 1), "free_gb": free_gb, "release": release})
            if machine.name == _SILENT_MACHINE:
                return
            drift = 0.75 * drift + generator.uniform(-3, 3)
            await asyncio.sleep(_REPORT_INTERVAL * generator.uniform(0.7, 1.3))
