"""Creates a bus: the first admin signs its first record, with a token that only the node's operator can read."""

import secrets
import ssl
import time
from pathlib import Path

from yarl import URL

from unibus._errors import BootstrapTokenError, UnconfirmedKeyError, WrongBusError
from unibus.client._http.api import DEFAULT_TIMEOUT, ControlApi
from unibus.client._http.bus_id import bus_id_from_genesis
from unibus.client._http.line import PinnedLine
from unibus.client._http.nodes import format_url
from unibus.client._http.tls import resolve_tls_context
from unibus.client._logs.changes import RecordSigner
from unibus.client._state.trust_store import TrustStore
from unibus.crypto.identity import IdentityKeys
from unibus.errors import UnibusError
from unibus.model.directory import reduce_directory
from unibus.model.directory.node_ca import ca_note
from unibus.model.records import DIRECTORY, read_record

_SECRET_LENGTH = len("bootstrap_") + 64  # the rest of a token is the digest of the node's own CA


async def create_bus(
    url: str,
    identity: IdentityKeys,
    token: str,
    handle: str,
    *,
    state: Path | str | None = None,
    timeout: float = DEFAULT_TIMEOUT,
    tls: ssl.SSLContext | None = None,
    ca: Path | str | None = None,
) -> str:
    """Initialize a bus on a new node, and return its id.

    Args:
        url: The node's URL. If there are several, the first must be the node that issued `token`.
        identity: The first admin's identity.
        token: The content of `bootstrap-token` in the node's data directory.
        handle: The first admin's handle.
        state: The state file in which to pin the bus id.
        timeout: Seconds per request, including retries.
        tls: A custom TLS context; see `connect`.
        ca: PEM file with the only CAs to trust.

    Raises:
        BootstrapTokenError: The token is wrong or already used.
        InvalidInputError: The handle is invalid.
        WrongBusError: `state` is already pinned to a bus.
        UnconfirmedKeyError: The bus exists and is pinned in `state`, but the node did not store the note about its key.
    """
    trust_store = TrustStore(state)
    if trust_store.bus is not None:
        raise WrongBusError(
            f"this identity already belongs to bus {trust_store.bus[:12]}…; a second bus needs another identity"
        )
    token = token.strip()  # the token file ends in a newline
    signer = RecordSigner(identity, int(time.time()), secrets.token_bytes)
    record = signer.create_bus(handle).record
    bus_id = bus_id_from_genesis(record)
    trust_store.pin_bus(bus_id)
    api = ControlApi(url, identity.signing, time.time, timeout, resolve_tls_context(tls, ca))
    digest = token[_SECRET_LENGTH:]
    api.line = PinnedLine(digest, _describe_mismatch)
    note_error: UnibusError | None = None
    await api.open()
    try:
        try:
            await api.create_bus(token, record)
        except BootstrapTokenError:
            # Our own earlier attempt may have used the token, with its response lost.
            if (await api.get_bus()).bus != bus_id:
                raise
        try:
            if (await api.get_bus()).ca == digest:  # the response also names the other nodes
                api.bus = bus_id
                note = signer.sign_directory_record(reduce_directory([read_record(record)]), ca_note(digest))
                await api.append(DIRECTORY, note.record, {})
        except UnibusError as error:
            note_error = error  # the token is spent, so the bus id must still be saved
    finally:
        await api.close()
    trust_store.record_peers(api.nodes.peers, time.time())
    await trust_store.save()
    if digest and note_error is not None:
        raise UnconfirmedKeyError(
            f"the bus was created, but confirming the node's key failed: {note_error.message}; "
            f"run `unibus node-key confirm {digest}`"
        ) from note_error
    return bus_id


def _describe_mismatch(node: URL) -> str:
    return (
        f"the bootstrap token was not sent, because it does not name the key of {format_url(node)}: copy the "
        "whole current token from that node; if you did, someone may be impersonating the node"
    )
