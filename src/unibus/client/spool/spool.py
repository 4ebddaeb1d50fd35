"""The entry point for sending through an outage: `async with spool(room, path) as spool`."""

# ruff: noqa: SLF001 - methods of `Spool` would be public API

import asyncio
import logging
import ssl
import time
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from copy import copy
from math import inf
from pathlib import Path
from typing import NamedTuple

from unibus._util.tasks import cancel_tasks, check_loop, wait_first, wait_shielded
from unibus.client._config.profiles import Profile, note_options
from unibus.client._http.api import DEFAULT_TIMEOUT
from unibus.client._http.nodes import NodePool, parse_urls
from unibus.client._http.tls import resolve_tls_context
from unibus.client._opening import Settings
from unibus.client._state.trust_store import TrustStore
from unibus.client.client import Client, connect, resolve_settings
from unibus.client.messages import Receipt, SignalPayload, content_type_of, to_bytes
from unibus.client.room import Room
from unibus.client.spool.file import FileThread, SpoolFile, check_message
from unibus.client.spool.sender import POLL_INTERVAL, SpoolSender
from unibus.crypto.identity import Identity
from unibus.errors import InvalidInputError, SpoolError, UnibusError

SINGLE_NODE_TIMEOUT = 5.0  # seconds
SEND_TIMEOUT = 365 * 86_400.0  # the client's own retries cause no duplicates, so they go on while the spool is open

log = logging.getLogger("unibus.client")


class Spool:
    """Saves messages for one room in a file, and sends them in the background. Create it with `spool`. Provisional."""

    def __init__(self, file: FileThread, sender: SpoolSender) -> None:
        self._file = file
        self._sender = sender
        self._loop = asyncio.get_running_loop()
        self._sending = asyncio.create_task(sender.run(), name="send the spool")
        self._saving = asyncio.Lock()  # a message that waits for free space is not overtaken
        self._full_since: float | None = None
        self._reported_pause_at = -inf
        self._saved_count = 0
        self._is_open = True
        self._final_count: int | None = None

    @property
    def stall_reason(self) -> str | None:
        """Why this program's messages are not being stored, or None.

        The reason is also None while another program sends the file's messages. That program then logs the reason.
        """
        return self._sender.stall_reason

    async def send(self, data: SignalPayload, *, content_type: str | None = None) -> None:
        """Save a message, and return once it is on disk. Readers get the same message as from `Room.send`.

        Args:
            data: The payload. Text is encoded as UTF-8; a dict, a list or a pydantic model as `application/json`.
                An `Alert` cannot be spooled.
            content_type: The payload's media type.

        Raises:
            SpoolError: The file cannot be written, or is full. With a full file, the call first waits for free space,
                until the backlog has not moved for `patience` seconds.
            InvalidInputError: The payload cannot be serialized, or the spool is closed.
            TooLargeError: The payload does not fit in a frame.
            AccessError: The bus has refused this key or room. The messages that were saved earlier stay in the file.
        """
        check_loop(self._loop)
        payload = to_bytes(data)
        content_type = content_type or content_type_of(data)
        check_message(payload, content_type)
        await self._save([payload], content_type, is_pipe=False)

    async def count_waiting(self) -> int:
        """Count the messages in the file, including those of other programs.

        Returns:
            The number of messages that the bus has not acknowledged. After the block, the number at its end.
        """
        if self._final_count is not None:
            return self._final_count
        return await self._file.run(SpoolFile.count)

    async def _save(self, payloads: Sequence[bytes], content_type: str | None, *, is_pipe: bool) -> None:
        def append(file: SpoolFile) -> bool:
            is_saved = file.append(payloads, content_type)
            if is_saved:  # counted here, because a cancelled caller does not get the result
                self._saved_count += len(payloads)
            return is_saved

        async with self._saving:
            self._require_open()
            while not await self._file.run(append):
                self._handle_full_file(is_pipe=is_pipe)
                await asyncio.sleep(POLL_INTERVAL)
                self._require_open()
            self._full_since = None
        self._sender.wake()

    def _require_open(self) -> None:
        if not self._is_open:
            raise InvalidInputError("this spool is closed: open it again")
        if self._sending.done() and (error := self._sending.exception()):
            raise copy(error)  # a reused exception would accumulate tracebacks

    def _handle_full_file(self, *, is_pipe: bool) -> None:
        """Let a pipe wait for as long as it takes, and a single message only while the backlog moves."""
        path = self._file.path
        if self._full_since is None:
            self._full_since = time.monotonic()
        if not is_pipe and self._sender.is_stuck(self._full_since):
            raise SpoolError(f"the spool {path} is full: restore the connection to the bus, and send again")
        if is_pipe and self._reported_pause_at < self._sender.emptied_at:
            self._reported_pause_at = time.monotonic()
            log.warning("the spool %s is full: reading pauses until messages have been sent", path)

    async def _drain(self) -> None:
        """Refuse new messages, and wait until the saved ones are sent or the sender gives up."""
        self._is_open = False
        if not self._sending.done():
            self._sender.end_input(await self._file.run(SpoolFile.last_id))
        await wait_shielded(self._sending)
        if count := self._sender.dropped_count:
            raise SpoolError(f"damaged messages were dropped from the spool {self._file.path}: {count}; check its disk")

    async def _close(self) -> None:
        self._is_open = False
        await cancel_tasks(self._sending)
        self._final_count = await self._file.run(SpoolFile.count)
        if self._final_count:
            log.warning("messages waiting in %s: %d", self._file.path, self._final_count)


