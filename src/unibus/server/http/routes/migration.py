"""The endpoints that migrate a bus into this cluster, one per step. They require the bootstrap token.

Uploads are written as they arrive. The service verifies everything before using it.
"""

import asyncio
from collections.abc import AsyncGenerator

from aiohttp import web

from unibus.errors import (
    BootstrapTokenError,
    BrokerUnavailableError,
    ConstraintError,
    DigestMismatchError,
    NotFoundError,
    RequestTimeoutError,
    StorageUnavailableError,
    UploadConflictError,
)
from unibus.model.blobs import MAX_PART, MAX_SIZE
from unibus.model.migration import MoveView
from unibus.model.wire import UploadView
from unibus.server.backup.migration_target import Moving
from unibus.server.http.auth import bootstrap_token
from unibus.server.http.body import answer, read_pieces
from unibus.server.http.operations import Answer, Asker, Operation
from unibus.server.http.parameters import BLOB, OFFSET, ROOM, number
from unibus.server.http.routes.blobs import blob_place, upload_answer

STALL_SECONDS = 60.0
"""Seconds to wait for the next chunk of a body."""


async def _body(request: web.Request) -> AsyncGenerator[bytes, None]:
    """Stream a body of any size, timing out if the client stalls."""
    pieces = read_pieces(request, MAX_SIZE)
    try:
        while True:
            async with asyncio.timeout(STALL_SECONDS):
                piece = await anext(pieces, None)
            if piece is None:
                return
            yield piece
    except TimeoutError as error:
        raise RequestTimeoutError(f"no data received for {STALL_SECONDS:g} s; retry to resume the migration") from error


class MovingApi:
    """The migration endpoints."""

    def __init__(self, moving: Moving) -> None:
        self._moving = moving

    def operations(self) -> list[Operation]:
        """Return the operation declarations."""
        view, offset = Answer(200, "Migration status", MoveView), Answer(200, "Upload progress", UploadView)
        refusals = (BootstrapTokenError, ConstraintError, StorageUnavailableError, BrokerUnavailableError)
        blob, octets = "/v1/migration/rooms/{room}/blobs/{blob}", "application/octet-stream"
        blobs = (*refusals, NotFoundError, UploadConflictError)
        return [
            Operation("GET", "/v1/migration", self.move, Asker.FOUNDER, [view], problems=refusals),
            Operation(
                "PUT",
                "/v1/migration/manifest",
                self.move_manifest,
                Asker.FOUNDER,
                [view],
                takes=octets,
                problems=refusals,
                moves_blobs=True,
            ),
            Operation(
                "PUT",
                "/v1/migration/records",
                self.move_records,
                Asker.FOUNDER,
                [view],
                takes=octets,
                problems=refusals,
                moves_blobs=True,
            ),
            Operation("GET", blob, self.moved_blob, Asker.FOUNDER, [offset], parameters=(ROOM, BLOB), problems=blobs),
            Operation(
                "PUT",
                blob,
                self.move_blob,
                Asker.FOUNDER,
                [offset],
                takes=octets,
                parameters=(ROOM, BLOB, OFFSET),
                problems=(*blobs, DigestMismatchError),
                moves_blobs=True,
            ),
            Operation(
                "PUT",
                "/v1/migration/messages",
                self.move_messages,
                Asker.FOUNDER,
                [view],
                takes=octets,
                problems=refusals,
                moves_blobs=True,
            ),
            Operation(
                "POST", "/v1/migration", self.finish_move, Asker.FOUNDER, [view], problems=refusals, moves_blobs=True
            ),
        ]

    async def move(self, request: web.Request) -> web.Response:
        """Get the status of the migration into this cluster."""
        return answer(await self._moving.look(bootstrap_token(request)))

    async def move_manifest(self, request: web.Request) -> web.Response:
        """Upload the manifest. This restarts the migration but keeps data that was already uploaded."""
        return answer(await self._moving.take_manifest(bootstrap_token(request), _body(request)))

    async def move_records(self, request: web.Request) -> web.Response:
        """Upload the records. Once they are verified, no node serves clients until the migration finishes."""
        return answer(await self._moving.take_records(bootstrap_token(request), _body(request)))

    async def moved_blob(self, request: web.Request) -> web.Response:
        """Get a blob's upload progress."""
        return upload_answer(await self._moving.upload(bootstrap_token(request), *blob_place(request)))

    async def move_blob(self, request: web.Request) -> web.Response:
        """Upload up to 8 MiB of a blob, starting at `offset`. The last part completes the blob."""
        token, offset = bootstrap_token(request), number(request.query, "offset", None, 2**53)
        body = read_pieces(request, MAX_PART)
        return upload_answer(await self._moving.receive(token, *blob_place(request), offset, body))

    async def move_messages(self, request: web.Request) -> web.Response:
        """Upload the snapshot of the message stream."""
        return answer(await self._moving.take_messages(bootstrap_token(request), _body(request)))

    async def finish_move(self, request: web.Request) -> web.Response:
        """Import the records, verify everything against the manifest, and start serving."""
        return answer(await self._moving.finish(bootstrap_token(request)))
