"""The routes that back up and verify a node, for admins."""

import asyncio
import json
from contextlib import aclosing

from aiohttp import hdrs, web

from unibus.errors import (
    BrokerUnavailableError,
    DataDamagedError,
    ForbiddenError,
    LimitReachedError,
    NotFoundError,
    StorageUnavailableError,
    UnibusError,
)
from unibus.model.api.damage import VerifyEvent
from unibus.server.backup.export import BackupService
from unibus.server.http.auth import Authenticator
from unibus.server.http.body import send_block
from unibus.server.http.operations import Auth, Operation, Parameter, ResponseSpec
from unibus.server.http.parameters import query_int
from unibus.tasks import cancel_tasks

PROGRESS_INTERVAL = 0.25
CLEANUP_TIMEOUT = 120.0
ALLOW_MESSAGE_LOSS = Parameter(
    "allow_message_loss",
    "query",
    "1 to create the backup even if messages have been lost",
    {"type": "integer", "minimum": 0, "maximum": 1, "default": 0},
)


class BackupApi:
    """The backup and verification endpoints."""

    def __init__(self, authenticator: Authenticator, backups: BackupService) -> None:
        self._authenticator = authenticator
        self._backups = backups

    def operations(self) -> list[Operation]:
        """Return the operation declarations."""
        return [
            Operation(
                "GET",
                "/v1/backup",
                self.download_backup,
                Auth.USER,
                [ResponseSpec(200, "The archive, which the client still has to sign", "application/x-tar")],
                parameters=(ALLOW_MESSAGE_LOSS,),
                errors=(
                    ForbiddenError,
                    NotFoundError,
                    LimitReachedError,
                    StorageUnavailableError,
                    BrokerUnavailableError,
                    DataDamagedError,
                ),
                long_running=True,
            ),
            Operation(
                "POST",
                "/v1/verify",
                self.verify_storage,
                Auth.USER,
                [ResponseSpec(200, "Progress and findings, one JSON object per line", "application/x-ndjson")],
                errors=(ForbiddenError, LimitReachedError),
                long_running=True,
            ),
        ]

    async def download_backup(self, request: web.Request) -> web.StreamResponse:
        """Download a backup. Requires an admin.

        The response starts once the snapshot is complete.
        """
        caller = await self._authenticator.authenticate(request)
        allow_loss = bool(query_int(request.query, ALLOW_MESSAGE_LOSS.name, 0, 1))
        async with self._backups.prepare(caller.user, allow_message_loss=allow_loss) as prepared:
            response = web.StreamResponse(headers={hdrs.CACHE_CONTROL: "no-store"})
            response.content_type = "application/x-tar"
            response.content_length = prepared.size
            await response.prepare(request)
            async with aclosing(prepared.blocks) as blocks:
                async for block in blocks:
                    await send_block(response, block)
        return response

    async def verify_storage(self, request: web.Request) -> web.StreamResponse:
        """Verify all stored data and update the node's health. Requires an admin."""
        caller = await self._authenticator.authenticate(request)
        response = web.StreamResponse(headers={hdrs.CACHE_CONTROL: "no-store"})
        response.content_type = "application/x-ndjson"
        latest = VerifyEvent()

        def progress(stage: str, done: int, total: int | None) -> None:
            nonlocal latest
            latest = VerifyEvent(stage=stage, done=done, total=total)

        async def send(event: VerifyEvent) -> None:
            await send_block(response, json.dumps(event.model_dump(exclude_defaults=True)).encode() + b"\n")

        async with self._backups.reserve(caller.user, "verify"):
            await response.prepare(request)
            scan = asyncio.create_task(self._backups.find_damage(progress))
            try:
                while not scan.done():
                    await asyncio.wait([scan], timeout=PROGRESS_INTERVAL)
                    await send(latest)
                results = [*(VerifyEvent(damage=damage) for damage in scan.result()), VerifyEvent(complete=True)]
            except UnibusError as error:
                results = [VerifyEvent(error=error.message)]
            finally:
                await cancel_tasks(scan, retry_interval=CLEANUP_TIMEOUT)
        for event in results:
            await send(event)
        return response
