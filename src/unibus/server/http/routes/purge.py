"""The route by which an admin deletes the contents of a room that nobody is left in."""

from aiohttp import web

from unibus.errors import BrokerUnavailableError, ForbiddenError, NotFoundError, StorageUnavailableError
from unibus.server.http.auth import Authenticator
from unibus.server.http.operations import Answer, Asker, Operation
from unibus.server.http.parameters import ROOM
from unibus.server.services.abandoned import Abandoned


class PurgeApi:
    """The handler."""

    def __init__(self, authenticator: Authenticator, abandoned: Abandoned) -> None:
        self._authenticator = authenticator
        self._abandoned = abandoned

    def operations(self) -> list[Operation]:
        """The operation."""
        return [
            Operation(
                "DELETE",
                "/v1/rooms/{room}/content",
                self.purge,
                Asker.USER,
                [Answer(204, "nothing of it is kept any more")],
                parameters=(ROOM,),
                problems=(ForbiddenError, NotFoundError, StorageUnavailableError, BrokerUnavailableError),
            )
        ]

    async def purge(self, request: web.Request) -> web.Response:
        """Free what a room holds in which nobody is left who is on the bus, for admins. Its records stay."""
        caller = await self._authenticator.authenticate(request)
        await self._abandoned.purge(caller.user, request.match_info["room"])
        return web.Response(status=204)
