"""A revoked device gets nothing from an honest node, and clients reject what it signs if the node helps it."""

import asyncio
import io
import secrets
import time
from collections.abc import AsyncIterator
from pathlib import Path

import aiohttp
import pytest
from yarl import URL

from tests.integration.bus.signals.listeners import listen_for_signals
from tests.support.archives import Forgery
from tests.support.broker.harness import Member, MemberConnection, login_of, try_login
from tests.support.bus import RunningBus
from tests.support.clients import tail
from tests.support.devices import Theft, random_identity, stage_theft
from tests.support.frame_injection import inject_frame
from tests.support.internals import context_of, directory_of, state_of
from unibus import Client, Room
from unibus._errors import (
    BackupInvalidError,
    DeviceUnknownError,
    EpochHiddenError,
    FrameInvalidError,
    OldEpochError,
    http_status,
)
from unibus.client._blobs import blobs
from unibus.client._blobs.manifests import seal_manifest
from unibus.crypto import httpsig
from unibus.crypto.encoding import b64u
from unibus.crypto.frames import MESSAGE_PURPOSE, FrameContent, Purpose, seal_frame, signal_purpose
from unibus.crypto.identity import IdentityKeys
from unibus.errors import ForbiddenError, UnknownUserError
from unibus.model.subjects import ALL, room_signals
from unibus.server.backup.restore import restore

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.changes_bus]
first_or_later = pytest.mark.parametrize("theft", ["first", "later"], indirect=True)


async def seal(
    signer: IdentityKeys,
    client: Client,
    room: Room,
    text: str,
    *,
    purpose: Purpose = MESSAGE_PURPOSE,
    session: bytes | None = None,
    epoch: int | None = None,
) -> bytes:
    """Seal a frame with the heads and the room key that `client` has now."""
    state = state_of(room)
    key, ref = await context_of(client).keyring.get_current_key(state), state.epoch_ref(epoch or state.epoch.number)
    content = FrameContent(int(time.time() * 1000), state.head, directory_of(client).head, (text.encode(),))
    return seal_frame(signer.signing, key, ref, session or secrets.token_bytes(16), 0, content, purpose).data


async def read(room: Room) -> tuple[list[str], list[Exception]]:
    errors: list[Exception] = []
    messages = await room.history(on_rejected=lambda frame: errors.append(frame.error))
    return [message.text for message in messages], errors


@first_or_later
async def test_requests_logins_and_deliveries_end(bus: RunningBus, theft: Theft) -> None:
    async def log_in(client: Client) -> str:
        return await try_login(
            bus.node.broker.client_port, login_of(Member(context_of(client).identity.signing, client.id))
        )

    async with tail(theft.thief_room) as stolen, tail(theft.owner_room) as kept:
        await theft.admin_room.send("before")
        await asyncio.gather(stolen.wait_for(1), kept.wait_for(1))
        assert await log_in(theft.thief) == "PONG"
        await theft.revoke()
        await theft.admin_room.send("after")

        assert await kept.wait_for(2) == ["before", "after"]
        assert isinstance(await stolen.wait_error(), UnknownUserError)
        assert stolen.texts == ["before"]
    assert "Authorization" in await log_in(theft.thief)
    assert await log_in(theft.owner) == "PONG"
    with pytest.raises(UnknownUserError):
        await context_of(theft.thief).api.list_rooms("")


@first_or_later
async def test_node_does_not_store_frames_of_a_revoked_device(bus: RunningBus, admin: Client, theft: Theft) -> None:
    """A kicked connection that has stopped reading can still publish. The node cannot tell it from the owner's."""
    stolen, kept = (context_of(client).identity for client in (theft.thief, theft.owner))
    late_frame = await seal(stolen, theft.thief, theft.thief_room, "the thief's")
    owner_frame = await seal(kept, theft.owner, theft.owner_room, "the owner's")
    await theft.revoke()
    connection = MemberConnection(Member(kept.signing, admin.id, theft.owner.user_id))
    await connection.open(bus.node.broker.client_port, None)
    try:
        assert "device was revoked" in str(await connection.publish(theft.owner_room.id, late_frame))
        assert "seq" in await connection.publish(theft.owner_room.id, owner_frame)
    finally:
        await connection.client.close()
    assert await read(theft.admin_room) == (["the owner's"], [])


