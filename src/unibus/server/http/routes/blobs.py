"""The blob endpoints: resumable uploads, ranged downloads, listing and deletion.

Every input of an upload is in the URL or the body, so it is signed. A download's Range and conditional headers are
unsigned, which is safe because the client verifies every byte.
"""

from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing

from aiohttp import hdrs, web

from unibus.crypto.encoding import b64u, unb64u
from unibus.errors import (
    DigestMismatchError,
    ForbiddenError,
    HeadConflictError,
    NotFoundError,
    QuotaExceededError,
    StorageUnavailableError,
    UploadConflictError,
)
from unibus.model.blobs import MAX_MANIFEST, MAX_PART, check_blob_id
from unibus.model.wire import BlobBegin, BlobComplete, BlobsPage, BlobView, UploadView
from unibus.server.http.auth import Authenticator
from unibus.server.http.body import answer, read_model, send_block
from unibus.server.http.caching import NotModified, Slice, Unsatisfiable, choose
from unibus.server.http.operations import Answer, Asker, Operation
from unibus.server.http.parameters import (
    AFTER_BLOB,
    BLOB,
    IF_NONE_MATCH,
    IF_RANGE,
    LIMIT,
    OFFSET,
    RANGE,
    ROOM,
    THROUGH,
    UPLOAD,
    number,
    page_size,
)
from unibus.server.http.problems import plain_response
from unibus.server.services.blobs import Blobs
from unibus.server.store.blobs.interface import Held, Upload

_BODY = 2 * MAX_MANIFEST
_GONE = Answer(204, "Deleted")


def upload_answer(found: Upload | Held) -> web.Response:
    """Create the response that reports an upload's progress."""
    stored = isinstance(found, Held)
    offset = found.size if isinstance(found, Held) else found.received
    return answer(UploadView(offset=offset, size=found.size, stored=stored))


def _blob_view(held: Held) -> BlobView:
    return BlobView(
        id=held.place.blob,
        size=held.size,
        uploader=held.place.owner,
        stored_at=held.stored_at,
        manifest=b64u(held.note),
    )


