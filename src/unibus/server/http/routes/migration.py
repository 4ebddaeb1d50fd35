"""The endpoints that migrate a bus into this cluster. They require the bootstrap token.

Data arrives in small parts, and every write responds with a progress stream, because even a part may have to wait for
an earlier step. The service verifies everything before using it.
"""

from typing import get_args

from aiohttp import web

from unibus.errors import (
    BootstrapTokenError,
    BrokerUnavailableError,
    ConstraintError,
    DigestMismatchError,
    InvalidInputError,
    NotFoundError,
    StorageUnavailableError,
    UploadConflictError,
)
from unibus.model.api.progress import CONTENT_TYPE
from unibus.model.api.schemas import MAX_REQUEST_BYTES, UploadView
from unibus.model.migration import MigrationFile, MigrationStatus
from unibus.server.backup.migration_target import MigrationService
from unibus.server.http.auth import bootstrap_token
from unibus.server.http.body import json_response, stream_body
from unibus.server.http.operations import Auth, Operation, Parameter, ResponseSpec
from unibus.server.http.parameters import BLOB, OFFSET, ROOM, query_int
from unibus.server.http.progress import ProgressStream
from unibus.server.http.routes.blobs import room_and_blob, upload_response, upload_view

_FILES: tuple[MigrationFile, ...] = get_args(MigrationFile)
FILE = Parameter("file", "path", "One of the bus's files", {"type": "string", "enum": list(_FILES)}, required=True)


def _file(request: web.Request) -> MigrationFile:
    for name in _FILES:
        if name == request.match_info["file"]:
            return name
    raise NotFoundError(f"a migration has only these files: {', '.join(_FILES)}")


class MigrationApi:
    """The migration endpoints. A step runs to its end even if the client disconnects."""

    def __init__(self, migration: MigrationService) -> None:
        self._migration = migration

    def operations(self) -> list[Operation]:
        """Return the operation declarations."""
        status_stream = ResponseSpec(200, "A progress stream whose result is the migration status", CONTENT_TYPE)
        errors = (BootstrapTokenError, ConstraintError, StorageUnavailableError, BrokerUnavailableError)
        file_path, blob_path = "/v1/migration/{file}", "/v1/migration/rooms/{room}/blobs/{blob}"
        octets = "application/octet-stream"
        upload_errors = (*errors, NotFoundError, UploadConflictError)
        return [
            Operation(
                "GET",
                "/v1/migration",
                self.get_migration,
                Auth.BOOTSTRAP,
                [ResponseSpec(200, "Migration status", MigrationStatus)],
                errors=errors,
            ),
            Operation(
                "PUT",
                file_path,
                self.upload_file_part,
                Auth.BOOTSTRAP,
                [status_stream],
                request_body=octets,
                parameters=(FILE, OFFSET),
                errors=upload_errors,
                long_running=True,
            ),
            Operation(
                "POST",
                file_path,
                self.import_file,
                Auth.BOOTSTRAP,
                [status_stream],
                parameters=(FILE,),
                errors=(*errors, NotFoundError, InvalidInputError),
                long_running=True,
            ),
            Operation(
                "GET",
                blob_path,
                self.get_blob_import,
                Auth.BOOTSTRAP,
                [ResponseSpec(200, "Upload progress", UploadView)],
                parameters=(ROOM, BLOB),
                errors=upload_errors,
            ),
            Operation(
                "PUT",
                blob_path,
                self.import_blob_part,
                Auth.BOOTSTRAP,
                [ResponseSpec(200, "A progress stream whose result is the upload's progress", CONTENT_TYPE)],
                request_body=octets,
                parameters=(ROOM, BLOB, OFFSET),
                errors=(*upload_errors, DigestMismatchError),
                long_running=True,
            ),
            Operation(
                "POST",
                "/v1/migration",
                self.finish_migration,
                Auth.BOOTSTRAP,
                [status_stream],
                errors=errors,
                long_running=True,
            ),
        ]

    async def get_migration(self, request: web.Request) -> web.Response:
        """Get the status of the migration into this cluster."""
        return json_response(await self._migration.status(bootstrap_token(request)))

    async def upload_file_part(self, request: web.Request) -> web.StreamResponse:
        """Upload up to 960 KiB of a file, starting at `offset`.

        Offset 0 restarts the file. For the manifest it restarts the migration, but keeps data that was imported.
        """
        token, offset, data = await self._read_part(request)
        stream = ProgressStream(request)
        step = self._migration.receive_part(token, _file(request), offset, data)
        return await stream.finish(await stream.run(step, cancel_on_disconnect=False))

    async def import_file(self, request: web.Request) -> web.StreamResponse:
        """Verify and import an uploaded file. After the records, no node serves until the migration finishes."""
        stream = ProgressStream(request)
        step = self._migration.import_file(bootstrap_token(request), _file(request), stream.update)
        return await stream.finish(await stream.run(step, cancel_on_disconnect=False))

    async def get_blob_import(self, request: web.Request) -> web.Response:
        """Get a blob's upload progress."""
        return upload_response(await self._migration.upload_status(bootstrap_token(request), *room_and_blob(request)))

    async def import_blob_part(self, request: web.Request) -> web.StreamResponse:
        """Upload up to 960 KiB of a blob, starting at `offset`. The last part completes the blob."""
        token, offset, data = await self._read_part(request)
        stream = ProgressStream(request)
        step = self._migration.receive_blob(token, *room_and_blob(request), offset, data)
        return await stream.finish(upload_view(await stream.run(step, cancel_on_disconnect=False)))

    async def finish_migration(self, request: web.Request) -> web.StreamResponse:
        """Import the records, verify everything against the manifest, and start serving."""
        stream = ProgressStream(request)
        step = self._migration.finish(bootstrap_token(request), stream.update)
        return await stream.finish(await stream.run(step, cancel_on_disconnect=False))

    async def _read_part(self, request: web.Request) -> tuple[str, int, bytes]:
        token = bootstrap_token(request)
        self._migration.check(token)  # before reading the body
        offset = query_int(request.query, "offset", None, 2**53)
        return token, offset, b"".join([chunk async for chunk in stream_body(request, MAX_REQUEST_BYTES)])
