"""Key rotation by a malicious member."""

import secrets
import time
from collections.abc import Collection

from tests.support.internals import context_of, directory_of, state_of
from unibus import Client, Room
from unibus.client._logs.changes import RecordSigner
from unibus.crypto.encoding import b64u
from unibus.crypto.roomkey import seal_to, sealed_digest
from unibus.model.bodies import RoomRotate
from unibus.model.records import read_record, room_log, write_record


async def poison_key(client: Client, room: Room, victims: Collection[str] = ()) -> None:
    """Start an epoch in which a wrong key is sealed to `victims`, by default to everyone."""
    state, directory = state_of(room), directory_of(client)
    signer = RecordSigner(context_of(client).identity, int(time.time()), secrets.token_bytes)
    honest = signer.rotate(state, directory, await context_of(client).keyring.get_key(state, state.epoch.number))
    body = read_record(honest.record).body
    assert isinstance(body, RoomRotate)
    ref = state.epoch_ref(body.epoch.number)
    sealed = honest.sealed | {
        recipient: seal_to(bytes(32), ref, recipient, directory.users[recipient].card_key)
        for recipient in victims or honest.sealed
    }
    body = body.model_copy(update={"sealed": b64u(sealed_digest(sealed))})
    log, head = room_log(state.id), state.head
    raw = write_record(
        context_of(client).identity.signing, client.id, log, head, body, at=signer.timestamp, directory=directory.head
    )
    await context_of(client).api.append(log, raw, sealed)
    assert honest.epoch is not None
    context_of(client).keyring.add(state.id, *honest.epoch)
    await context_of(client).replica.sync_room(state.id)
