"""Users and invites."""

from unibus import Client, Role, User
from unibus.admin import Invite
from unibus.apps.pager.phones.pairing import InviteStatus
from unibus.apps.ui.views import View
from unibus.apps.ui.views.local_keys import LocalKeys


class UserView(View):
    """A user of the bus.

    Attributes:
        devices: The names of their active devices and recovery code.
        verified: Their fingerprint has been compared.
        exposed: A device that an admin has locked knows their current key.
        hosts: The origins of the web hosts that hold their keys.
        other_hosts: The names of the hosts to warn about.
        gateway: The user is this machine's gateway.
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
    hosts: tuple[str, ...]
    other_hosts: list[str]
    gateway: bool


class InviteView(View):
    """An invite to the bus, without its secret.

    The `state` of a link is "unknown" if another machine hosts its user, because only the host sees it being opened.
    """

    invite: str
    state: str
    handle: str | None
    role: Role
    inviter: str
    expires: float
    host: str | None


def user_views(client: Client, verified: set[str], local: LocalKeys) -> list[UserView]:
    """Describe all users, revoked ones last. `verified` holds the fingerprints that have been compared."""
    directory = client.admin.directory
    users = sorted(directory.users.values(), key=lambda user: (user.id in directory.revoked_users, user.handle))
    devices: dict[str, list[str]] = {user.id: [] for user in users}
    for device in directory.devices.values():
        if device.revoked_at is None:
            devices[device.user_id].append(device.name)
    return [
        UserView(
            user=user.id,
            handle=user.handle,
            role=user.role,
            me=user.id == client.user_id,
            revoked=user.id in directory.revoked_users,
            exposed=client.devices.is_locked(user.id),
            fingerprint=user.fingerprint,
            devices=devices[user.id],
            verified=user.fingerprint in verified,
            hosts=user.hosts,
            other_hosts=local.other_hosts.get(user.handle, []),
            gateway=local.is_gateway(user.id),
        )
        for user in users
    ]


def label_user(user: User, local: LocalKeys) -> str:
    """Return a user's handle, with the other web hosts that can act as them."""
    hosts = local.other_hosts.get(user.handle)
    if not hosts:
        return user.handle
    return f"{user.handle} (hosted by {' and '.join(hosts)})"


def invite_view(invite: Invite, status: InviteStatus) -> InviteView:
    """Describe an invite for a new user."""
    return InviteView(
        invite=invite.id,
        state=status.state,
        handle=invite.handle,
        role=invite.role,
        inviter=invite.inviter,
        expires=status.expires_at.timestamp(),
        host=invite.host,
    )
