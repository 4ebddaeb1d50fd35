"""Users and invites."""

from unibus import Client, Role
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
    users = sorted(client.directory.users.values(), key=lambda user: (user.revoked is not None, user.handle))
    return [
        UserView(
            user=user.user,
            handle=user.handle,
            role=user.role,
            me=user.user == client.user,
            revoked=user.revoked is not None,
            exposed=user.revoked is None and user.user in client.directory.exposed,
            fingerprint=user.fingerprint,
            devices=[device.name for device in client.directory.devices_of(user.user) if device.revoked is None],
            verified=user.fingerprint in verified,
        )
        for user in users
    ]


def invite_views(client: Client, now: float) -> list[InviteView]:
    """Describe all invites for new users, newest first."""
    handle_of, views = client.directory.handle_of, []
    for invite in reversed(client.directory.invites.values()):
        if invite.role == "device":
            continue
        states = {"used": invite.used_by, "withdrawn": invite.withdrawn, "expired": invite.expires < now}
        views.append(
            InviteView(
                invite=invite.invite,
                state=next((state for state, applies in states.items() if applies), "open"),
                handle=handle_of(invite.used_by) if invite.used_by else invite.handle,
                role=invite.role,
                inviter=handle_of(invite.inviter),
                expires=invite.expires,
            )
        )
    return views
