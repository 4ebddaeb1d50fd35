"""The note `hosted`, with which an invite's creator says which web host will hold the new user's keys."""

import re
from dataclasses import replace

from unibus.crypto.encoding import b64u, unb64u
from unibus.errors import ConstraintError
from unibus.model.bodies import LogNote
from unibus.model.directory.state import DeviceEntry, DirectoryState

_NAME = "hosted"
# Members read this, so it has no characters that could hide or imitate a name.
ORIGIN = re.compile(r"https://(?:[a-z0-9._-]{1,253}|\[[0-9a-f:]{2,39}\])(?::[0-9]{1,5})?")


def hosted_note(invite: str, origin: str) -> LogNote:
    """Build the note for an invite's public key."""
    return LogNote(name=_NAME, data=b64u(f"{invite} {origin}".encode()))


def require_unhosted(state: DirectoryState, user: str, position: str) -> None:
    """Refuse to give a host the power of an admin or an owner. Only the signer checks this: it is no rule of a log."""
    if host := state.host_of(user):
        raise ConstraintError(
            f"{state.handle_of(user)} cannot be {position}, because {host} holds their keys: "
            "choose someone else, or wait until they have moved to their own computer"
        )


def apply_note(state: DirectoryState, signer: str, note: LogNote) -> None:
    """Keep the first well-formed note by the creator of an unused invite for a member. Ignore every other."""
    key, _, origin = unb64u(note.data).decode("latin-1").partition(" ")
    invite = state.invites.get(key)
    if note.name != _NAME or invite is None or not ORIGIN.fullmatch(origin):
        return
    if (invite.inviter, invite.role, invite.used_by, invite.host) == (signer, "member", None, None):
        state.invites[key] = replace(invite, host=origin)


def apply_rekey(state: DirectoryState, signer: DeviceEntry, sequence: int) -> None:
    """End a user's hosting if the device that has just replaced their user key accounts for all their remaining keys.

    The host may have kept any other device or recovery code, even one that added the signer. A recovery key proves
    nothing by signing, because the host may have made it.
    """
    user = state.users[signer.user]
    if state.host_of(user.user) is None or signer.is_recovery or signer.id.nkey == user.user:
        return
    own = {signer.id}
    for device in state.devices_of(user.user):  # oldest first, so one pass follows whole chains
        if device.added_by in own:
            own.add(device.id)
        if device.revoked is None and device.id not in own:
            return
    state.users[user.user] = replace(user, moved=sequence)
