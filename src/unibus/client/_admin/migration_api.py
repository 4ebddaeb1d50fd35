"""HTTP client for a node's migration endpoints, authenticated with the bootstrap token.

The records identify every user, so a remote target requires TLS and an explicit CA. Only rate-limited requests are
retried; running the migration again resumes it.
"""

import asyncio
import ssl
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import TypeVar

import aiohttp
from pydantic import ValidationError
from yarl import URL

from unibus.client._http.nodes import endpoint_url, parse_urls
from unibus.client._http.progress import STREAM_TIMEOUT, read_result
from unibus.client._http.proxy import proxy_for
from unibus.client._http.session import connection_error, new_session, read_body, response_error
from unibus.errors import (
    InvalidInputError,
    RateLimitedError,
    StorageUnavailableError,
    UnreachableError,
    VerificationError,
)
from unibus.model.addresses import is_loopback
from unibus.model.api.damage import ProgressHandler
from unibus.model.api.schemas import BusView, UploadView
from unibus.model.bodies import StrictModel
from unibus.model.migration import MigrationFile, MigrationStatus

Model = TypeVar("Model", bound=StrictModel)


def parse_target_url(url: str, ca: Path | None) -> URL:
    """Parse the URL of the target node.

    Raises:
        InvalidInputError: There are several URLs, or the node is remote and lacks https or an explicit CA.
    """
    nodes = parse_urls(url)
    if len(nodes) > 1:
        raise InvalidInputError("a migration takes one target URL; use the node whose bootstrap token you have")
    (node,) = nodes
    if is_loopback(node.host or ""):
        return node
    if node.scheme != "https":
        raise InvalidInputError(
            f"cannot send handles, roles and keys to {node.host} unencrypted; enable TLS on that node and use "
            "https:// and --ca"
        )
    if ca is None:
        raise InvalidInputError(
            f"--ca is required for {node.host}, because it receives the handles, roles and keys of all users"
        )
    return node


class MigrationClient:
    """The node that imports a bus. `get_token` is called only when the bootstrap token is needed."""

    def __init__(self, url: URL, get_token: Callable[[], str], session: aiohttp.ClientSession) -> None:
        self.url = url
        self._get_token = get_token
        self._session = session

    async def fetch_served_bus(self) -> BusView | None:
        """Describe the bus that the node serves, if any."""
        try:
            view = await self._request(BusView, "GET", URL("/v1/bus"), authenticated=False)
        except StorageUnavailableError:
            return None
        return view if view.bus is not None else None

    async def fetch_status(self) -> MigrationStatus:
        """Fetch the migration's status. Fails if the token is wrong or the node cannot import a bus."""
        return await self._request(MigrationStatus, "GET", URL("/v1/migration"))

    async def upload_file(self, file: MigrationFile, offset: int, data: bytes) -> None:
        """Send the part of a file that begins at `offset`."""
        await self._request(MigrationStatus, "PUT", (URL("/v1/migration") / file).with_query(offset=offset), data)

    async def import_file(self, file: MigrationFile, progress: ProgressHandler) -> MigrationStatus:
        """Have the node verify and import an uploaded file."""
        return await self._request(MigrationStatus, "POST", URL("/v1/migration") / file, progress=progress)

    async def fetch_upload(self, room: str, blob: str) -> UploadView:
        """Fetch how much of a blob has been uploaded."""
        return await self._request(UploadView, "GET", _blob_path(room, blob))

    async def upload_blob(self, room: str, blob: str, offset: int, data: bytes) -> UploadView:
        """Send the part of a blob that begins at `offset`."""
        return await self._request(UploadView, "PUT", _blob_path(room, blob).with_query(offset=offset), data)

    async def finish(self, progress: ProgressHandler) -> MigrationStatus:
        """Commit the migration: the node copies and compares all records, then starts serving the bus."""
        return await self._request(MigrationStatus, "POST", URL("/v1/migration"), progress=progress)

    async def _request(
        self,
        model: type[Model],
        method: str,
        path: URL,
        body: bytes | None = None,
        *,
        authenticated: bool = True,
        progress: ProgressHandler = lambda *_: None,
    ) -> Model:
        headers = {"Authorization": f"Bearer {self._get_token()}"} if authenticated else {}
        while True:
            try:
                async with self._send(method, path, body, headers) as response:
                    if method == "GET":
                        return model.model_validate_json(await read_body(response))
                    return await read_result(response, model, progress)
            except RateLimitedError as error:
                await asyncio.sleep(float(str(error.extra.get("retry_after") or 1)))

    @asynccontextmanager
    async def _send(
        self, method: str, path: URL, body: bytes | None, headers: dict[str, str]
    ) -> AsyncIterator[aiohttp.ClientResponse]:
        url = endpoint_url(self.url, path)
        try:
            async with self._session.request(
                method, url, data=body, headers=headers, allow_redirects=False, proxy=proxy_for(self.url)
            ) as response:
                if response.status != 200:
                    raise response_error(response, await read_body(response))
                yield response
        except TimeoutError as error:
            raise UnreachableError(f"request to {self.url} timed out; run the command again to resume") from error
        except (aiohttp.ClientError, OSError) as error:
            raise connection_error(self.url, error) from error
        except ValidationError as error:
            raise VerificationError(f"unexpected response from {url}; is it a unibus node?") from error


def _blob_path(room: str, blob: str) -> URL:
    return URL("/v1/migration/rooms") / room / "blobs" / blob


@asynccontextmanager
async def open_target(
    url: URL, get_token: Callable[[], str], tls: ssl.SSLContext | None
) -> AsyncIterator[MigrationClient]:
    """Open an HTTP session to the target. Without `tls`, the system's CAs are trusted."""
    async with new_session(tls, STREAM_TIMEOUT, url) as session:
        yield MigrationClient(url, get_token, session)
