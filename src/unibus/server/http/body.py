"""Reads request bodies and writes response bodies, with size and time limits.

Must never hold more than the limit and what aiohttp has read in memory, whatever the headers claim.
"""

import asyncio
from collections.abc import AsyncGenerator
from typing import TypeVar

from aiohttp import ClientConnectionResetError, hdrs, web
from pydantic import ValidationError

from unibus.errors import InvalidInputError, ListTooLongError, RequestTimeoutError, TooLargeError
from unibus.model.bodies import Strict
from unibus.server.http.limits import BODY_SECONDS

SLOWEST = 32 * 1024
"""Bytes a second that a large body must have on average, apart from the time that every body has."""
STALL_SECONDS = 60.0
"""Seconds that a client may take to accept a block."""

Model = TypeVar("Model", bound=Strict)


async def read_body(request: web.BaseRequest, limit: int, seconds: float = BODY_SECONDS) -> bytes:
    """The whole body, `limit` bytes at most.

    Raises TooLargeError, at once where Content-Length already says so; InvalidInputError for a cut, badly chunked or compressed
    body; and RequestTimeoutError if it takes longer than `seconds`.
    """
    return b"".join([piece async for piece in _pieces(request, limit, seconds)])


def read_pieces(request: web.BaseRequest, limit: int, seconds: float = BODY_SECONDS) -> AsyncGenerator[bytes, None]:
    """The body, of at most `limit` bytes, as it arrives. A large `limit` means more time. Raises as `read_body`."""
    return _pieces(request, limit, seconds + limit / SLOWEST)


async def _pieces(request: web.BaseRequest, limit: int, seconds: float) -> AsyncGenerator[bytes, None]:
    if hdrs.CONTENT_ENCODING in request.headers:
        raise InvalidInputError("send the body as it is, without a content-encoding")
    if (request.content_length or 0) > limit:
        raise _too_large(limit)
    size, content = 0, request.content
    deadline = asyncio.get_running_loop().time() + seconds
    try:
        while True:
            if content.is_eof():  # most bodies come with their headers: nothing to wait for
                piece = content.read_nowait()
            else:
                async with asyncio.timeout_at(deadline):
                    piece = await content.readany()  # not chunk by chunk: a sender may make millions of them
            if not piece:
                return
            size += len(piece)
            if size > limit:
                raise _too_large(limit)
            yield piece
    except TimeoutError as error:
        raise RequestTimeoutError(f"the body did not arrive within {seconds:g} s; send it again") from error
    except (web.RequestPayloadError, ConnectionError) as error:
        # By this aiohttp's error holds itself, and what was read, until somebody looks for garbage.
        error.__traceback__ = None
        raise InvalidInputError("the body is cut short or badly framed; send it again") from error


def _too_large(limit: int) -> TooLargeError:
    return TooLargeError(f"the body is larger than the limit of {limit} bytes", limit=limit)


def read_model(model: type[Model], body: bytes) -> Model:
    """The JSON `body` as a `model`. Raises InvalidInputError or ListTooLongError, naming the first field that is wrong."""
    # All that is amiss is found before the first can be named: of 4 MB of members that took ten seconds and a gigabyte.
    # What may be many, records and sealed keys, is long.
    if body.count(b",") > 256 + len(body) // 1024:
        raise ListTooLongError("the body has more members than a request can have")
    try:
        return model.model_validate_json(body)
    except ValidationError as error:
        first = error.errors(include_url=False, include_input=False)[0]
        where = ".".join(str(part) for part in first["loc"])
        kind = ListTooLongError if first["type"] == "too_long" else InvalidInputError
        raise kind(f"the body is amiss at {where[:80]!r}: {first['msg'].lower()}") from error


def answer(model: Strict, status: int = 200) -> web.Response:
    """`model` as a JSON response that no cache stores."""
    return web.json_response(
        body=model.model_dump_json().encode(), status=status, headers={"Cache-Control": "no-store"}
    )


async def send_block(response: web.StreamResponse, block: bytes) -> None:
    """Send a block. Raises ClientConnectionResetError if the client is gone or does not read."""
    try:
        async with asyncio.timeout(STALL_SECONDS):
            await response.write(block)
    except (ConnectionError, TimeoutError):
        raise ClientConnectionResetError("nobody takes the answer any more") from None
