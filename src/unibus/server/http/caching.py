"""ETags, conditional requests, range requests and gzip (RFC 9110 sections 8.8, 12.5.3, 13 and 14).

The ETag is a hash of the response and is compared only after the handler has authenticated the request. If-None-Match
and Accept-Encoding are unsigned: an attacker who could change them could as well drop the response.

A compressed response must never mix secrets with attacker-chosen data (BREACH). Records and sealed keys are not secret,
and these responses echo nothing from the request.

Only a single byte range is supported. Other Range headers are ignored, as the RFC allows, because many or overlapping
ranges can overload a server.
"""

import asyncio
import gzip
import re
from dataclasses import dataclass
from functools import wraps
from hashlib import sha256

from aiohttp import hdrs, web

from unibus.crypto.encoding import b64u
from unibus.server.http.operations import Handler

MIN_GZIP_BYTES = 1024
GZIP_LEVEL = 5

_RANGE = re.compile(r"bytes=([0-9]{0,18})-([0-9]{0,18})")
_TAG = re.compile(r'(?:W/)?("[^"]*")')
_GZIP = re.compile(r"(?:^|,)\s*(?:gzip|\*)\s*(?:;\s*q=(?P<weight>[0-9.]+)\s*)?(?=,|$)", re.IGNORECASE)


def accepts_gzip(accept_encoding: str) -> bool:
    """Return whether an Accept-Encoding header allows gzip."""
    match = _GZIP.search(accept_encoding)
    return match is not None and (match["weight"] or "1").strip("0.") != ""


def _etag(body: bytes) -> str:
    return f'"{b64u(sha256(body).digest())}"'


def _gzip_etag(tag: str) -> str:
    # RFC 9110 section 8.8.3.3: each encoding needs its own strong ETag.
    return f'{tag[:-1]}-gzip"'


def conditional(handler: Handler) -> Handler:
    """Add ETags, 304 responses and gzip compression to a handler's 200 responses."""

    @wraps(handler)
    async def wrapper(request: web.Request) -> web.StreamResponse:
        response = await handler(request)
        if not isinstance(response, web.Response) or response.status != 200 or not isinstance(response.body, bytes):
            return response
        body = response.body
        tag = _etag(body)
        compress = len(body) >= MIN_GZIP_BYTES and accepts_gzip(request.headers.get(hdrs.ACCEPT_ENCODING, ""))
        unchanged = etag_matches(request.headers.get(hdrs.IF_NONE_MATCH), tag, _gzip_etag(tag))
        if unchanged:
            response = web.Response(status=304)
        elif compress:
            response.body = await asyncio.to_thread(gzip.compress, body, GZIP_LEVEL, mtime=0)
            response.headers[hdrs.CONTENT_ENCODING] = "gzip"
        response.headers[hdrs.VARY] = hdrs.ACCEPT_ENCODING
        response.headers[hdrs.CACHE_CONTROL] = "private, no-cache"
        response.headers[hdrs.ETAG] = _gzip_etag(tag) if compress else tag
        return response

    return wrapper


@dataclass(frozen=True, slots=True)
class ByteRange:
    """The bytes to send, with `stop` exclusive. `partial` is True if the client requested a range."""

    start: int
    stop: int
    partial: bool


class NotModified:
    """The client's cached copy is current: 304."""


class Unsatisfiable:
    """The range is outside of the content: 416."""


def etag_matches(if_none_match: str | None, *tags: str) -> bool:
    """Return whether an If-None-Match header matches one of the quoted `tags`."""
    header = if_none_match or ""
    return header.strip() == "*" or not set(tags).isdisjoint(_TAG.findall(header))


def select_range(
    size: int, etag: str, *, range_header: str | None, if_none_match: str | None, if_range: str | None
) -> ByteRange | NotModified | Unsatisfiable:
    """Evaluate the conditional and range headers for content of `size` bytes with a strong `etag`."""
    if etag_matches(if_none_match, etag):
        return NotModified()
    whole = ByteRange(0, size, partial=False)
    if range_header is None or if_range not in {None, etag}:
        return whole
    match = _RANGE.fullmatch(range_header)
    if match is None or match.group(1, 2) == ("", ""):
        return whole
    first, last = match.groups()
    if not first:
        start, stop = max(0, size - int(last)), size
    else:
        start, stop = int(first), min(size, int(last) + 1) if last else size
        if last and int(last) < start:
            return whole
    return ByteRange(start, stop, partial=True) if start < stop else Unsatisfiable()
