"""The blob endpoints: resumable uploads, ranged downloads, listing and deletion.

Every input of an upload is in the URL or the body, so it is signed. A download's Range header is unsigned, which is
safe because the client verifies every byte.
"""

from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing

from aiohttp import hdrs, web

from unibus._errors import DigestMismatchError, HeadConflictError, StorageUnavailableError, UploadConflictError
from unibus.crypto.encoding import b64u, unb64u
from unibus.errors import ForbiddenError, NotFoundError, QuotaExceededError
from unibus.model.api.schemas import BlobBegin, BlobComplete, BlobsPage, BlobView, UploadView
from unibus.model.blobs import MAX_MANIFEST_BYTES, MAX_PART_BYTES, check_blob_id
from unibus.server.http.auth import Authenticator
from unibus.server.http.body import json_response, parse_model, send_block
from unibus.server.http.operations import Auth, Operation, ResponseSpec
from unibus.server.http.parameters import (
    AFTER_BLOB,
    BLOB,
    LIMIT,
    OFFSET,
    PREFIX_DIGEST,
    RANGE,
    ROOM,
    UPLOAD,
    page_size,
    query_int,
)
from unibus.server.http.problems import plain_response
from unibus.server.http.ranges import ByteRange, Unsatisfiable, select_range
from unibus.server.services.blobs import BlobService
from unibus.server.store.blobs.interface import BlobInfo, Upload

_MAX_BODY_BYTES = 2 * MAX_MANIFEST_BYTES
_DELETED = ResponseSpec(204, "Deleted")


def upload_response(state: Upload | BlobInfo) -> web.Response:
    """Create the response that reports an upload's progress."""
    offset = state.size if isinstance(state, BlobInfo) else state.received
    return json_response(UploadView(offset=offset, size=state.size, stored=isinstance(state, BlobInfo)))


def _blob_view(blob: BlobInfo) -> BlobView:
    return BlobView(
        id=blob.key.blob,
        size=blob.size,
        uploader=blob.key.owner,
        stored_at=blob.stored_at,
        manifest=b64u(blob.metadata),
    )


