"""What `unibus init`, `join`, `device link` and `recovery use` do: create an identity, enroll it and save a profile."""

import asyncio
import logging
import secrets
import ssl
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, replace
from itertools import count
from typing import Any, Unpack

from unibus._errors import NO_DATA_ADVICE, UnconfirmedKeyError, WrongBusError
from unibus.client._config.identity_file import NEW_IDENTITY_ADVICE, load_identity, new_identity, replace_identity
from unibus.client._config.profiles import (
    Profile,
    ProfileSettings,
    default_identity_path,
    draft_profile,
    list_profiles,
    load_profile,
    profile_to_json,
    read_expected_bus,
    resolve_profile,
    save_ca,
    save_profile,
    tls_context_for,
    use_profile,
)
from unibus.client._http.api import DEFAULT_TIMEOUT, ControlApi
from unibus.client._http.bus_id import claimed_bus_id
from unibus.client._http.tls import create_tls_context
from unibus.client._membership.devices import recover
from unibus.client._membership.revocation import Revocation
from unibus.client.client import connect
from unibus.client.setup.bootstrap import create_bus
from unibus.client.setup.join import redeem_token
from unibus.crypto.identity import IdentityKeys
from unibus.crypto.invites import InviteToken, read_token
from unibus.crypto.nkeys import SigningKey
from unibus.crypto.recovery import read_recovery_code, recovery_identity
from unibus.errors import (
    ConstraintError,
    InvalidInputError,
    KeyStoreError,
    NotFoundError,
    RollbackError,
    UnknownUserError,
    UpgradeRequiredError,
)
from unibus.errors._remedies import Advice, Remedy
from unibus.model.directory.device_rules import NEW_IDENTITY_RULE, require_new_name
from unibus.model.directory.state import DirectoryState
from unibus.model.names import check_device_name, check_handle

log = logging.getLogger("unibus.client")


@dataclass(frozen=True, slots=True)
class Enrollment:
    """The result of `init_profile`, `join_profile`, `link_profile` and `recover_profile`.

    Attributes:
        profile: The settings to pass to `connect`.
        handle: The user's handle.
        user_id: The user's id.
        saved: False if the profile could not be written, for example in a read-only container.
        revocation: After a recovery, the devices that were revoked. Pass them to `Devices.review`.
    """

    profile: Profile
    handle: str
    user_id: str
    saved: bool
    revocation: Revocation | None = None


async def init_profile(
    token: str,
    handle: str,
    *,
    name: str | None = None,
    timeout: float = DEFAULT_TIMEOUT,
    **settings: Unpack[ProfileSettings],
) -> Enrollment:
    """Create a bus and save a profile for its first admin. The identity is created if it does not exist.

    The profile becomes current if it is the first, or if it uses the default identity file.

    Args:
        token: The content of `bootstrap-token` in the node's data directory.
        handle: The first admin's handle.
        name: The profile's name. A named profile gets its own identity file, unless `settings` names one.
        timeout: Seconds per request, including retries.
        **settings: Values for `url`, `identity`, `ca`, `client_cert` and `state`. They default to the environment.

    Returns:
        The profile and the new user.

    Raises:
        AccessError: The token is wrong or already used.
    """
    check_handle(handle)
    profile = draft_profile(name, **settings)
    identity = await asyncio.to_thread(_ensure_identity, profile, None)
    tls = tls_context_for(profile)
    try:
        bus_id = await create_bus(
            profile.url, identity, token, handle, state=profile.state_path, timeout=timeout, tls=tls
        )
    except UnconfirmedKeyError:  # the bus exists, and the command that confirms the key needs the profile
        await asyncio.to_thread(_save, replace(profile, bus=profile.pinned_bus()), handle, identity.device.nkey)
        raise
    return await asyncio.to_thread(_save, replace(profile, bus=bus_id), handle, identity.device.nkey)


async def find_admin_profile(
    handle: str, *, name: str | None = None, timeout: float = DEFAULT_TIMEOUT, **settings: Unpack[ProfileSettings]
) -> Enrollment | None:
    """Return the result of an earlier `init_profile`, or None if the identity is no user of the bus.

    A missing profile is saved, because the earlier call may have been interrupted.

    Raises:
        ConstraintError: The identity belongs to another user, or the user is no admin.
    """
    profile = draft_profile(name, **settings)
    if not await asyncio.to_thread(profile.identity.exists):
        return None
    try:
        async with connect(profile=profile, timeout=timeout) as client:
            user = client.user
            profile = replace(profile, bus=client.id)
    except NotFoundError, UnknownUserError:
        return None
    if (user.handle, user.role) != (handle, "admin"):
        raise ConstraintError(
            f"the bus at {profile.url} already exists, and this identity is its {user.role} {user.handle}, "
            f"not the admin {handle}: check the handle, --profile and --url"
        )
    if profile_to_json(profile) in map(profile_to_json, await asyncio.to_thread(list_profiles)):
        return Enrollment(profile, handle, user.id, saved=True)
    return await asyncio.to_thread(_save, profile, handle, user.id)


