"""Tests that somebody else's nats-server asks this daemon about strangers, and rejects them.

Runs before the auth callout starts, so nobody is admitted meanwhile. Must never answer anything but a refusal.
"""

import asyncio
import contextlib
import ssl

import nats.errors
from nats.aio.msg import Msg

from unibus import nats_compat
from unibus.crypto.nkeys import SigningKey
from unibus.errors import InvalidInputError
from unibus.server.broker.auth import callout_protocol as core
from unibus.server.broker.auth.callout import CalloutCodec
from unibus.server.broker.external.preflight import ADVICE, Unfit
from unibus.server.broker.keys import login_seed
from unibus.server.broker.system_connections import SystemConnections

_TRY_WITHIN = 5


class Probe:
    """One test of the server whose requests `codec` decodes."""

    def __init__(self, links: SystemConnections, codec: CalloutCodec) -> None:
        self._links, self._codec = links, codec
        self._strangers: set[str] = set()
        self._trouble = ""

    async def run(self, address: str, tls: ssl.SSLContext | None) -> None:
        """Return if this daemon decides about everybody who is unknown. Raises Unfit."""
        asked = await self._links.auth.subscribe(core.SUBJECT, cb=self._asked)
        try:
            await self._links.auth.flush()
            stranger = SigningKey.from_seed(self._codec.random(32))
            if any(await asyncio.gather(_gets_in(address, tls, stranger), _gets_in(address, tls, None))):
                raise Unfit(f"lets strangers in without asking{ADVICE}")
            if stranger.public not in self._strangers:
                raise Unfit(f"does not ask this daemon who may connect{self._trouble or ADVICE}")
        finally:
            with contextlib.suppress(nats.errors.Error):
                await asked.unsubscribe()

    async def _asked(self, message: Msg) -> None:
        try:
            attempt = self._codec.decode(message)
        except InvalidInputError as error:
            self._trouble = f" in a way that is understood ({error.message}): compare keys and clocks"
            return
        self._strangers.add(attempt.nkey)
        await message.respond(self._codec.encode_rejection(attempt, "not-yet"))


async def _gets_in(address: str, tls: ssl.SSLContext | None, stranger: SigningKey | None) -> bool:
    """Whether the server admits a connection with the key `stranger`, or without any login."""
    client = nats_compat.Client()

    async def ignore(_error: Exception) -> None: ...

    try:
        await client.connect(
            address,
            nkeys_seed_str=login_seed(stranger) if stranger else None,
            allow_reconnect=False,
            max_reconnect_attempts=1,
            connect_timeout=_TRY_WITHIN,
            error_cb=ignore,
            tls=tls,
            tls_handshake_first=tls is not None,
        )
        await client.flush()
    except (nats.errors.Error, OSError, TimeoutError):
        return False
    else:
        return True
    finally:
        await nats_compat.close(client)
