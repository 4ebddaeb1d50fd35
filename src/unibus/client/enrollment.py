"""What `unibus init` and `unibus join` do: create an identity, enroll it in a bus and save a profile."""

import asyncio
import logging
import ssl
from dataclasses import dataclass, replace
from pathlib import Path

from unibus.client._http.api import DEFAULT_TIMEOUT
from unibus.client._http.tls import create_tls_context
from unibus.client.identities.bootstrap import create_bus
from unibus.client.identities.identity_file import load_identity, new_identity
from unibus.client.join import join_bus
from unibus.client.profiles import Profile, default_identity_path, draft_profile, save_ca, save_profile, use_profile
from unibus.crypto.identity import Identity
from unibus.crypto.invites import InviteToken, read_token
from unibus.errors import KeyStoreError, WrongBusError
from unibus.model.names import check_handle

log = logging.getLogger("unibus.client")


@dataclass(frozen=True, slots=True)
class Enrollment:
    """The result of `init_profile` and `join_profile`.

    Attributes:
        profile: The settings to pass to `connect`.
        handle: The new user's handle.
        user: The new user's public nkey.
        saved: False if the profile could not be written, for example in a read-only container.
    """

    profile: Profile
    handle: str
    user: str
    saved: bool


async def init_profile(
    token: str, handle: str, *, name: str | None = None, timeout: float = DEFAULT_TIMEOUT, **settings: Path | str | None
) -> Enrollment:
    """Create a bus and save a profile for its first admin. The identity is created if it does not exist.

    The profile becomes current if it is the first, or if it uses the default identity file.

    Args:
        token: The content of `bootstrap-token` in the daemon's data directory.
        handle: The first admin's handle.
        name: The profile's name. A named profile gets its own identity file, unless `settings` names one.
        timeout: Seconds per request, including retries.
        **settings: Values for `url`, `identity`, `ca`, `client_cert` and `state`. They default to the environment.

    Returns:
        The profile and the new user.

    Raises:
        UnibusError: See `create_bus`.
    """
    check_handle(handle)
    profile = draft_profile(name, **settings)
    identity, tls = await asyncio.to_thread(_ensure_identity, profile, None), profile.tls_context()
    bus_id = await create_bus(profile.url, identity, token, handle, state=profile.state_path, timeout=timeout, tls=tls)
    return await asyncio.to_thread(_save, replace(profile, bus=bus_id), handle, identity)


async def join_profile(
    invite: InviteToken | str,
    handle: str | None = None,
    *,
    name: str | None = None,
    timeout: float = DEFAULT_TIMEOUT,
    **settings: Path | str | None,
) -> Enrollment:
    """Join a bus with an invite and save a profile, like `init_profile`. Repeating the call is safe.

    Args:
        invite: The token, or the whole line that `unibus user invite` prints.
        handle: The requested handle, unless the invite specifies one.
        name: The profile's name. A named profile gets its own identity file, unless `settings` names one.
        timeout: Seconds per request, including retries.
        **settings: Values for `url`, `identity`, `ca`, `client_cert` and `state`. The invite supplies `url` and `ca`.

    Returns:
        The profile and the new user.

    Raises:
        UnibusError: See `join_bus`.
    """
    token = read_token(invite) if isinstance(invite, str) else invite
    profile = draft_profile(name, **settings | {"url": settings.get("url") or token.url})
    invite_ca = () if profile.ca else token.ca
    tls = create_tls_context(b"".join(invite_ca), profile.client_cert) if invite_ca else profile.tls_context()
    identity = await asyncio.to_thread(_ensure_identity, profile, token.bus)
    handle = await join_bus(
        token, identity, handle, url=profile.url, state=profile.state_path, timeout=timeout, tls=tls
    )
    return await asyncio.to_thread(_save, replace(profile, bus=token.bus), handle, identity, invite_ca)


def _ensure_identity(profile: Profile, bus_id: str | None) -> Identity:
    identity = load_identity(profile.identity) if profile.identity.exists() else new_identity(profile.identity)
    if (pinned := profile.pinned_bus()) and pinned != bus_id:
        raise WrongBusError(
            f"this identity already belongs to bus {pinned[:12]}…; a second bus needs another identity: "
            "add --profile NAME to create one"
        )
    return identity


def _save(profile: Profile, handle: str, identity: Identity, ca: tuple[bytes, ...] = ()) -> Enrollment:
    try:
        if ca:
            profile = replace(profile, ca=save_ca(profile, "".join(map(ssl.DER_cert_to_PEM_cert, ca))))
        save_profile(profile)
        if profile.identity == default_identity_path():
            use_profile(profile.name)
    except KeyStoreError as error:  # the token is spent, so the call must not appear to have failed
        log.warning("the profile was not saved: %s", error.message)
        return Enrollment(profile, handle, identity.user, saved=False)
    return Enrollment(profile, handle, identity.user, saved=True)
