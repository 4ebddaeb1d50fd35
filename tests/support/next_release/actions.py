"""What the next client does. Pass these to `NextClient.run`, which supplies the first argument."""

import asyncio
import io
import secrets
from typing import Any

from tests.support.builders import user
from tests.support.internals import context_of, session_of
from tests.support.next_release.additions import RoomExpel, UserExpel, with_headers
from unibus import Client, Message
from unibus.client._logs.changes import SignedChange
from unibus.crypto.encoding import b64u
from unibus.model.bodies import LogNote, LogUpgrade, StrictModel
from unibus.model.records import read_record, room_log


async def add_note(client: Client, room: str | None = None) -> None:
    """Append a random note to a room's log, or to the directory."""
    await _append(client, room, LogNote(name=f"next.{secrets.token_hex(4)}", data=b64u(secrets.token_bytes(300))))


async def raise_level(client: Client, room: str | None = None) -> None:
    """Raise a room, or the directory, to level 2."""
    await _append(client, room, LogUpgrade(level=2))


async def expel_user(client: Client, handle: str) -> None:
    """Revoke a user with a record that only level 2 has."""
    await _append(client, None, UserExpel(user=user(handle)))


async def expel_member(client: Client, room: str, handle: str) -> None:
    """Remove a member with a record that only level 2 has."""
    log, writer = session_of(await client.room(room)).log, context_of(client).writer

    async def build() -> SignedChange:
        signer, directory = writer.signer(), context_of(client).directory
        removal = signer.remove(log.state, directory, await log.get_current_key(), user(handle))
        body = RoomExpel(**dict(read_record(removal.record).body))
        return signer.sign_room_record(log.state, directory, body, removal.sealed, removal.epoch)

    await writer.append(build, room_log(log.id))


async def send(client: Client, /, room: str, text: str, **headers: Any) -> str:
    """Send a message with any header fields, such as `kind`, and return its id."""
    return (await (await client.room(room)).send(with_headers(headers, text.encode()))).id


async def send_file(client: Client, room: str, content: bytes) -> str:
    """Send a message with an attachment, and return the blob's id."""
    target = await client.room(room)
    blob = await target.put_blob(io.BytesIO(content), "report.bin")
    await target.send("see the report", attachment=blob, headers={"build": "7"})
    return blob.id


async def read(client: Client, room: str) -> tuple[list[str], list[str]]:
    """Return a room's members and the texts of its messages."""
    target = await client.room(room)
    return sorted(target.members), [message.text async for message in target.messages("start", follow=False)]


async def work(client: Client, room: str, queue: str, count: int) -> list[str]:
    """Do `count` jobs of a queue, and return their texts."""
    done: list[str] = []
    stop = asyncio.Event()

    async def handle(message: Message) -> None:
        done.append(message.text)
        if len(done) == count:
            stop.set()

    await (await client.room(room)).queue(queue).work(handle, since="start", stop=stop)
    return done


async def _append(client: Client, room: str | None, body: StrictModel) -> None:
    if room is None:
        await context_of(client).writer.append_directory(lambda: body)
    else:
        await session_of(await client.room(room)).log.append(lambda: body)
