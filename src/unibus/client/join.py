"""Joins a bus with an invite: the new user signs a record, then verifies that it is in the log.

The bus id comes from the invite, so the server cannot direct the user to another bus.
"""

import secrets
import ssl
import time
from pathlib import Path

from unibus.client._http.api import DEFAULT_TIMEOUT, ControlApi
from unibus.client._http.nodes import format_url
from unibus.client._http.tls import create_tls_context, resolve_tls_context
from unibus.client._logs.changes import RecordSigner
from unibus.client._logs.conflicts import retry_on_conflict
from unibus.client._state.trust_store import TrustStore
from unibus.client.client import connect
from unibus.crypto.encoding import unb64u
from unibus.crypto.heads import Head
from unibus.crypto.identity import Identity
from unibus.crypto.invites import InviteToken
from unibus.errors import InvalidInputError, InviteUsedError, UnknownUserError, VerificationError


async def join_bus(
    token: InviteToken,
    identity: Identity,
    handle: str | None,
    *,
    url: str | None = None,
    state: Path | str | None = None,
    timeout: float = DEFAULT_TIMEOUT,
    tls: ssl.SSLContext | None = None,
    ca: Path | str | None = None,
) -> str:
    """Join a bus with an invite. Repeating the call with the same identity is safe.

    Args:
        token: The invite, from `read_token`.
        identity: The new user's identity.
        handle: The requested handle. Ignored if the invite specifies one.
        url: Overrides the node URLs in the token.
        state: The state file in which to pin the bus id.
        timeout: Seconds per request, including retries.
        tls: A custom TLS context; see `connect`.
        ca: PEM file with the only CAs to trust. Defaults to those in the invite, if it has any.

    Returns:
        The user's handle.

    Raises:
        InviteUnknownError: The bus has no such invite.
        InviteUsedError: Another identity has used it.
        InviteExpiredError: It has expired.
        InviteRevokedError: It was withdrawn.
        InvalidInputError: Neither the caller nor the invite specifies a handle.
        ConstraintError: The handle is taken.
        WrongBusError: The node serves another bus.
        VerificationError: The directory is invalid, or the server imposed a handle that the invite does not specify.
    """
    tls_context = resolve_tls_context(tls, ca)
    if tls_context is None and token.ca:
        tls_context = create_tls_context(b"".join(token.ca))
    trust_store = TrustStore(state)
    trust_store.pin_bus(token.bus)
    address = url or token.url
    api = ControlApi(address, token.key, time.time, timeout, tls_context)
    api.bus = token.bus
    if address == token.url:
        api.nodes.restore_peers({format_url(api.url): list(token.fallback)})
    attempted_handles: list[str] = []
    used_error: InviteUsedError | None = None
    await api.open()
    try:
        await retry_on_conflict(lambda: _join(api, token, identity, handle, attempted_handles))
    except InviteUsedError:
        # Either this identity used it in an earlier attempt, or the token has leaked. The directory tells which.
        used_error = InviteUsedError(
            "someone else has used this invite; tell the person who invited you and ask for a new one"
        )
    finally:
        await api.close()
    if attempted_handles:
        await trust_store.save()
    # Confirm the join and the invite's handle in the verified directory.
    address = ",".join(map(format_url, api.nodes))
    try:
        async with connect(address, identity, bus=token.bus, state=state, timeout=timeout, tls=tls_context) as client:
            final_handle, invite = (
                client.directory.handle_of(identity.user),
                client.directory.invites.get(token.key.public),
            )
    except UnknownUserError:
        raise used_error or UnknownUserError(
            "the server acknowledged the join, but does not list you as a user; tell the person who invited you"
        ) from None
    if invite is None or not set(attempted_handles) <= {handle, invite.handle}:
        raise VerificationError(
            f"you have joined as {final_handle}, but the server falsely claimed that the invite requires this handle"
        )
    if invite.used_by != identity.user:
        raise used_error or VerificationError(
            "the server acknowledged the join, but did not record it; tell the person who invited you"
        )
    if api.url not in api.nodes.configured:  # they are down, so keep the invite's list until they can name their peers
        trust_store.record_peers(api.nodes.peers, time.time())
        await trust_store.save()
    return final_handle


async def _join(
    api: ControlApi, token: InviteToken, identity: Identity, handle: str | None, attempted_handles: list[str]
) -> None:
    view = await api.get_invite()
    join_handle = view.handle or handle
    if join_handle is None:
        raise InvalidInputError("this invite does not specify a handle; choose one with --handle")
    head = Head(view.head.sequence, unb64u(view.head.hash, size=32))
    record = RecordSigner(identity, int(time.time()), secrets.token_bytes).join(token, head, join_handle)
    attempted_handles.append(join_handle)
    await api.join(record)