@pytest.mark.parametrize("method", ["PUT", "PATCH"], ids=["buffered", "streamed"])
async def test_body_that_was_held_back_is_rejected(bus: RunningBus, admin: Client, theft: Theft, method: str) -> None:
    """Only the request names the device here, as neither body is signed on its own."""
    start = b'{"size":100}'
    body = start if method == "PUT" else bytes(50)
    url = f"{bus.url}/v1/rooms/{theft.owner_room.id}/blobs/{b64u(bytes(32))}/upload"

    async def send(method: str, url: str, body: bytes, *, revoke: bool) -> int:
        async def chunks() -> AsyncIterator[bytes]:
            yield body[:1]
            if revoke:
                await theft.revoke()
            yield body[1:]

        key, nonce = context_of(theft.thief).identity.signing, b64u(secrets.token_bytes(16))
        headers = dict(httpsig.sign(key, method, url, body, bus=admin.id, created=int(time.time()), nonce=nonce))
        headers["Content-Length"] = str(len(body))
        headers["Content-Type"] = "application/json" if method == "PUT" else "application/octet-stream"
        async with aiohttp.request(method, url, data=chunks(), headers=headers) as response:
            return response.status

    assert await send("PUT", url, start, revoke=False) == 200
    target = url if method == "PUT" else f"{url}?offset=0"
    assert await send(method, target, body, revoke=True) == http_status(UnknownUserError)


async def test_download_is_cut_off(theft: Theft) -> None:
    size = 32 << 20  # more than the sockets buffer
    blob = (await theft.admin_room.put_blob(io.BytesIO(bytes(size)), "large")).id
    path = URL(f"/v1/rooms/{theft.admin_room.id}/blobs/{blob}")
    async with context_of(theft.thief).api.stream("GET", path) as response:
        await response.content.readexactly(1)
        await theft.revoke()
        with pytest.raises(aiohttp.ClientPayloadError):
            await response.content.read()


@first_or_later
async def test_frames_are_rejected(bus: RunningBus, theft: Theft) -> None:
    thief, room = context_of(theft.thief).identity, theft.owner_room
    await theft.thief_room.send("before")
    backdated = await seal(thief, theft.thief, theft.thief_room, "backdated")
    await theft.revoke()
    await room.send("after")
    for frame in (backdated, await seal(thief, theft.owner, room, "with a leaked room key")):
        await inject_frame(bus.node, room.id, theft.owner.user_id, frame)
    await inject_frame(
        bus.node, room.id, theft.owner.user_id, await seal(random_identity(), theft.owner, room, "unknown")
    )

    texts, errors = await read(theft.admin_room)
    assert texts == ["before", "after"]
    assert [type(error) for error in errors] == [FrameInvalidError, FrameInvalidError, DeviceUnknownError]
    assert all("a device that was not active" in str(error) for error in errors[:2])


async def test_frame_under_a_key_that_is_stale_at_its_heads_is_rejected(bus: RunningBus, theft: Theft) -> None:
    owner, room = theft.owner, theft.owner_room
    await context_of(owner).writer.replace_user_key(keep=())  # does not rotate
    await inject_frame(
        bus.node, room.id, owner.user_id, await seal(context_of(owner).identity, owner, room, "readable by the thief")
    )
    texts, errors = await read(theft.admin_room)
    assert (texts, [type(error) for error in errors]) == ([], [OldEpochError])

    await theft.admin_room.send("the next writer rotates")
    assert state_of(theft.admin_room).epoch.number == 2


@first_or_later
async def test_signal_is_rejected(admin: Client, theft: Theft) -> None:
    room, purpose = theft.owner_room, signal_purpose(ALL)
    backdated = await seal(
        context_of(theft.thief).identity, theft.thief, theft.thief_room, "backdated", purpose=purpose
    )
    await theft.revoke()
    await admin.users()
    connection = await context_of(theft.owner).connections.acquire(room.id)  # stands in for the server
    async with listen_for_signals(theft.admin_room) as listener:
        for frame in (
            backdated,
            await seal(context_of(theft.owner).identity, theft.owner, room, "valid", purpose=purpose),
        ):
            await connection.nats.publish(room_signals(room.id, theft.owner.user_id, ALL), frame)
        assert (await listener.next()).data == b"valid"
        assert "may not write" in (await listener.next_rejection()).error.message


