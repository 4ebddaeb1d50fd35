"""Resolves the open alerts of revoked tokens, whose sources can no longer do that."""

import asyncio
import logging
from contextlib import suppress
from datetime import UTC, datetime

from unibus import Alert, Room
from unibus._util.tasks import wait_for_tick
from unibus.apps._sources.checks import check_name
from unibus.apps._sources.tokens import RevokedToken, TokenStore
from unibus.apps.gateway.bus import Bus
from unibus.errors import ConstraintError, ForbiddenError, NotFoundError, UnibusError
from unibus.model.alerts import QUIET

# In seconds.
POLL_INTERVAL = 1.0
RETRY_INTERVAL = 30.0
_log = logging.getLogger(__name__)


async def resolve_revoked(bus: Bus, tokens: TokenStore) -> None:
    """Follow the token file until cancelled. A revocation stays in that file until its alerts are resolved."""
    while True:
        try:
            for revocation in tokens.list_revocations():
                for room_id in revocation.rooms:
                    # Where the gateway can no longer write, an alert is left to a person's Resolve.
                    with suppress(NotFoundError, ForbiddenError, ConstraintError):
                        await _resolve_alerts(await bus.room(room_id), revocation, bus, tokens)
                tokens.forget(revocation)
        except UnibusError as error:
            _log.warning("cannot resolve the alerts of revoked tokens, and will retry: %s", error.message)
            await asyncio.sleep(RETRY_INTERVAL)
        await wait_for_tick(POLL_INTERVAL)


async def _resolve_alerts(room: Room, revocation: RevokedToken, bus: Bus, tokens: TokenStore) -> None:
    source = revocation.source
    user_id = (await bus.client()).user_id
    items = await room.open_items(datetime.fromtimestamp(revocation.created_at, UTC))
    if any(token.source == source and room.id in token.write.values() for token in tokens.list()):
        return  # a new token with the same name continues the same alerts
    for state in items.alerts.values():
        message = state.message
        name = message.headers.get("sequence-id")
        is_own = (message.sender_id, message.source) == (user_id, source)
        if not (is_own and state.is_open) or name == check_name(source):  # `TokenChecks` resolves a check's alert
            continue
        if name:
            text = "The source was revoked, so it will not report whether the problem ends."
            alert = Alert(text, title=f"{source} was revoked", priority=QUIET, sequence_id=name, status="resolved")
            await bus.call(room.send(alert, source=source))
        else:  # without a sequence id, only a reply ends an alert
            await bus.call(message.reply("resolved"))
