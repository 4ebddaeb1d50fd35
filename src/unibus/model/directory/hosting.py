"""The two notes that say who holds a user's keys besides the user.

With `hosted`, an invite's creator names the web host that will hold the new user's keys. With `on-server`, a device
says that it is on a whole server. Both notes add to `UserEntry.hosts`. They differ in when the user counts as having
left the host: see `_has_left_host` and `_has_left_server`.
"""

import re
from dataclasses import replace

from unibus.crypto.encoding import b64u, unb64u
from unibus.errors import ConstraintError
from unibus.model.bodies import LogNote
from unibus.model.directory.state import DeviceEntry, DirectoryState, HostEntry

_HOSTED = "hosted"
_ON_SERVER = "on-server"
# Members are shown the origin, so the pattern allows no characters that could hide or imitate a name.
ORIGIN = re.compile(r"(?:https://(?:[a-z0-9._-]{1,253}|\[[0-9a-f:]{2,39}\])|http://localhost)(?::[0-9]{1,5})?")


def hosted_note(invite: str, origin: str) -> LogNote:
    """Build the note that names `origin` as the host of whoever redeems the invite with the public key `invite`."""
    return LogNote(name=_HOSTED, data=b64u(f"{invite} {origin}".encode()))


def server_note(origin: str) -> LogNote:
    """Build the note with which the signing device says that it is on the server at `origin`."""
    return LogNote(name=_ON_SERVER, data=b64u(origin.encode()))


def is_hosted_by_invite(state: DirectoryState, user: str) -> bool:
    """Return whether the user is still on the host that their invite named."""
    return any(host.by_invite for host in state.hosts_of(user))


def require_unhosted(state: DirectoryState, user: str) -> None:
    """Raise `ConstraintError` for a hosted user, whose host would gain an admin's power if the user became an admin.

    Only the signing client checks this. A record that makes a hosted user an admin is still valid.
    """
    if is_hosted_by_invite(state, user):
        raise ConstraintError(
            f"{state.handle_of(user)} cannot be an admin, because {state.host_of(user)} holds their keys: "
            "choose someone else, or wait until they have moved to their own computer"
        )


def apply_note(state: DirectoryState, signer: DeviceEntry, note: LogNote) -> None:
    """Apply a well-formed `hosted` or `on-server` note, and ignore all other notes."""
    data = unb64u(note.data).decode("latin-1")
    if note.name == _HOSTED:
        _apply_hosted(state, signer, data)
    elif note.name == _ON_SERVER:
        _apply_on_server(state, signer, data)


def _apply_hosted(state: DirectoryState, signer: DeviceEntry, data: str) -> None:
    """Set the host of an unused invite with the role `member`. Only the first note by the invite's creator counts."""
    key, _, origin = data.partition(" ")
    invite = state.invites.get(key)
    if invite is None or not ORIGIN.fullmatch(origin):
        return
    if (invite.inviter, invite.role, invite.used_by, invite.host) == (signer.user, "member", None, None):
        state.invites[key] = replace(invite, host=origin)


def _apply_on_server(state: DirectoryState, signer: DeviceEntry, origin: str) -> None:
    # A hosted user's host must not rename itself, or replace `_has_left_host` with the weaker `_has_left_server`.
    if signer.is_recovery or not ORIGIN.fullmatch(origin) or is_hosted_by_invite(state, signer.user):
        return
    user = state.users[signer.user]
    others = [host for host in user.hosts if host.device != signer.id]
    state.users[user.user] = replace(user, hosts=(*others, HostEntry(signer.id, origin)))


def apply_rekey(state: DirectoryState, signer: DeviceEntry, sequence: int) -> None:
    """Record that the user has left each host that cannot know the new user key, which `signer` has just published."""
    user = state.users[signer.user]
    hosts = []
    for host in user.hosts:
        has_left = _has_left_host(state, signer) if host.by_invite else _has_left_server(state, host)
        hosts.append(replace(host, left=sequence) if has_left and host.left is None else host)
    state.users[user.user] = replace(user, hosts=tuple(hosts))


def _has_left_host(state: DirectoryState, signer: DeviceEntry) -> bool:
    """Return whether `signer` added all other active devices of its user, directly or through devices that it added.

    The host may have kept any other device or recovery code, even one that added the signer. A recovery key proves
    nothing by signing, because the host may have made it.
    """
    if signer.is_recovery or signer.id.nkey == signer.user:
        return False
    own = {signer.id}
    for device in state.devices_of(signer.user):  # oldest first, so one pass follows whole chains
        if device.added_by in own:
            own.add(device.id)
        if device.revoked is None and device.id not in own:
            return False
    return True


def _has_left_server(state: DirectoryState, host: HostEntry) -> bool:
    """Return whether the device on a server is revoked, and no recovery code that was made there works."""
    device = state.devices[host.device]
    if device.revoked is None:
        return False
    recovery_key = state.recovery_key(device.user)
    return recovery_key is None or not _may_have_made(state, device, recovery_key)


def _may_have_made(state: DirectoryState, device: DeviceEntry, recovery_key: DeviceEntry) -> bool:
    if not state.devices[recovery_key.added_by].is_recovery:
        return recovery_key.added_by == device.id
    # The old code signs its replacement, so the log does not say on which device the new code was made.
    return state.active_user_of(device.id, recovery_key.added) is not None
