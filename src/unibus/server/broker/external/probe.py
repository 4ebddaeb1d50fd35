"""Tests that an external nats-server sends unknown clients to this daemon's auth callout and honours a rejection.

The probe runs before the callout service starts, and rejects every login.
"""

import asyncio
import contextlib
import ssl

import nats.errors
from nats.aio.msg import Msg

from unibus import nats_compat
from unibus.crypto.nkeys import SigningKey
from unibus.errors import InvalidInputError
from unibus.server.broker.auth import callout_protocol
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
        """Try to log in anonymously and with an unknown key.

        Raises:
            PreflightError: A login succeeded or did not reach this daemon.
        """
        asked = await self._links.auth.subscribe(callout_protocol.SUBJECT, cb=self._asked)
        try:
            await self._links.auth.flush()
            stranger = SigningKey.from_seed(self._codec.random(32))
            if any(await asyncio.gather(_gets_in(address, tls, stranger), _gets_in(address, tls, None))):
                raise Unfit(f"admits unknown clients without the auth callout{ADVICE}")
            if stranger.public not in self._strangers:
                raise Unfit(f"does not send this daemon auth callout requests{self._trouble or ADVICE}")
        finally:
            with contextlib.suppress(nats.errors.Error):
                await asked.unsubscribe()

    async def _asked(self, message: Msg) -> None:
        try:
            attempt = self._codec.decode(message)
        except InvalidInputError as error:
            self._trouble = f" that are valid ({error.message}): check the keys and clocks"
            return
        self._strangers.add(attempt.nkey)
        await message.respond(self._codec.encode_rejection(attempt, "not-yet"))


async def _gets_in(address: str, tls: ssl.SSLContext | None, stranger: SigningKey | None) -> bool:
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
