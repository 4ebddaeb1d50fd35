"""Joins a bus with an invite: the new user signs a record, then verifies that it is in the log.

The bus id comes from the invite, so the server cannot direct the user to another bus.
"""

import secrets
import ssl
import time
from pathlib import Path

from unibus.client._http.api import DEADLINE, ControlApi
from unibus.client._http.tls import chosen_context
from unibus.client._logs.changes import Signer
from unibus.client._logs.conflicts import until_first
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
    timeout: float = DEADLINE,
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
        ca: PEM file with the only CAs to trust.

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
    context = chosen_context(tls, ca)
    memory = TrustStore(state)
    memory.pin_bus(token.bus)
    address = url or token.url
    api = ControlApi(address, token.key, time.time, timeout, context)
    api.bus = token.bus
    sent: list[str] = []
    used: InviteUsedError | None = None
    await api.open()
    try:
        await until_first(lambda: _join(api, token, identity, handle, sent))
    except InviteUsedError:
        # Either this identity used it in an earlier attempt, or the token has leaked. The directory tells which.
        used = InviteUsedError(
            "someone else has used this invite; tell the person who invited you and ask for a new one"
        )
    finally:
        await api.close()
    if sent:
        memory.save()
    # Confirm the join and the invite's handle in the verified directory.
    try:
        async with connect(address, identity, bus=token.bus, state=state, timeout=timeout, tls=context) as bus:
            joined, invite = bus.directory.handle_of(identity.user), bus.directory.invites.get(token.key.public)
    except UnknownUserError:
        raise used or UnknownUserError("the server acknowledged the join, but you are not in its directory") from None
    if invite is None or not set(sent) <= {handle, invite.handle}:
        raise VerificationError(
            f"you have joined as {joined}, but the server falsely claimed that the invite requires this handle"
        )
    if used is not None and invite.used != identity.user:
        raise used
    return joined


async def _join(api: ControlApi, token: InviteToken, identity: Identity, handle: str | None, sent: list[str]) -> None:
    view = await api.invitation()
    named = view.handle or handle
    if named is None:
        raise InvalidInputError("this invite does not specify a handle; choose one with --handle")
    head = Head(view.head.sequence, unb64u(view.head.hash, size=32))
    record = Signer(identity, int(time.time()), secrets.token_bytes).join(token, head, named)
    sent.append(named)
    await api.join(record)
