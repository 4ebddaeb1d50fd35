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
from unibus.model.api.schemas import UploadView
from unibus.model.blobs import MAX_PART_BYTES, MAX_SIZE
from unibus.model.migration import MigrationStatus
from unibus.server.backup.migration_target import MigrationService
from unibus.server.http.auth import bootstrap_token
from unibus.server.http.body import json_response, stream_body
from unibus.server.http.operations import Auth, Operation, ResponseSpec
from unibus.server.http.parameters import BLOB, OFFSET, ROOM, query_int
from unibus.server.http.routes.blobs import room_and_blob, upload_response

READ_TIMEOUT = 60.0
"""Seconds to wait for the next chunk of a body."""


async def _stream_upload(request: web.Request) -> AsyncGenerator[bytes, None]:
    """Stream a body of any size, timing out if the client stalls."""
    chunks = stream_body(request, MAX_SIZE)
    try:
        while True:
            async with asyncio.timeout(READ_TIMEOUT):
                chunk = await anext(chunks, None)
            if chunk is None:
                return
            yield chunk
    except TimeoutError as error:
        raise RequestTimeoutError(f"no data received for {READ_TIMEOUT:g} s; retry to resume the migration") from error


class MigrationApi:
    """The migration endpoints."""

    def __init__(self, migration: MigrationService) -> None:
        self._migration = migration

    def operations(self) -> list[Operation]:
        """Return the operation declarations."""
        status, progress = (
            ResponseSpec(200, "Migration status", MigrationStatus),
            ResponseSpec(200, "Upload progress", UploadView),
        )
        errors = (BootstrapTokenError, ConstraintError, StorageUnavailableError, BrokerUnavailableError)
        blob_path, octets = "/v1/migration/rooms/{room}/blobs/{blob}", "application/octet-stream"
        blob_errors = (*errors, NotFoundError, UploadConflictError)
        return [
            Operation("GET", "/v1/migration", self.get_migration, Auth.BOOTSTRAP, [status], errors=errors),
            Operation(
                "PUT",
                "/v1/migration/manifest",
                self.import_manifest,
                Auth.BOOTSTRAP,
                [status],
                request_body=octets,
                errors=errors,
                long_running=True,
            ),
            Operation(
                "PUT",
                "/v1/migration/records",
                self.import_records,
                Auth.BOOTSTRAP,
                [status],
                request_body=octets,
                errors=errors,
                long_running=True,
            ),
            Operation(
                "GET",
                blob_path,
                self.get_blob_import,
                Auth.BOOTSTRAP,
                [progress],
                parameters=(ROOM, BLOB),
                errors=blob_errors,
            ),
            Operation(
                "PUT",
                blob_path,
                self.import_blob_part,
                Auth.BOOTSTRAP,
                [progress],
                request_body=octets,
                parameters=(ROOM, BLOB, OFFSET),
                errors=(*blob_errors, DigestMismatchError),
                long_running=True,
            ),
            Operation(
                "PUT",
                "/v1/migration/messages",
                self.import_messages,
                Auth.BOOTSTRAP,
                [status],
                request_body=octets,
                errors=errors,
                long_running=True,
            ),
            Operation(
                "POST",
                "/v1/migration",
                self.finish_migration,
                Auth.BOOTSTRAP,
                [status],
                errors=errors,
                long_running=True,
            ),
        ]

    async def get_migration(self, request: web.Request) -> web.Response:
        """Get the status of the migration into this cluster."""
        return json_response(await self._migration.status(bootstrap_token(request)))

    async def import_manifest(self, request: web.Request) -> web.Response:
        """Upload the manifest. This restarts the migration but keeps data that was already uploaded."""
        return json_response(await self._migration.receive_manifest(bootstrap_token(request), _stream_upload(request)))

    async def import_records(self, request: web.Request) -> web.Response:
        """Upload the records. Once they are verified, no node serves clients until the migration finishes."""
        return json_response(await self._migration.receive_records(bootstrap_token(request), _stream_upload(request)))

    async def get_blob_import(self, request: web.Request) -> web.Response:
        """Get a blob's upload progress."""
        return upload_response(await self._migration.upload_status(bootstrap_token(request), *room_and_blob(request)))

    async def import_blob_part(self, request: web.Request) -> web.Response:
        """Upload up to 8 MiB of a blob, starting at `offset`. The last part completes the blob."""
        token, offset = bootstrap_token(request), query_int(request.query, "offset", None, 2**53)
        body = stream_body(request, MAX_PART_BYTES)
        return upload_response(await self._migration.receive_blob(token, *room_and_blob(request), offset, body))

    async def import_messages(self, request: web.Request) -> web.Response:
        """Upload the snapshot of the message stream."""
        return json_response(await self._migration.receive_messages(bootstrap_token(request), _stream_upload(request)))

    async def finish_migration(self, request: web.Request) -> web.Response:
        """Import the records, verify everything against the manifest, and start serving."""
        return json_response(await self._migration.finish(bootstrap_token(request)))
