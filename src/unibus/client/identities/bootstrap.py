"""Creates a bus: the first admin signs its first record, with a token that only the daemon's operator can read."""

import secrets
import ssl
import time
from pathlib import Path

from unibus.client._http.api import DEADLINE, ControlApi
from unibus.client._http.served import genesis_bus
from unibus.client._http.tls import chosen_context
from unibus.client._logs.changes import Signer
from unibus.client._state.trust_store import TrustStore
from unibus.crypto.identity import Identity
from unibus.errors import BootstrapTokenError, WrongBusError


async def create_bus(
    url: str,
    identity: Identity,
    token: str,
    handle: str,
    *,
    state: Path | str | None = None,
    timeout: float = DEADLINE,
    tls: ssl.SSLContext | None = None,
    ca: Path | str | None = None,
) -> str:
    """Make the bus that the daemon at `url` will serve, with `identity` as its first admin; returns the bus's id.

    `token` is what the daemon wrote into `bootstrap-token` in its data directory; of several addresses that daemon's is
    the first. `tls` and `ca` are as for `connect`.

    Raises BootstrapTokenError for a wrong or spent token, InvalidInputError for the handle, WrongBusError if `state` knows another.
    """
    memory = TrustStore(state)
    if memory.bus is not None:
        raise WrongBusError(
            f"this identity is on the bus {memory.bus[:12]}… already: a second bus needs another identity"
        )
    record = Signer(identity, int(time.time()), secrets.token_bytes).found(handle).record
    bus = genesis_bus(record)
    memory.pin_bus(bus)
    api = ControlApi(url, identity.signing, time.time, timeout, chosen_context(tls, ca))
    await api.open()
    try:
        await api.found(token.strip(), record)  # as it is in its file, with an end of line
    except BootstrapTokenError:
        # An answer may have been lost: the token is spent, and what it was spent on is ours.
        if (await api.bus_view()).bus != bus:
            raise
    finally:
        await api.close()
    memory.save()
    return bus
