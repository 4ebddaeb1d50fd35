"""The routes that back up and verify a node, for admins and backup users."""

from contextlib import AsyncExitStack, aclosing

from aiohttp import web

from unibus._errors import BrokerUnavailableError, DataDamagedError, StorageUnavailableError
from unibus.errors import ForbiddenError, LimitReachedError, NotFoundError
from unibus.model.api.progress import CONTENT_TYPE
from unibus.server.backup.export import BackupService
from unibus.server.http.auth import Authenticator
from unibus.server.http.body import send_block
from unibus.server.http.operations import Auth, Operation, Parameter, ResponseSpec
from unibus.server.http.parameters import query_int
from unibus.server.http.progress import ProgressStream

_BACKUP_TYPE = "application/octet-stream"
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
        errors = (ForbiddenError, NotFoundError, LimitReachedError, StorageUnavailableError, BrokerUnavailableError)
        return [
            Operation(
                "GET",
                "/v1/backup",
                self.download_backup,
                Auth.USER,
                [ResponseSpec(200, "A progress stream whose result is the unsigned archive", _BACKUP_TYPE)],
                parameters=(ALLOW_MESSAGE_LOSS,),
                errors=(*errors, DataDamagedError),
                long_running=True,
            ),
            Operation(
                "POST",
                "/v1/verify",
                self.verify_storage,
                Auth.USER,
                [ResponseSpec(200, "A progress stream whose result lists the damage", CONTENT_TYPE)],
                errors=errors,
                long_running=True,
            ),
        ]

    async def download_backup(self, request: web.Request) -> web.StreamResponse:
        """Prepare and download a backup. Requires an admin or a backup user."""
        caller = await self._authenticator.authenticate(request)
        allow_loss = bool(query_int(request.query, ALLOW_MESSAGE_LOSS.name, 0, 1))
        stream = ProgressStream(request, _BACKUP_TYPE)
        async with AsyncExitStack() as stack:
            backup = self._backups.prepare(caller.user, stream.update, allow_message_loss=allow_loss)
            prepared = await stream.run(stack.enter_async_context(backup))
            await stream.start_result(prepared.size)
            async with aclosing(self._authenticator.while_active(caller.device, prepared.blocks)) as blocks:
                async for block in blocks:
                    await send_block(stream.response, block)
        return stream.response

    async def verify_storage(self, request: web.Request) -> web.StreamResponse:
        """Verify all stored data and update the node's health. Requires an admin or a backup user."""
        caller = await self._authenticator.authenticate(request)
        stream = ProgressStream(request)
        return await stream.finish(await stream.run(self._backups.find_damage(caller.user, stream.update)))
