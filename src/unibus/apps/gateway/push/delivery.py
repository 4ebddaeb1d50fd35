"""Follows the rooms of each paired device and pushes their messages.

Each room has two readers with their own durable cursors: one for urgent messages, which are pushed singly and at once,
and one for the rest, whose bursts are merged. A cursor moves on only after the push service has accepted the message.
"""

import asyncio
import logging
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import aclosing, asynccontextmanager
from dataclasses import dataclass
from datetime import UTC, datetime

from unibus import Message, Room
from unibus._errors import UnreachableError
from unibus._facade import START
from unibus._util.tasks import cancel_tasks
from unibus.apps.gateway.bus import Bus
from unibus.apps.gateway.push.devices import Device, DeviceStore, Subscription
from unibus.apps.gateway.push.notices import Digest, Notice, describe
from unibus.apps.gateway.push.protocol import PushSender
from unibus.apps.notification import URGENT, read_priority
from unibus.errors import InvalidInputError, KeyStoreError, NotFoundError, UnibusError

POLL_INTERVAL = 0.5  # seconds between checks of the device file
MERGE_WINDOW = 5.0  # seconds after a push in which further messages are collected
MAX_RETRY_DELAY = 30.0  # seconds
MAX_RETRY_AFTER = 3600.0  # seconds that a push service may ask for
_log = logging.getLogger(__name__)


class PushDelivery:
    """Starts and stops delivery as devices are paired and revoked."""

    def __init__(self, bus: Bus, devices: DeviceStore, sender: PushSender) -> None:
        self._bus = bus
        self._devices = devices
        self._sender = sender

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Deliver for the duration of the block. Raises `KeyStoreError` if the device file is invalid."""
        self._devices.devices()
        task = asyncio.create_task(_keep_running("push delivery", self._supervise), name="push delivery")
        try:
            yield
        finally:
            await cancel_tasks(task)

    async def _supervise(self) -> None:
        running: dict[tuple[str, str, Subscription], list[asyncio.Task[None]]] = {}
        try:
            while True:
                paired = {
                    (name, device.id, device.subscription): device
                    for name, device in self._devices.devices().items()
                    if device.subscription is not None
                }
                for key in running.keys() - paired.keys():
                    await cancel_tasks(*running[key])
                    del running[key]
                for key in paired.keys() - running.keys():
                    running[key] = self._start_lanes(key[0], paired[key], key[2])
                await asyncio.sleep(POLL_INTERVAL)
        finally:
            await cancel_tasks(*(task for tasks in running.values() for task in tasks))

    def _start_lanes(self, name: str, device: Device, subscription: Subscription) -> list["asyncio.Task[None]"]:
        rooms = {room_id: room for room, room_id in device.read.items()}
        lanes = (
            _Lane(self._bus, self._devices, self._sender, name, device, subscription, room, room_id, urgent)
            for room_id, room in rooms.items()
            for urgent in {True, device.min_priority == URGENT}
        )
        return [asyncio.create_task(_keep_running(f"push of {lane.room} to {name}", lane.run)) for lane in lanes]


@dataclass(frozen=True, slots=True)
class _Lane:
    """Delivers either the urgent or the other messages of one room to one device."""

    bus: Bus
    devices: DeviceStore
    sender: PushSender
    name: str
    device: Device
    subscription: Subscription
    room: str
    room_id: str
    urgent: bool

    async def run(self) -> None:
        room = await self.bus.room(self.room_id)
        since = datetime.fromtimestamp(self.device.paired_at or 0, UTC)
        cursor = f"push-{self.device.id}-{'urgent' if self.urgent else 'other'}"
        merged_through, next_push_at = START, 0.0
        async with aclosing(room.messages(since, durable=cursor)) as messages:
            async for message in messages:
                is_merged = message.position <= merged_through
                if message.position >= merged_through:
                    merged_through = START  # positions are used again if the bus is restored from a disk snapshot
                if is_merged or not self._wants(message):
                    continue
                if self.urgent:
                    await self._push(describe(self.room, message))
                    continue
                await asyncio.sleep(next_push_at - time.monotonic())
                notice, last = await self._merge_from(room, message)
                await self._push(notice)
                merged_through = START if last is message else last.position
                next_push_at = time.monotonic() + MERGE_WINDOW

    def _wants(self, message: Message) -> bool:
        priority = read_priority(message.headers)
        return priority >= self.device.min_priority and (priority == URGENT) == self.urgent

    async def _merge_from(self, room: Room, first: Message) -> tuple[Notice, Message]:
        """Read ahead without moving the cursor. Return the notice and the last message that it covers."""
        digest, last = Digest(self.room, first), first
        digest.add(first)
        async with aclosing(room.messages(first.position, follow=False, on_rejected=lambda _: None)) as messages:
            async for last in messages:
                if self._wants(last):
                    digest.add(last)
        return digest.describe(), last

    async def _push(self, notice: Notice) -> None:
        """Retry until the notice is accepted. If the device is gone, wait to be cancelled with the cursor unmoved."""
        delay = 0.5
        while self.devices.is_current(self.name, self.device):
            try:
                await self.sender.send(self.subscription, notice, self.device.page)
            except NotFoundError:
                _log.warning(
                    "the subscription of %s has expired: pair it again with unibus gateway push add", self.name
                )
                with self.devices.update(self.name, self.device) as device:
                    device.subscription = device.problem = None
            except (UnreachableError, InvalidInputError) as error:
                self._record(error.message)
                delay = min(2 * delay, MAX_RETRY_DELAY)
                asked = error.retry_after if isinstance(error, UnreachableError) else None
                await asyncio.sleep(max(delay, min(asked or 0, MAX_RETRY_AFTER)))
            else:
                self._record(None)
                return
        await asyncio.Future()

    def _record(self, problem: str | None) -> None:
        saved = self.devices.devices().get(self.name)
        if saved is None or saved.problem == problem:
            return
        _log.warning("push to %s: %s", self.name, f"{problem}; retrying" if problem else "working again")
        try:
            with self.devices.update(self.name, self.device) as device:
                device.problem = problem
        except KeyStoreError as error:  # a full disk must not stop alerts, or repeat them
            _log.warning("%s", error.message)


async def _keep_running(what: str, run: Callable[[], Awaitable[None]]) -> None:
    reported, delay = "", 0.5
    while True:
        started_at = time.monotonic()
        try:
            await run()
        except Exception as error:  # noqa: BLE001 - nobody would notice that alerts have stopped
            problem = error.message if isinstance(error, UnibusError) else f"internal error {error!r}"
            if problem != reported:
                _log.warning("%s failed: %s; retrying", what, problem)
            reported = problem
        delay = 1 if time.monotonic() - started_at > MAX_RETRY_DELAY else min(2 * delay, MAX_RETRY_DELAY)
        await asyncio.sleep(delay)
