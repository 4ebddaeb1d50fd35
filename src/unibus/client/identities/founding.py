"""Creates a bus: the first admin signs its first record, with a token that only the daemon's operator can read."""

import secrets
import ssl
import time
from pathlib import Path

from unibus.client.logs.changes import Signer
from unibus.client.memory import Memory
from unibus.client.requests.api import DEADLINE, ControlApi
from unibus.client.requests.served import genesis_bus
from unibus.client.requests.trust import chosen_context
from unibus.crypto.identity import Identity
from unibus.errors import BootstrapRefused, WrongBus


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

    Raises BootstrapRefused for a wrong or spent token, InvalidInput for the handle, WrongBus if `state` knows another.
    """
    memory = Memory(state)
    if memory.bus is not None:
        raise WrongBus(f"this identity is on the bus {memory.bus[:12]}… already: a second bus needs another identity")
    record = Signer(identity, int(time.time()), secrets.token_bytes).found(handle).record
    bus = genesis_bus(record)
    memory.pin_bus(bus)
    api = ControlApi(url, identity.signing, time.time, timeout, chosen_context(tls, ca))
    await api.open()
    try:
        await api.found(token.strip(), record)  # as it is in its file, with an end of line
    except BootstrapRefused:
        # An answer may have been lost: the token is spent, and what it was spent on is ours.
        if (await api.bus_view()).bus != bus:
            raise
    finally:
        await api.close()
    memory.save()
    return bus
