"""Reads a progress stream, the response of a long operation."""

import asyncio
from typing import TypeVar

import aiohttp
from aiohttp.http import HttpProcessingError
from pydantic import ValidationError

from unibus._errors import UnreachableError
from unibus.client._http.session import MAX_RESPONSE_BYTES
from unibus.errors import VerificationError
from unibus.model.api.damage import ProgressHandler
from unibus.model.api.problem import from_embedded_problem
from unibus.model.api.progress import ProgressEvent
from unibus.model.api.response import Response

STREAM_TIMEOUT = aiohttp.ClientTimeout(total=None, sock_connect=10.0, sock_read=60.0)
"""An operation may take any time, but the node reports progress several times per second."""
Model = TypeVar("Model", bound=Response)


async def read_progress(response: aiohttp.ClientResponse, progress: ProgressHandler) -> int:
    """Pass the events to `progress` until the result starts, and return its size in bytes.

    Raises:
        UnreachableError: The response ended early.
        VerificationError: The response is not a progress stream.
        UnibusError: The operation failed.
    """
    while (event := await _read_event(response)).result_bytes is None:
        if event.error is not None:
            raise from_embedded_problem(event.error)
        if event.stage is not None:
            progress(event.stage, event.done, event.total)
    return event.result_bytes


async def read_result(response: aiohttp.ClientResponse, model: type[Model], progress: ProgressHandler) -> Model:
    """Call `read_progress`, then parse the JSON result."""
    size = await read_progress(response, progress)
    if not 0 < size <= MAX_RESPONSE_BYTES:
        raise _invalid(response)
    try:
        return model.model_validate_json(await response.content.readexactly(size))
    except asyncio.IncompleteReadError as error:
        raise _ended_early(response) from error
    except ValidationError as error:
        raise _invalid(response) from error


async def _read_event(response: aiohttp.ClientResponse) -> ProgressEvent:
    try:
        line = await response.content.readline()
        if not line:
            raise _ended_early(response)
        return ProgressEvent.model_validate_json(line)
    except (ValueError, HttpProcessingError) as error:  # invalid, or too long
        raise _invalid(response) from error


def _ended_early(response: aiohttp.ClientResponse) -> UnreachableError:
    return UnreachableError(f"the response from {response.url} ended early; try again")


def _invalid(response: aiohttp.ClientResponse) -> VerificationError:
    return VerificationError(f"invalid response from {response.url}; is it a unibus node?")
