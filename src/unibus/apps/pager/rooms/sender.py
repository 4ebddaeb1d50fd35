"""Sends what the user writes in a room, once, even if the page submits it again or goes away."""

import asyncio
import math

from unibus import Blob, Message, Position, Room
from unibus._errors import UnreachableError
from unibus._util.tasks import cancel_tasks, retrieve_exception

MAX_SENDS = 32  # in flight; they outlast their requests, so no limit on those bounds them


class RoomSender:
    """This user's sends to one room.

    Attributes:
        last_upload: The file that the page has just uploaded, so that its message need not look the file up.
    """

    def __init__(self, room: Room) -> None:
        self.last_upload: Blob | None = None
        self._room = room
        self._sends: set[asyncio.Task[Position]] = set()

    async def close(self) -> None:
        """Stop sending."""
        await cancel_tasks(*self._sends)

    async def send(
        self,
        message_id: str,
        text: str,
        reply_to: Message | str | None,
        blob: str | None,
        *,
        content_type: str | None,
        attempted: bool,
    ) -> Position:
        """Send a message once, however often it is submitted. Sending continues if the page goes away.

        `attempted` means that the page has submitted it before, possibly to an earlier launch.
        """
        if len(self._sends) >= MAX_SENDS:
            raise UnreachableError("too many messages are waiting to be sent to this room: try again later")
        sender = self._room.idempotent_sender()
        upload = self.last_upload

        async def attempt() -> Position:
            if attempted:  # otherwise the id is new, and the first message need not wait for the room to be read
                await sender.load()
            if receipt := await sender.find(message_id, max_age=math.inf):  # a page may retry after a long sleep
                return receipt
            attachment = upload if upload and upload.id == blob else await self._room.blob(blob) if blob else None
            return await sender.send(
                message_id, text, content_type=content_type, reply_to=reply_to, attachment=attachment
            )

        self._sends.add(task := asyncio.create_task(attempt()))
        task.add_done_callback(retrieve_exception)
        task.add_done_callback(self._sends.discard)
        return await asyncio.shield(task)