class BlobApi:
    """The blob endpoints."""

    def __init__(self, authenticator: Authenticator, blobs: Blobs, pace_append: Callable[[str, int], None]) -> None:
        self._pace_append = pace_append  # uploads and deletions leave permanent audit entries
        self._authenticator = authenticator
        self._blobs = blobs

    def operations(self) -> list[Operation]:
        """Return the operation declarations."""
        blob, upload = "/v1/rooms/{room}/blobs/{blob}", "/v1/rooms/{room}/blobs/{blob}/upload"
        place, going = (ROOM, BLOB), (ROOM, UPLOAD)
        gone, storing = (NotFoundError,), (NotFoundError, ForbiddenError, StorageUnavailableError)
        view, offset = Answer(200, "Blob metadata", BlobView), Answer(200, "Upload progress", UploadView)
        octets = "application/octet-stream"
        ranged = {"Content-Range": "The byte range and total size"}
        return [
            Operation(
                "GET",
                "/v1/rooms/{room}/blobs",
                self.page,
                Asker.USER,
                [Answer(200, "A page of blobs", BlobsPage)],
                parameters=(ROOM, AFTER_BLOB, LIMIT),
                problems=gone,
                tagged=True,
            ),
            Operation(
                "GET",
                blob,
                self.read,
                Asker.USER,
                [
                    Answer(200, "The whole blob", octets, {"ETag": "The blob id", "Accept-Ranges": "`bytes`"}),
                    Answer(206, "The requested range", octets, ranged),
                    Answer(304, "Not modified"),
                    Answer(416, "Range not satisfiable", None, ranged),
                ],
                parameters=(*place, RANGE, IF_RANGE, IF_NONE_MATCH),
                problems=gone,
                head=True,
                moves_blobs=True,
            ),
            Operation("DELETE", blob, self.delete, Asker.USER, [_GONE], parameters=place, problems=storing),
            Operation(
                "GET", f"{blob}/info", self.info, Asker.USER, [view], parameters=place, problems=gone, tagged=True
            ),
            Operation("GET", upload, self.upload, Asker.USER, [offset], parameters=going, problems=storing),
            Operation(
                "PUT",
                upload,
                self.begin,
                Asker.USER,
                [offset],
                takes=BlobBegin,
                parameters=going,
                problems=(*storing, QuotaExceededError, UploadConflictError),
            ),
            Operation(
                "PATCH",
                upload,
                self.receive,
                Asker.USER,
                [offset],
                takes=octets,
                parameters=(*going, OFFSET, THROUGH),
                problems=(*storing, QuotaExceededError, UploadConflictError, DigestMismatchError),
                moves_blobs=True,
            ),
            Operation(
                "POST",
                upload,
                self.complete,
                Asker.USER,
                [Answer(201, "The stored blob", BlobView)],
                takes=BlobComplete,
                parameters=going,
                problems=(*storing, HeadConflictError, UploadConflictError, DigestMismatchError),
                moves_blobs=True,
            ),
            Operation("DELETE", upload, self.abandon, Asker.USER, [_GONE], parameters=going, problems=storing),
        ]

    async def page(self, request: web.Request) -> web.Response:
        """List a room's blobs. Requires membership."""
        caller = await self._authenticator.authenticate(request)
        limit = page_size(request.query)
        after = request.query.get("after", "")
        if after:
            check_blob_id(after)
        found = await self._blobs.page(caller.user, request.match_info["room"], after, limit + 1)
        more = len(found) > limit
        views = [_blob_view(held) for held in found[:limit]]
        return answer(BlobsPage(blobs=views, next=views[-1].id if more else None))

    async def info(self, request: web.Request) -> web.Response:
        """Get a blob's metadata, including its encrypted manifest."""
        caller = await self._authenticator.authenticate(request)
        return answer(_blob_view(await self._blobs.find(caller.user, *blob_place(request))))

    async def upload(self, request: web.Request) -> web.Response:
        """Get the progress of the caller's upload."""
        caller = await self._authenticator.authenticate(request)
        return upload_answer(await self._blobs.upload(caller.user, *blob_place(request)))

    async def begin(self, request: web.Request) -> web.Response:
        """Start or resume an upload."""
        caller = await self._authenticator.authenticate(request, _BODY)
        body = read_model(BlobBegin, caller.body)
        return upload_answer(await self._blobs.begin(caller.user, *blob_place(request), body.size))

    async def receive(self, request: web.Request) -> web.Response:
        """Upload up to 8 MiB, starting at `offset`."""
        through = request.query.get("through")
        user, body = await self._authenticator.authenticate_stream(request, MAX_PART, named=through is not None)
        offset = number(request.query, "offset", None, 2**53)
        return upload_answer(await self._blobs.receive(user, *blob_place(request), offset, body, through))

    async def complete(self, request: web.Request) -> web.Response:
        """Verify an upload's digest and store it with its encrypted manifest."""
        caller = await self._authenticator.authenticate(request, _BODY)
        self._pace_append(caller.user, 1)
        body = read_model(BlobComplete, caller.body)
        held = await self._blobs.complete(caller.user, *blob_place(request), unb64u(body.manifest), body.id)
        return answer(_blob_view(held), 201)

    async def abandon(self, request: web.Request) -> web.Response:
        """Abort an upload."""
        caller = await self._authenticator.authenticate(request)
        await self._blobs.abandon(caller.user, *blob_place(request))
        return web.Response(status=204)

    async def delete(self, request: web.Request) -> web.Response:
        """Delete a blob. Requires its uploader or a room owner."""
        caller = await self._authenticator.authenticate(request)
        self._pace_append(caller.user, 1)
        await self._blobs.delete(caller.user, *blob_place(request))
        return web.Response(status=204)

    async def read(self, request: web.Request) -> web.StreamResponse:
        """Download an encrypted blob or a range of it."""
        caller = await self._authenticator.authenticate(request)
        held = await self._blobs.find(caller.user, *blob_place(request))
        etag = f'"{held.place.blob}"'
        # Caches must revalidate every time, because access can be revoked.
        headers = {hdrs.ETAG: etag, hdrs.ACCEPT_RANGES: "bytes", hdrs.CACHE_CONTROL: "private, no-cache"}
        chosen = choose(
            held.size,
            etag,
            wanted=request.headers.get(hdrs.RANGE),
            if_none_match=request.headers.get(hdrs.IF_NONE_MATCH),
            if_range=request.headers.get(hdrs.IF_RANGE),
        )
        match chosen:
            case NotModified():
                return web.Response(status=304, headers=headers)
            case Unsatisfiable():
                outside: dict[str, str] = {hdrs.CONTENT_RANGE: f"bytes */{held.size}", hdrs.ACCEPT_RANGES: "bytes"}
                return plain_response(416, f"the range is outside the blob's {held.size} bytes", outside)
            case Slice(start, stop, partial):
                if partial:
                    headers[hdrs.CONTENT_RANGE] = f"bytes {start}-{stop - 1}/{held.size}"
                response = web.StreamResponse(status=206 if partial else 200, headers=headers)
                response.content_type = "application/octet-stream"
                response.content_length = stop - start
                return await _send(request, response, self._blobs.read(caller.user, held, start, stop))


def blob_place(request: web.Request) -> tuple[str, str]:
    """Return the unvalidated room id and blob id from the path."""
    return request.match_info["room"], request.match_info["blob"]


async def _send(
    request: web.Request, response: web.StreamResponse, blocks: AsyncGenerator[bytes, None]
) -> web.StreamResponse:
    if request.method == hdrs.METH_HEAD:
        await response.prepare(request)
        return response
    async with aclosing(blocks) as rest:
        first = await anext(rest)  # read before sending headers, so that a failure gets an error response
        await response.prepare(request)
        await send_block(response, first)
        async for block in rest:
            await send_block(response, block)
    return response