class BlobApi:
    """The blob endpoints."""

    def __init__(
        self, authenticator: Authenticator, blobs: BlobService, limit_appends: Callable[[str, int], None]
    ) -> None:
        self._limit_appends = limit_appends  # uploads and deletions leave permanent audit entries
        self._authenticator = authenticator
        self._blobs = blobs

    def operations(self) -> list[Operation]:
        """Return the operation declarations."""
        blob_path, upload_path = "/v1/rooms/{room}/blobs/{blob}", "/v1/rooms/{room}/blobs/{blob}/upload"
        blob_params, upload_params = (ROOM, BLOB), (ROOM, UPLOAD)
        read_errors, write_errors = (NotFoundError,), (NotFoundError, ForbiddenError, StorageUnavailableError)
        metadata, progress = (
            ResponseSpec(200, "Blob metadata", BlobView),
            ResponseSpec(200, "Upload progress", UploadView),
        )
        octets = "application/octet-stream"
        range_headers = {"Content-Range": "The byte range and total size"}
        return [
            Operation(
                "GET",
                "/v1/rooms/{room}/blobs",
                self.list_blobs,
                Auth.USER,
                [ResponseSpec(200, "A page of blobs", BlobsPage)],
                parameters=(ROOM, AFTER_BLOB, LIMIT),
                errors=read_errors,
            ),
            Operation(
                "GET",
                blob_path,
                self.download_blob,
                Auth.USER,
                [
                    ResponseSpec(200, "The whole blob", octets, {"Accept-Ranges": "`bytes`"}),
                    ResponseSpec(206, "The requested range", octets, range_headers),
                    ResponseSpec(416, "Range not satisfiable", None, range_headers),
                ],
                parameters=(*blob_params, RANGE),
                errors=read_errors,
                allow_head=True,
                long_running=True,
            ),
            Operation(
                "DELETE",
                blob_path,
                self.delete_blob,
                Auth.USER,
                [_DELETED],
                parameters=blob_params,
                errors=write_errors,
            ),
            Operation(
                "GET",
                f"{blob_path}/info",
                self.get_blob_info,
                Auth.USER,
                [metadata],
                parameters=blob_params,
                errors=read_errors,
            ),
            Operation(
                "GET",
                upload_path,
                self.get_upload,
                Auth.USER,
                [progress],
                parameters=upload_params,
                errors=write_errors,
            ),
            Operation(
                "PUT",
                upload_path,
                self.start_upload,
                Auth.USER,
                [progress],
                request_body=BlobBegin,
                parameters=upload_params,
                errors=(*write_errors, QuotaExceededError, UploadConflictError),
            ),
            Operation(
                "PATCH",
                upload_path,
                self.upload_part,
                Auth.USER,
                [progress],
                request_body=octets,
                parameters=(*upload_params, OFFSET, PREFIX_DIGEST),
                errors=(*write_errors, QuotaExceededError, UploadConflictError, DigestMismatchError),
                long_running=True,
            ),
            Operation(
                "POST",
                upload_path,
                self.complete_upload,
                Auth.USER,
                [ResponseSpec(201, "The stored blob", BlobView)],
                request_body=BlobComplete,
                parameters=upload_params,
                errors=(*write_errors, QuotaExceededError, HeadConflictError, UploadConflictError, DigestMismatchError),
                long_running=True,
            ),
            Operation(
                "DELETE",
                upload_path,
                self.abort_upload,
                Auth.USER,
                [_DELETED],
                parameters=upload_params,
                errors=write_errors,
            ),
        ]

    async def list_blobs(self, request: web.Request) -> web.Response:
        """List a room's blobs. Requires membership."""
        caller = await self._authenticator.authenticate(request)
        limit = page_size(request.query)
        after = request.query.get("after", "")
        if after:
            check_blob_id(after)
        blobs = await self._blobs.list_blobs(caller.user, request.match_info["room"], after, limit + 1)
        has_more = len(blobs) > limit
        views = [_blob_view(blob) for blob in blobs[:limit]]
        return json_response(BlobsPage(blobs=views, next=views[-1].id if has_more else None))

    async def get_blob_info(self, request: web.Request) -> web.Response:
        """Get a blob's metadata, including its encrypted manifest."""
        caller = await self._authenticator.authenticate(request)
        return json_response(_blob_view(await self._blobs.find(caller.user, *room_and_blob(request))))

    async def get_upload(self, request: web.Request) -> web.Response:
        """Get the progress of the caller's upload."""
        caller = await self._authenticator.authenticate(request)
        return upload_response(await self._blobs.upload_status(caller.user, *room_and_blob(request)))

    async def start_upload(self, request: web.Request) -> web.Response:
        """Start or resume an upload."""
        caller = await self._authenticator.authenticate(request, _MAX_BODY_BYTES)
        body = parse_model(BlobBegin, caller.body)
        return upload_response(await self._blobs.begin(caller.user, *room_and_blob(request), body.size))

    async def upload_part(self, request: web.Request) -> web.Response:
        """Upload up to 8 MiB, starting at `offset`."""
        prefix_digest = request.query.get("prefix_digest")
        user, body = await self._authenticator.authenticate_stream(
            request, MAX_PART_BYTES, digest_in_url=prefix_digest is not None
        )
        offset = query_int(request.query, "offset", None, 2**53)
        return upload_response(await self._blobs.receive(user, *room_and_blob(request), offset, body, prefix_digest))

    async def complete_upload(self, request: web.Request) -> web.Response:
        """Verify an upload's digest and store it with its encrypted manifest."""
        caller = await self._authenticator.authenticate(request, _MAX_BODY_BYTES)
        self._limit_appends(caller.device.nkey, 1)
        body = parse_model(BlobComplete, caller.body)
        blob = await self._blobs.complete(caller.user, *room_and_blob(request), unb64u(body.manifest), body.id)
        return json_response(_blob_view(blob), 201)

    async def abort_upload(self, request: web.Request) -> web.Response:
        """Abort an upload."""
        caller = await self._authenticator.authenticate(request)
        await self._blobs.abort(caller.user, *room_and_blob(request))
        return web.Response(status=204)

    async def delete_blob(self, request: web.Request) -> web.Response:
        """Delete a blob. Requires its uploader or a room owner."""
        caller = await self._authenticator.authenticate(request)
        self._limit_appends(caller.device.nkey, 1)
        await self._blobs.delete(caller.user, *room_and_blob(request))
        return web.Response(status=204)

    async def download_blob(self, request: web.Request) -> web.StreamResponse:
        """Download an encrypted blob or a range of it."""
        caller = await self._authenticator.authenticate(request)
        blob = await self._blobs.find(caller.user, *room_and_blob(request))
        headers = {hdrs.ACCEPT_RANGES: "bytes", hdrs.CACHE_CONTROL: "no-store"}
        match select_range(blob.size, request.headers.get(hdrs.RANGE)):
            case Unsatisfiable():
                range_headers: dict[str, str] = {
                    hdrs.CONTENT_RANGE: f"bytes */{blob.size}",
                    hdrs.ACCEPT_RANGES: "bytes",
                }
                return plain_response(416, f"the range is outside the blob's {blob.size} bytes", range_headers)
            case ByteRange(start, stop, partial):
                if partial:
                    headers[hdrs.CONTENT_RANGE] = f"bytes {start}-{stop - 1}/{blob.size}"
                response = web.StreamResponse(status=206 if partial else 200, headers=headers)
                response.content_type = "application/octet-stream"
                response.content_length = stop - start
                blocks = self._blobs.read(caller.user, blob, start, stop)
                return await _send(request, response, self._authenticator.while_active(caller.device, blocks))


def room_and_blob(request: web.Request) -> tuple[str, str]:
    """Return the unvalidated room id and blob id from the path."""
    return request.match_info["room"], request.match_info["blob"]


async def _send(
    request: web.Request, response: web.StreamResponse, blocks: AsyncGenerator[bytes, None]
) -> web.StreamResponse:
    if request.method == hdrs.METH_HEAD:
        await response.prepare(request)
        return response
    async with aclosing(blocks) as stream:
        first = await anext(stream)  # read before sending headers, so that a failure gets an error response
        await response.prepare(request)
        await send_block(response, first)
        async for block in stream:
            await send_block(response, block)
    return response
