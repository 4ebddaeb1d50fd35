"""Lets an admin delete the contents of an abandoned room."""

from aiohttp import web

from unibus._errors import BrokerUnavailableError, RecoveryCodeRequiredError, StorageUnavailableError
from unibus.errors import ForbiddenError, NotFoundError
from unibus.server.http.auth import Authenticator
from unibus.server.http.operations import Auth, Operation, ResponseSpec
from unibus.server.http.parameters import ROOM
from unibus.server.services.abandoned_rooms import AbandonedRoomPurger


class PurgeApi:
    """The purge endpoint."""

    def __init__(self, authenticator: Authenticator, abandoned: AbandonedRoomPurger) -> None:
        self._authenticator = authenticator
        self._abandoned = abandoned

    def operations(self) -> list[Operation]:
        """Return the operation declarations."""
        return [
            Operation(
                "DELETE",
                "/v1/rooms/{room}/content",
                self.purge_room,
                Auth.USER,
                [ResponseSpec(204, "Deleted")],
                parameters=(ROOM,),
                errors=(
                    ForbiddenError,
                    RecoveryCodeRequiredError,
                    NotFoundError,
                    StorageUnavailableError,
                    BrokerUnavailableError,
                ),
            )
        ]

    async def purge_room(self, request: web.Request) -> web.Response:
        """Delete the messages and blobs of a room with no active members. Requires an admin. Records are kept."""
        caller = await self._authenticator.authenticate(request)
        await self._abandoned.purge(caller.device, request.match_info["room"])
        return web.Response(status=204)
