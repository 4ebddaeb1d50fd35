"""Uploads a blob's parts, resuming from the server's offset after an interruption.

An upload fails after `STALL_TIMEOUT` seconds without progress, or if the server repeatedly loses acknowledged data.
"""

import asyncio
from collections import deque
from collections.abc import AsyncGenerator, Callable

import aiohttp
from yarl import URL

from unibus.client._backoff import delays
from unibus.client._blobs.parts import AHEAD, Part, Parts
from unibus.client._blobs.source import FIRST_PART, PART, part_begins
from unibus.client._http.api import ControlApi
from unibus.client._http.exchange import NamedBody
from unibus.errors import NotFoundError, UnibusError, UnreachableError, UploadConflictError, VerificationError
from unibus.model.wire import BlobBegin, UploadView
from unibus.tasks import end_tasks, settle

PATIENCE = 60.0
LOSSES = 3
"""How often the server may lose acknowledged data. Without a limit it could make an upload run forever."""
PART_SECONDS = aiohttp.ClientTimeout(total=330.0, sock_connect=10.0)
"""The daemon's own timeout for a part, plus time for a slow disk to sync it."""

JSON, _OCTETS = {"Content-Type": "application/json"}, {"Content-Type": "application/octet-stream"}

Progress = Callable[[int, int], None]
"""Called with the bytes transferred and the total."""


def blob_path(room: str, blob: str, what: str = "") -> URL:
    """Return the URL path of a blob or one of its sub-resources."""
    return URL(f"/v1/rooms/{room}/blobs/{blob}{what}")


class Sender:
    """Uploads the parts of one blob. `name` identifies the upload until the blob id is known."""

    def __init__(self, api: ControlApi, room: str, name: str, parts: Parts, progress: Progress) -> None:
        self._api = api
        self._path = blob_path(room, name, "/upload")
        self._parts = parts
        self._progress = progress
        self._unanswered = AHEAD

    async def send(self) -> str:
        """Upload all parts and return the blob id. See `Room.put_blob` for the errors."""
        loop = asyncio.get_running_loop()
        moved, reached, lost, pauses = loop.time(), 0, 0, delays()
        while True:
            offset = await self._reach(moved + PATIENCE)
            if offset < reached:
                lost += 1
                if lost > LOSSES:
                    raise VerificationError(
                        "the server repeatedly lost acknowledged parts of this upload; run `unibus health`"
                    )
            if offset != reached:
                moved, reached, pauses = loop.time(), offset, delays()
            try:
                async for sent in self._send_from(offset):
                    moved, reached, pauses = loop.time(), sent, delays()
            except UnibusError as error:
                cut = isinstance(error, UploadConflictError | NotFoundError) or self._api.may_go_on(error)
                if not cut or loop.time() - moved > PATIENCE:
                    raise
                if isinstance(error, UploadConflictError):
                    # A load balancer may send pipelined parts to different nodes.
                    self._unanswered = max(0, self._unanswered - 1)
                await asyncio.sleep(next(pauses))
            else:
                return await asyncio.to_thread(self._parts.whole)

    async def _reach(self, until: float) -> int:
        """Start or resume the upload and return its offset. An outage can outlast one request's timeout."""
        while True:
            try:
                return await self._begin()
            except UnreachableError:
                self._api.opened()
                if asyncio.get_running_loop().time() > until:
                    raise

    async def _begin(self) -> int:
        body = BlobBegin(size=self._parts.size).model_dump_json().encode()
        view = await self._api.call(UploadView, "PUT", self._path, body)
        if not self._is_ours(view.offset):  # another process with this identity uploaded it
            async with self._api.exchange("DELETE", self._path):
                pass
            view = await self._api.call(UploadView, "PUT", self._path, body)
            if not self._is_ours(view.offset):
                raise VerificationError("the server reports more data than was sent, even after restarting the upload")
        self._progress(view.offset, self._parts.size)
        return view.offset

    def _is_ours(self, offset: int) -> bool:
        """Return whether `offset` is the end of a part that this client may have sent."""
        ends = offset in {part_begins(offset // PART), self._parts.size}
        return ends and offset <= part_begins(self._parts.noted)

    async def _send_from(self, offset: int) -> AsyncGenerator[int, None]:
        """Upload from `offset` and yield each acknowledged offset. Encrypting, sending and syncing overlap."""
        # Each attempt needs new buffers, because a broken connection may still reference the old ones.
        buffers = [memoryview(bytearray(min(FIRST_PART, self._parts.size))) for _ in range(AHEAD + 2)]
        following, sending = self._make(offset, buffers), deque[asyncio.Task[int]]()
        try:
            while (part := await asyncio.shield(following)) is not None:  # its thread cannot be cancelled
                given = asyncio.get_running_loop().create_future()
                sending.append(asyncio.create_task(self._send_part(part, offset, given), name="upload blob part"))
                offset += len(part.sealed)
                following = self._make(offset, buffers)
                await asyncio.wait({given, sending[-1]}, return_when=asyncio.FIRST_COMPLETED)
                while len(sending) > self._unanswered or (sending and sending[-1].done()):
                    yield await self._answered(sending)
            while sending:
                yield await self._answered(sending)
        finally:
            # The source must not be closed while a thread is reading it.
            await asyncio.gather(following, return_exceptions=True)
            await end_tasks(*sending)

    async def _send_part(self, part: Part, offset: int, given: "asyncio.Future[None]") -> int:
        target = self._path % {"offset": str(offset), "through": part.through}
        body = NamedBody(part.sealed, lambda: settle(given, None))
        async with self._api.exchange("PATCH", target, headers=_OCTETS, patience=PART_SECONDS, named=body):
            return offset + len(part.sealed)

    async def _answered(self, sending: "deque[asyncio.Task[int]]") -> int:
        reached = await sending.popleft()
        self._progress(reached, self._parts.size)
        return reached

    def _make(self, offset: int, buffers: list[memoryview]) -> "asyncio.Task[Part | None]":
        number = offset // PART

        def make() -> Part | None:
            into = buffers[number % len(buffers)]
            return self._parts.make(number, into) if offset < self._parts.size else None

        return asyncio.create_task(asyncio.to_thread(make), name="encrypt blob part")
