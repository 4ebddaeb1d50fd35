"""An attacker who appends a record whenever somebody has signed their removal and is about to send it."""

import secrets
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress

import pytest
from yarl import URL

from tests.support.devices import before_each_append
from tests.support.internals import context_of
from unibus import Client
from unibus.client._http.api import JSON_HEADERS
from unibus.crypto.encoding import b64u
from unibus.errors import AccessError, RateLimitedError
from unibus.model.api.schemas import AppendRequest
from unibus.model.bodies import LogNote, RoomDelete


async def race_removal(
    remover: Client,
    remove: Callable[[], Awaitable[object]],
    attacker: Client,
    room: str | None,
    urls: Sequence[str],
    patch: pytest.MonkeyPatch,
) -> list[str]:
    """Call `remove` while `attacker` appends first to `room` or the directory. Return the nodes that let them."""
    context, winners = context_of(attacker), list[str]()

    async def append_first() -> None:
        await context.replica.sync_directory()
        signer = context.writer.signer()
        if room is None:
            path = "/v1/directory/records"
            change = signer.sign_directory_record(context.directory, LogNote(name="noise", data=""))
        else:
            path, frame = f"/v1/rooms/{room}/records", secrets.token_hex(20)
            body = RoomDelete(frame=frame, sender=context.user, session=b64u(bytes(16)), counter=0, number=1)
            change = signer.sign_room_record(await context.replica.sync_room(room), context.directory, body)
        request = AppendRequest(record=change.record.decode(), sealed={}).model_dump_json().encode()
        for url in urls:
            with suppress(RateLimitedError):
                context.api.nodes.prefer(URL(url))
                async with context.api.stream("POST", URL(path), request, JSON_HEADERS):  # does not retry
                    winners.append(url)
                    return

    async def attack() -> None:
        assert len(winners) <= 2 * len(urls), "the attacker wins every race"
        with suppress(AccessError):
            await append_first()

    with patch.context() as scope:
        before_each_append(remover, attack, scope)
        await remove()
    return winners