@asynccontextmanager
async def spool(
    room: str,
    path: Path | str,
    *,
    patience: float | None = None,
    url: str | None = None,
    identity: Identity | Path | str | None = None,
    profile: Profile | str | None = None,
    bus: str | None = None,
    state: Path | str | None = None,
    timeout: float | None = None,
    on_first_contact: Callable[[str], None] | None = None,
    tls: ssl.SSLContext | None = None,
    ca: Path | str | None = None,
    client_cert: Path | str | None = None,
    allow_plaintext_nats: bool = False,
) -> AsyncIterator[Spool]:
    """Open a spool: a file that keeps messages for one room until the bus has stored them. Provisional.

        async with unibus.spool("fleet", "fleet.spool") as spool:
            await spool.send({"free_gb": 61})

    Opening a spool does not need the bus. Saved messages arrive at least once and in order, also after a crash or a
    power cut. Several programs can share the file, including `unibus send --spool`.

    While the block runs, the spool retries after every failure, and logs the reason to `unibus.client`. The exceptions
    are the bus's refusal of this key or room, and a damaged file. `Spool.send` then raises that error. While the disk
    is full, `Spool.send` raises too, but the spool continues once there is space.

    Args:
        room: The room's name or id, or `@HANDLE` for a direct room, which is created if necessary.
        path: The file, which is created if necessary. Other users must not be able to write to its directory.
        patience: Leaving the block waits for the saved messages, until none has been stored for this many seconds.
            The default is 5, or 30 with several URLs. An attempt to connect can take up to `timeout` longer. The block
            also waits after an exception or `sys.exit`, but not after Ctrl-C or a cancellation.
        url: As for `connect`.
        identity: As for `connect`.
        profile: As for `connect`.
        bus: As for `connect`.
        state: As for `connect`.
        timeout: As for `connect`. The default is 5 seconds, or 30 if the bus is known to have several nodes.
        on_first_contact: As for `connect`.
        tls: As for `connect`.
        ca: As for `connect`.
        client_cert: As for `connect`.
        allow_plaintext_nats: As for `connect`.

    Yields:
        The spool. Messages that are still waiting after the block are sent when the file is next opened.

    Raises:
        InvalidInputError: An argument is invalid, or the file belongs to another key, bus or room.
        KeyStoreError: The identity cannot be loaded.
        SpoolError: The file cannot be used. At the end of the block: a damaged message was dropped.
        UnibusError: At the end of the block, sending failed for another reason than an outage, such as an untrusted
            certificate. The saved messages stay in the file.
    """
    if not room.isprintable():  # SQLite cannot save bytes that are not UTF-8
        raise InvalidInputError(f"invalid room {room!a}: give a room's name or id, or @HANDLE")
    given = {"profile": profile, "url": url, "identity": identity, "state": state, "ca": ca, "client_cert": client_cert}
    settings = resolve_settings(
        url, identity, profile=profile, bus=bus, state=state, tls=tls, ca=ca, client_cert=client_cert, given=given
    )
    # The sender would retry these mistakes forever, because it cannot tell them from a node's errors.
    urls = parse_urls(settings.url)
    if tls is not None:
        resolve_tls_context(tls, ca, client_cert)
    if patience is None:
        patience = DEFAULT_TIMEOUT if len(urls) > 1 else SINGLE_NODE_TIMEOUT

    @asynccontextmanager
    async def connect_to(recorded_bus: str | None) -> AsyncIterator[Client]:
        connection = connect(
            settings.url,
            settings.identity,
            bus=settings.bus or recorded_bus,
            state=settings.state,
            timeout=_choose_timeout(settings) if timeout is None else timeout,
            send_timeout=SEND_TIMEOUT,
            on_first_contact=on_first_contact,
            tls=tls,
            ca=settings.ca,
            client_cert=settings.client_cert,
            allow_plaintext_nats=allow_plaintext_nats,
        )
        try:
            async with connection as client:
                yield client
        except UnibusError as error:
            vars(error).pop("__notes__", None)  # the note names the arguments above, instead of the caller's
            raise

    bindings = {"key": settings.identity.device_id, "room": room, "bus_id": settings.bus}
    with note_options(given):
        async with FileThread(Path(path)) as file:
            for name, value in bindings.items():
                if value:
                    await file.run(SpoolFile.bind, name, value)
            async with _run_spool(file, SpoolSender(file, room, connect_to, patience)) as opened:
                yield opened


