"""Joins a bus with an invite: the newcomer signs the record, and then verifies that it is in the log.

The bus's id comes from the invite and not from the server, which could otherwise lead newcomers to another bus.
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
    """Join by `token` as `handle`, and return the handle, which the invite may have fixed. `url` overrides the token's.

    `tls` and `ca` are as for `connect`. Who has joined by this token already gets their handle again.

    Raises InviteUsedError, InviteExpiredError, InviteRevokedError, InviteUnknownError; InvalidInputError when neither names a handle;
    ConstraintError for a handle that is taken; WrongBusError when the daemon serves another bus; Untrusted errors, also when it
    says that the invite fixes a handle which it does not.
    """
    context = chosen_context(tls, ca)
    memory = TrustStore(state)
    memory.pin_bus(token.bus)
    address = url or token.url
    api = ControlApi(address, token.key, time.time, timeout, context)
    api.bus = token.bus
    sent: list[str] = []  # as whom
    used: InviteUsedError | None = None
    await api.open()
    try:
        await until_first(lambda: _join(api, token, identity, handle, sent))
    except InviteUsedError:
        # Perhaps by this identity: the same command before, or a try without an answer. Else somebody has read it.
        used = InviteUsedError("somebody else has joined by this invite: tell who gave it to you, and ask for another")
    finally:
        await api.close()
    if sent:
        memory.save()
    # The server's word is worth nothing: the verified directory has to say that it was appended, and what was fixed.
    try:
        async with connect(address, identity, bus=token.bus, state=state, timeout=timeout, tls=context) as bus:
            joined, invite = bus.directory.handle_of(identity.user), bus.directory.invites.get(token.key.public)
    except UnknownUserError:
        raise used or UnknownUserError("the server says that you have joined, and does not show it") from None
    if invite is None or not set(sent) <= {handle, invite.handle}:
        raise VerificationError(
            f"you have joined as {joined}: the server said that your invite wants it, which it does not"
        )
    if used is not None and invite.used != identity.user:
        raise used
    return joined


async def _join(api: ControlApi, token: InviteToken, identity: Identity, handle: str | None, sent: list[str]) -> None:
    view = await api.invitation()
    named = view.handle or handle
    if named is None:
        raise InvalidInputError("this invite leaves the handle to you: choose one with --handle")
    head = Head(view.head.sequence, unb64u(view.head.hash, size=32))
    record = Signer(identity, int(time.time()), secrets.token_bytes).join(token, head, named)
    sent.append(named)
    await api.join(record)
