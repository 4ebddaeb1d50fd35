"""Users and invites."""

from unibus import Client, Role
from unibus._facade import directory_of
from unibus.admin import Invite
from unibus.apps.ui.views import View


class UserView(View):
    """A user of the bus.

    Attributes:
        devices: The names of their active devices and recovery code.
        verified: Their fingerprint has been compared.
        exposed: A device that an admin has locked knows their current key.
    """

    user: str
    handle: str
    role: str
    me: bool
    revoked: bool
    exposed: bool
    fingerprint: str
    devices: list[str]
    verified: bool


class InviteView(View):
    """An invite to the bus, without its secret."""

    invite: str
    state: str
    handle: str | None
    role: Role
    inviter: str
    expires: float


def user_views(client: Client, verified: set[str]) -> list[UserView]:
    """Describe all users, revoked ones last. `verified` holds the fingerprints that have been compared."""
    users = sorted(directory_of(client).users.values(), key=lambda user: (user.revoked is not None, user.handle))
    return [
        UserView(
            user=user.user,
            handle=user.handle,
            role=user.role,
            me=user.user == client.user_id,
            revoked=user.revoked is not None,
            exposed=user.revoked is None and user.user in directory_of(client).exposed,
            fingerprint=user.fingerprint,
            devices=[device.name for device in directory_of(client).devices_of(user.user) if device.revoked is None],
            verified=user.fingerprint in verified,
        )
        for user in users
    ]


def invite_view(invite: Invite) -> InviteView:
    """Describe an invite for a new user."""
    return InviteView(
        invite=invite.id,
        state=invite.state,
        handle=invite.handle,
        role=invite.role,
        inviter=invite.inviter,
        expires=invite.expires_at.timestamp(),
    )
