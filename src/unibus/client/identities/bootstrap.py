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
    """Initialize a bus on a new daemon.

    Args:
        url: The daemon's URL. If there are several, the first must be the node that issued `token`.
        identity: The first admin's identity.
        token: The content of `bootstrap-token` in the daemon's data directory.
        handle: The first admin's handle.
        state: The state file in which to pin the bus id.
        timeout: Seconds per request, including retries.
        tls: A custom TLS context; see `connect`.
        ca: PEM file with the only CAs to trust.

    Returns:
        The bus id.

    Raises:
        BootstrapTokenError: The token is wrong or already used.
        InvalidInputError: The handle is invalid.
        WrongBusError: `state` is already pinned to a bus.
    """
    memory = TrustStore(state)
    if memory.bus is not None:
        raise WrongBusError(
            f"this identity already belongs to bus {memory.bus[:12]}…; a second bus needs another identity"
        )
    record = Signer(identity, int(time.time()), secrets.token_bytes).found(handle).record
    bus = genesis_bus(record)
    memory.pin_bus(bus)
    api = ControlApi(url, identity.signing, time.time, timeout, chosen_context(tls, ca))
    await api.open()
    try:
        await api.found(token.strip(), record)  # the token file ends in a newline
    except BootstrapTokenError:
        # Our own earlier attempt may have used the token, with its response lost.
        if (await api.bus_view()).bus != bus:
            raise
    finally:
        await api.close()
    memory.save()
    return bus