async def join_profile(
    invite: InviteToken | str,
    handle: str | None = None,
    *,
    name: str | None = None,
    timeout: float = DEFAULT_TIMEOUT,
    **settings: Unpack[ProfileSettings],
) -> Enrollment:
    """Join a bus with an invite and save a profile, like `init_profile`. Repeating the call is safe.

    The profile also becomes current if this bus no longer accepts the current profile's identity.

    Args:
        invite: The token, or the whole line that `unibus user invite` prints. A link token is refused.
        handle: The requested handle. It can be None if the invite specifies one.
        name: The profile's name. A named profile gets its own identity file, unless `settings` names one.
        timeout: Seconds per request, including retries.
        **settings: Values for `url`, `identity`, `ca`, `client_cert` and `state`. The invite supplies `url` and `ca`.

    Returns:
        The profile and the new user.

    Raises:
        AccessError: The invite is unknown, used, expired or withdrawn; see the error's `code`.
        ConstraintError: The handle is taken, or the identity has been on the bus.
        VerificationError: The directory is invalid.
    """
    return await _redeem(invite, handle, None, name, timeout, settings)


async def link_profile(
    token: InviteToken | str,
    on_digits: Callable[[str], None],
    *,
    name: str | None = None,
    timeout: float = DEFAULT_TIMEOUT,
    **settings: Unpack[ProfileSettings],
) -> Enrollment:
    """Make this machine a device of a link token's user, and save a profile. This waits for `Devices.approve`.

    Whoever created the token can read everything that this machine sends and receives. So first show the token's
    `handle`, and ask the person whether they have just created it themselves.

    Args:
        token: The token from `Devices.invite`, or the whole line that `unibus device add` prints.
        on_digits: Called with the digits that the user must type on their other device.
        name: As for `join_profile`.
        timeout: Seconds per request, including retries.
        **settings: As for `join_profile`.

    Returns:
        The profile and the user.

    Raises:
        InvalidInputError: The token is an invite.
        UnibusError: As for `join_profile`.
    """
    return await _redeem(token, None, on_digits, name, timeout, settings)


async def _redeem(
    invite: InviteToken | str,
    handle: str | None,
    on_digits: Callable[[str], None] | None,
    name: str | None,
    timeout: float,
    settings: ProfileSettings,
) -> Enrollment:
    token = read_token(invite if isinstance(invite, str) else invite.text)
    token.check_kind(link=on_digits is not None)  # before an identity is created
    settings["url"] = settings.get("url") or token.url
    profile = draft_profile(name, **settings)
    invite_ca = () if profile.ca else token.ca
    tls = create_tls_context(b"".join(invite_ca), profile.client_cert) if invite_ca else tls_context_for(profile)
    identity = await asyncio.to_thread(_ensure_identity, profile, token.bus)
    try:
        directory = await redeem_token(
            token,
            identity,
            handle,
            url=profile.url,
            state=profile.state_path,
            timeout=timeout,
            tls=tls,
            on_digits=on_digits,
        )
    except ConstraintError as error:
        if error.extra.get("rule") == NEW_IDENTITY_RULE:  # the token is still unused
            raise ConstraintError(f"{error.message.partition(':')[0]}; {NEW_IDENTITY_ADVICE}") from error
        raise
    user = directory.user_of(identity.device)
    profile = replace(profile, bus=token.bus)
    return await asyncio.to_thread(_save, profile, directory.handle_of(user), user, invite_ca, directory)


async def recover_profile(
    code: str,
    device: str | None = None,
    *,
    name: str | None = None,
    timeout: float = DEFAULT_TIMEOUT,
    **settings: Unpack[ProfileSettings],
) -> Enrollment:
    """Revoke all devices of a recovery code's user, make this machine their only device, and save a profile.

    The code stays valid, so repeating the call is safe. If this machine's identity has been a device of the user, its
    file is renamed and a new one is created, because a thief may have a copy.

    Args:
        code: The recovery code.
        device: The new device's name. Defaults to the first free one of `recovered`, `recovered-2` and so on.
        name: The profile's name, as for `init_profile`. Defaults to the current profile. A new profile takes the
            current profile's address and TLS files, unless `url` differs.
        timeout: Seconds per request, including retries.
        **settings: Values for `url`, `identity`, `ca`, `client_cert` and `state`. They default to the environment.

    Returns:
        The profile, the user and the revocation.

    Raises:
        InvalidInputError: The code is mistyped, or this machine's identity belongs to another user.
        UnknownUserError: The code is not current on this bus, or its user was revoked.
        ConstraintError: The user has had a device with this name.
        UnibusError: See `connect`.
    """
    read_recovery_code(code)
    profile = _profile_to_recover(name, settings)
    bus_id = profile.bus or await _fetch_bus_id(profile, timeout)
    identity = await asyncio.to_thread(_ensure_identity, profile, bus_id)
    key = recovery_identity(code, bus_id)
    # Only the code can sign a card for this bus id, so finding its device in the directory authenticates the bus.
    try:
        async with connect(None, key, profile=profile, state=profile.state_path, timeout=timeout) as client:
            context = client._context  # noqa: SLF001 - same package
            user = context.user
            directory = context.directory
            device = _free_device_name(directory, user) if device is None else check_device_name(device)
            if existing := directory.devices.get(identity.device):
                if existing.user != user:
                    raise InvalidInputError(
                        f"{profile.identity} belongs to {directory.handle_of(existing.user)}, "
                        f"but the recovery code belongs to {directory.handle_of(user)}; {NEW_IDENTITY_ADVICE}"
                    )
                require_new_name(directory, user, device)
                identity = await asyncio.to_thread(replace_identity, profile.identity)
            revocation = await recover(context, device, identity)
    except UnknownUserError:
        failure = f"the bus at {profile.url} does not accept this recovery code"
        raise UnknownUserError(Advice(failure, Remedy.FIND_CURRENT_RECOVERY_CODE)) from None
    except RollbackError as error:
        advice = (
            f"a device that was added after the restored backup was taken cannot be used again: {NEW_IDENTITY_ADVICE}"
        )
        raise type(error)(f"{error.message}; {advice}") from error
    result = await asyncio.to_thread(_save, replace(profile, bus=bus_id), revocation.handle, user, (), directory)
    return replace(result, revocation=revocation)