@first_or_later
async def test_manifest_is_rejected(theft: Theft, monkeypatch: pytest.MonkeyPatch) -> None:
    earlier = (await theft.thief_room.put_blob(io.BytesIO(b"earlier"), "earlier")).id
    await theft.revoke()
    stolen_key = context_of(theft.thief).identity.signing
    monkeypatch.setattr(blobs, "seal_manifest", lambda id_, body, _, *rest: seal_manifest(id_, body, stolen_key, *rest))
    with pytest.raises(ForbiddenError, match="same signer"):
        await theft.owner_room.put_blob(io.BytesIO(b"later"), "later")

    monkeypatch.setattr("unibus.server.services.blobs._check_manifest", lambda *_: None)  # the server helps
    await theft.owner_room.put_blob(io.BytesIO(b"later"), "later")
    errors: list[str] = []
    listed = await theft.admin_room.blobs(on_rejected=lambda frame: errors.append(frame.error.message))
    assert [blob.id for blob in listed] == [earlier]
    assert ["a device that was not active" in error for error in errors] == [True]


@pytest.mark.parametrize("first", [True, False], ids=["first", "later"])
async def test_backup_is_rejected(bus: RunningBus, admin: Client, tmp_path: Path, first: bool) -> None:
    async with stage_theft(admin, bus.url, bus.url, first=first, role="admin") as theft:
        await theft.revoke()
        await theft.owner.admin.backup(tmp_path / "backup")
    forgery = Forgery(tmp_path / "backup", tmp_path)
    forgery.signer = context_of(theft.thief).identity.signing
    with pytest.raises(BackupInvalidError, match="not signed by an admin"):
        await restore(
            forgery.write(tmp_path / "forged"),
            tmp_path / "data",
            nats_server=None,
            clock=time.time,
            progress=lambda *_: None,
        )


async def test_fork_evidence_ends_with_the_device(bus: RunningBus, theft: Theft) -> None:
    frame = await seal(context_of(theft.thief).identity, theft.thief, theft.thief_room, "", epoch=1000)
    await inject_frame(bus.node, theft.admin_room.id, theft.thief.user_id, frame)
    await read(theft.admin_room)
    with pytest.raises(EpochHiddenError):
        await theft.admin_room.send("blocked")
    await theft.revoke()
    await read(theft.admin_room)
    await theft.admin_room.send("no longer blocked")


async def test_copied_session_id_does_not_displace_a_frame(bus: RunningBus, theft: Theft) -> None:
    room, session = theft.owner_room, secrets.token_bytes(16)
    for client, text in ((theft.thief, "copy"), (theft.owner, "original")):
        frame = await seal(context_of(client).identity, theft.owner, room, text, session=session)
        await inject_frame(bus.node, room.id, client.user_id, frame)
    assert await read(theft.admin_room) == (["copy", "original"], [])


@first_or_later
async def test_backdated_room_record_is_rejected(theft: Theft) -> None:
    thief, state = context_of(theft.thief), state_of(theft.thief_room)
    change = thief.writer.signer().rotate(state, thief.directory, await thief.keyring.get_current_key(state))
    await context_of(theft.owner).writer.replace_user_key(keep=())  # does not rotate, so the record extends the head
    for sender in (thief, context_of(theft.owner)):
        with pytest.raises(UnknownUserError):
            await sender.api.append(change.log, change.record, change.sealed)


async def test_wait_for_the_audit_log_ends(bus: RunningBus, admin: Client) -> None:
    async with stage_theft(admin, bus.url, bus.url, first=True, role="admin") as theft:
        entries = await theft.thief.admin.audit_log()

        async def follow() -> None:
            while True:
                entries.extend((await context_of(theft.thief).api.get_audit_log(entries[-1].number, 20)).entries)

        following = asyncio.create_task(follow())
        await theft.revoke()
        with pytest.raises(UnknownUserError):
            await following
    assert "device.revoke" not in [entry.action for entry in entries if entry.actor == theft.owner.user_id]
