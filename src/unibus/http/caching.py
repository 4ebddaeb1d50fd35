"""ETags, conditional requests and gzip for answers that are often read again (RFC 9110 sections 8.8, 12.5.3 and 13).

The tag is a hash of the answer, so it changes with it. If-None-Match and Accept-Encoding are not signed: whoever could
change them could as well drop the answer. The tag is compared only after the handler has authenticated the request.

A compressed answer must never hold a secret beside something that a stranger chooses (the BREACH attack). Records and
sealed keys are no secrets, and these answers repeat nothing from the request.
"""

import asyncio
import gzip
import re
from functools import wraps
from hashlib import sha256

from aiohttp import hdrs, web

from unibus.crypto.encoding import b64u
from unibus.http.operations import Handler
from unibus.http.ranges import tag_matches

WORTH_IT = 1024
"""Bytes from which on an answer is compressed."""
LEVEL = 5

_GZIP = re.compile(r"(?:^|,)\s*(?:gzip|\*)\s*(?:;\s*q=(?P<weight>[0-9.]+)\s*)?(?=,|$)", re.IGNORECASE)


def takes_gzip(accepted: str) -> bool:
    """Whether an Accept-Encoding header lets an answer be compressed."""
    found = _GZIP.search(accepted)
    return found is not None and (found["weight"] or "1").strip("0.") != ""


def _tag(body: bytes) -> str:
    return f'"{b64u(sha256(body).digest())}"'


def _compressed_tag(tag: str) -> str:
    # RFC 9110 section 8.8.3.3: other bytes, other strong tag.
    return f'{tag[:-1]}-gzip"'


def conditional(handler: Handler) -> Handler:
    """Wraps `handler`: its 200 answers get an ETag, become 304 for who has them, and are compressed if large enough."""

    @wraps(handler)
    async def tagged(request: web.Request) -> web.StreamResponse:
        response = await handler(request)
        if not isinstance(response, web.Response) or response.status != 200 or not isinstance(response.body, bytes):
            return response
        body = response.body
        tag = _tag(body)
        compress = len(body) >= WORTH_IT and takes_gzip(request.headers.get(hdrs.ACCEPT_ENCODING, ""))
        unchanged = tag_matches(request.headers.get(hdrs.IF_NONE_MATCH), tag, _compressed_tag(tag))
        if unchanged:
            response = web.Response(status=304)
        elif compress:
            response.body = await asyncio.to_thread(gzip.compress, body, LEVEL, mtime=0)
            response.headers[hdrs.CONTENT_ENCODING] = "gzip"
        response.headers[hdrs.VARY] = hdrs.ACCEPT_ENCODING
        response.headers[hdrs.CACHE_CONTROL] = "private, no-cache"
        response.headers[hdrs.ETAG] = _compressed_tag(tag) if compress else tag
        return response

    return tagged