def _profile_to_recover(name: str | None, settings: ProfileSettings) -> Profile:
    saved = {profile.name: profile for profile in list_profiles()}
    try:
        base = resolve_profile(None) if name else resolve_profile(None, **settings)
    except NotFoundError:  # UNIBUS_PROFILE names a new profile
        return draft_profile(name, **settings)
    if name in saved or (name and settings.get("url") not in {None, base.url}):
        return draft_profile(name, **settings)
    inherited: dict[str, Any] = {"url": base.url, "ca": base.ca, "client_cert": base.client_cert}
    if not name:
        inherited |= {"identity": base.identity, "state": base.state}
        # A recovery with another identity or state file must not overwrite the current profile.
        if (own := saved.get(base.name)) and (own.identity, own.state) == (base.identity, base.state):
            name = base.name
    overrides: dict[str, Any] = {key: value for key, value in settings.items() if value is not None}
    return draft_profile(name, **inherited | overrides)


async def _fetch_bus_id(profile: Profile, timeout: float) -> str:
    unused_key = SigningKey.from_seed(secrets.token_bytes(32))  # this request is not signed
    api = ControlApi(profile.url, unused_key, time.time, timeout, tls_context_for(profile))
    await api.open()
    try:
        return claimed_bus_id(await api.get_bus())
    finally:
        await api.close()


def _free_device_name(directory: DirectoryState, user: str) -> str:
    used = {device.name for device in directory.devices_of(user)}
    names = ("recovered" if number == 1 else f"recovered-{number}" for number in count(1))
    return next(name for name in names if name not in used)


def _ensure_identity(profile: Profile, bus_id: str | None) -> IdentityKeys:
    """Load or create the identity that will use the bus `bus_id`, or a new bus if that is None."""
    if (expected := read_expected_bus()) and expected != bus_id:
        other = f"the bus {bus_id}" if bus_id else "a new bus"
        raise WrongBusError(f"UNIBUS_BUS is {expected}, but this is {other}: if you mean that bus, unset the variable")
    identity = load_identity(profile.identity) if profile.identity.exists() else new_identity(profile.identity)
    if (pinned := profile.pinned_bus()) and pinned != bus_id:
        advice = NEW_IDENTITY_ADVICE if bus_id else f"{NEW_IDENTITY_ADVICE}; {NO_DATA_ADVICE}"
        raise WrongBusError(f"this identity already belongs to bus {pinned[:12]}…; {advice}")
    return identity


def _is_current_profile_obsolete(directory: DirectoryState) -> bool:
    """Return whether the current profile is for this bus, which has revoked or forgotten its identity."""
    with suppress(NotFoundError, KeyStoreError, UpgradeRequiredError):
        current = load_profile()
        return current.bus == directory.bus and not directory.active_user_of(load_identity(current.identity).device)
    return False


def _save(
    profile: Profile, handle: str, user: str, ca: tuple[bytes, ...] = (), directory: DirectoryState | None = None
) -> Enrollment:
    try:
        if ca:
            profile = replace(profile, ca=save_ca(profile, "".join(map(ssl.DER_cert_to_PEM_cert, ca))))
        save_profile(profile)
        if profile.identity == default_identity_path() or (directory and _is_current_profile_obsolete(directory)):
            use_profile(profile.name)
    except (KeyStoreError, UpgradeRequiredError) as error:  # the token is spent, so the call must not fail
        log.warning("the profile was not saved: %s", error.message)
        return Enrollment(profile, handle, user, saved=False)
    return Enrollment(profile, handle, user, saved=True)
