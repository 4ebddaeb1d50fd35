"""Time to link a device, for a user in many rooms and for a user in one.

Both machines are timed, without the typing and the new machine's polling interval of 0.5 s.
"""

import asyncio
import secrets
import time
from collections.abc import AsyncGenerator
from functools import partial
from itertools import chain
from pathlib import Path

from bench.harness import Case, Metric, Sample, Variant
from bench.plan import Plan
from bench.support.datasets import build_bus, build_room, write_store
from bench.support.processes import daemon, make_directory
from bench.testbed import Testbed
from unibus import connect
from unibus.client.setup.join import redeem_token
from unibus.crypto.identity import IdentityKeys


async def link_device(url: str, identity: IdentityKeys, state: Path) -> Sample:
    """Time both machines, from connecting until the new one has verified that it was added."""
    name, new = secrets.token_hex(4), IdentityKeys.from_secret(secrets.token_bytes(32))
    digits: asyncio.Queue[str] = asyncio.Queue()
    started = time.perf_counter()
    async with connect(url, identity, state=state) as client, asyncio.TaskGroup() as tasks:
        token = await client.devices.invite(name)
        join = partial(redeem_token, token, new, None, state=state.with_name(name), on_digits=digits.put_nowait)
        waiting = tasks.create_task(join())
        shown = await digits.get()
        # Repeat the call after the approval, because its polling interval would hide any difference.
        waiting.cancel()
        await client.devices.approve(token, name, shown)
        await join()
    return ((time.perf_counter() - started) * 1000,)


async def cases(testbed: Testbed, plan: Plan) -> AsyncGenerator[Case]:
    directory = make_directory(testbed.directory / "linking")
    owner, *users = (IdentityKeys.from_secret(secrets.token_bytes(32)) for _ in range(3))
    bus = build_bus(owner, [(f"user-{number}", user) for number, user in enumerate(users)])
    rooms = [
        build_room(bus, bus.signer, f"room {number}", members=users[:1] if number else users)
        for number in range(plan.linking_rooms)
    ]
    await write_store(directory / "unibus", chain(bus.changes, *(room.changes() for room in rooms)))
    async with daemon(directory) as (url, _):
        measures = []
        for user in users:
            state = directory / user.device.nkey
            async with connect(url, user, state=state) as client:
                await client.rooms()  # so that the state file has them
            measures.append(partial(link_device, url, user, state))
        yield Case(
            (Metric(f"linking a device in {plan.linking_rooms} rooms", "ms"),),
            (Variant("unibus", measures[0]), Variant("in one room", measures[1], ("<= 1.5",))),
        )