@asynccontextmanager
async def _run_spool(file: FileThread, sender: SpoolSender) -> AsyncIterator[Spool]:
    opened = Spool(file, sender)
    try:
        yield opened
    except (Exception, SystemExit) as error:
        try:
            await opened._drain()  # the messages from before the error can still be sent
        except UnibusError as failure:
            if failure.args != error.args:
                log.warning("not stored yet: %s", failure.message)
        raise
    else:
        await opened._drain()
    finally:
        await opened._close()


def _choose_timeout(settings: Settings) -> float:
    """Return a timeout that lets a program end soon during an outage, but is long enough for a cluster's failover."""
    nodes = NodePool(parse_urls(settings.url))
    nodes.restore_peers(TrustStore(settings.state).peers)
    return DEFAULT_TIMEOUT if nodes.can_fail_over else SINGLE_NODE_TIMEOUT


class SpoolTotals(NamedTuple):
    """What one program has done with a spool.

    Attributes:
        saved: The messages that it has saved.
        sent: The messages that the bus has acknowledged to it, including those that others saved.
        last_receipt: The receipt of the last of them.
        waiting: The messages in the file when it was closed, or None if that is not known.
    """

    saved: int
    sent: int
    last_receipt: Receipt | None
    waiting: int | None


def spool_totals(opened: Spool) -> SpoolTotals:
    """Return what this program has saved and sent."""
    return SpoolTotals(opened._saved_count, opened._sender.sent_count, opened._sender.last_receipt, opened._final_count)


def observe_spool_room(opened: Spool, on_open: Callable[[Room], None]) -> None:
    """Call `on_open` when the spool first opens its room."""
    opened._sender.on_first_open = on_open


async def pipe_to_spool(opened: Spool, batches: AsyncIterator[list[bytes]]) -> None:
    """Save each batch of payloads in one transaction, and pause while the spool is full.

    The payloads must fit in a frame. The bus's refusal is raised at once, even while no input arrives.
    """

    async def save() -> None:
        async for batch in batches:
            await opened._save(batch, None, is_pipe=True)

    await wait_first(save(), wait_shielded(opened._sending))
