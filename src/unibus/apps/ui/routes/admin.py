"""Users, invites and the nodes. The bus enforces the user's permissions.

An administrator's browser has fewer: it deals only with ordinary members, and never with the recovery code.
"""

import asyncio
from collections.abc import Iterable
from functools import partial

from yarl import URL

from unibus import Role, Room
from unibus._errors import RecoveryCodeRequiredError, UnreachableError
from unibus._machine.server_layout import GATEWAY_NAME
from unibus.admin import Invite, Revocation
from unibus.apps._invite_links import LINK_TTL, add_to_rooms, create_link, describe_link, open_own_rooms, parse_origin
from unibus.apps._sources.management import find_gateway_handle
from unibus.apps.pager.phones.journal import Creation
from unibus.apps.pager.phones.pairing import (
    HostedPairings,
    cancel_open_link,
    find_hosted,
    find_invite_status,
    hosted_profile,
    hosted_profiles,
)
from unibus.apps.pager.preferences.file import Preferences
from unibus.apps.ui.routes.fields import Address
from unibus.apps.ui.routes.table import PUBLIC_ORIGIN, TAKE_TOKEN, Audience, Call, Params, RouteTable
from unibus.apps.ui.views.devices import DeviceTokenView, device_token_view, draw_qr_code
from unibus.apps.ui.views.operations import NodeView, RoomStorageView, node_views, room_storage_view
from unibus.apps.ui.views.people import InviteView, UserView, invite_view, user_views
from unibus.client._config.identity_file import load_identity
from unibus.client._config.profiles import known_node_urls, tls_context_for
from unibus.client._http.health import NodeHealth, check_node
from unibus.crypto.invites import read_token
from unibus.errors import ConstraintError, ForbiddenError, UnibusError

HEALTH_TIMEOUT = 3.0  # seconds
routes = RouteTable()


@routes.get("/api/users", Audience.PAIRED)
async def _list_users(call: Call) -> list[UserView]:
    return user_views(call.client, call.session.preferences.page.verified, call.session.describe_local_keys())


class _AdminChange(Params):
    recovery_code: str | None = None


class _User(_AdminChange):
    handle: str


def _require_local_page(call: Call, action: str) -> None:
    if call.paired:
        raise ForbiddenError(f"a browser cannot {action}: use a shell on the server, or unibus ui on your computer")


@routes.post("/api/directory/revoke_user", Audience.ADMINISTRATOR, revokes=True)
async def _revoke_user(call: Call, params: _User) -> Revocation:
    if params.recovery_code is not None:
        _require_local_page(call, "use the recovery code")
    if call.paired:
        return await revoke_member(call, params.handle)
    return await call.client.admin.revoke_user(params.handle, recovery_code=params.recovery_code)


async def revoke_member(call: Call, handle: str) -> Revocation:
    """Revoke a user without the recovery code, and announce it."""
    await call.client.users()
    user = call.client.find_user(handle)
    is_gateway = user.handle in {GATEWAY_NAME, find_gateway_handle(call.client)}
    if user.role != "member" or user.id == call.client.user_id or is_gateway:
        _require_local_page(call, f"revoke {user.handle}, on whom the server may depend")
    was_active = user.id not in call.client.admin.directory.revoked_users
    try:
        return await call.client.admin.revoke_user(user.id)
    except RecoveryCodeRequiredError as error:
        advice = f"remove them from your rooms, and run unibus user revoke {user.handle} on the server"
        raise ForbiddenError(f"more revocations today need the recovery code: {advice}") from error
    finally:
        if was_active and user.id in call.client.admin.directory.revoked_users:  # also if a later step has failed
            call.announce(f"revoked {user.handle}")


class _HostedUser(Params):
    handle: str


@routes.get("/api/hosted", Audience.ADMINISTRATOR)
async def _list_hosted_users(call: Call) -> list[str]:
    invites = call.client.admin.directory.invites
    keys = [profile.identity.stem for profile in hosted_profiles(call.profile)]
    return [str(invites[key].handle) for key in keys if key in invites]


@routes.post("/api/hosted/reset", Audience.ADMINISTRATOR, revokes=True)
async def _reset_hosted_user(call: Call, params: _HostedUser) -> dict[str, str]:
    pairings = find_hosted(call.profile, params.handle)[1]
    if call.client.find_user(params.handle).role != "member":  # an older program can make a hosted user an admin
        _require_local_page(call, f"reset {params.handle}, who is an admin")
    created = Creation(kind="reset", id=params.handle)
    try:
        with call.admit():
            call.announce(f"reset {params.handle}, and got a link to their account", created)
    except UnibusError as error:
        sign_out_hosted(call, params.handle)
        raise ConstraintError(f"{params.handle} is signed out, but has no new link, because {error.message}") from error
    _, link = pairings.reset(by=call.client.user.handle)
    return {"link": link, "qr_code": draw_qr_code(link)}


def sign_out_hosted(call: Call, handle: str) -> None:
    """Sign out all browsers of a hosted user, and leave them no link."""
    pairings = find_hosted(call.profile, handle)[1]
    had_browsers = bool(pairings.browsers())
    pairings.reset(by=call.client.user.handle)
    pairings.cancel_links()
    if had_browsers:
        call.announce(f"signed out all browsers of {handle}")


class _UserRole(_User):
    role: Role


@routes.post("/api/directory/set_role")
async def _set_role(call: Call, params: _UserRole) -> None:
    await call.client.admin.set_role(params.handle, params.role, recovery_code=params.recovery_code)


@routes.get("/api/invites", Audience.ADMINISTRATOR)
async def _list_invites(call: Call) -> list[InviteView]:
    invites = await call.client.admin.invites()
    return [invite_view(invite, find_invite_status(call.profile, invite)) for invite in reversed(invites)]


class _NewInvite(_AdminChange):
    role: Role
    ttl: int
    handle: str | None = None
    url: Address | None = None
    rooms: tuple[str, ...] = ()


@routes.post("/api/invites", Audience.ADMINISTRATOR)
async def _create_invite(call: Call, params: _NewInvite) -> DeviceTokenView:
    if params.role != "member" or params.recovery_code is not None:
        _require_local_page(call, "invite anyone but a member, or use the recovery code")
    if params.ttl > LINK_TTL:
        _require_local_page(call, "make an invite that lasts over seven days")
    token = await call.client.admin.invite_user(
        params.role, ttl=params.ttl, handle=params.handle, url=params.url or None, recovery_code=params.recovery_code
    )
    call.announce(_describe_invite(call, params.handle, params.rooms), Creation(kind="invite", id=token.id))

    def remember_rooms(preferences: Preferences) -> None:
        preferences.page.invite_rooms[token.id] = list(params.rooms)

    if params.rooms:
        await call.session.save_preferences(remember_rooms)
    return device_token_view(token)


def _describe_invite(call: Call, handle: str | None, room_ids: Iterable[str]) -> str:
    labels = [feed.label for room_id, feed in call.session.feeds.items() if room_id in room_ids]
    action = f"invited {handle or 'someone'}"
    return f"{action} to {', '.join(labels)}" if labels else action


class _NewLink(Params, str_strip_whitespace=True):
    handle: str
    via: Address
    rooms: tuple[str, ...] = ()


def _choose_host(call: Call, via: str) -> URL:
    """A browser can name only this site, or it could make the server send requests to its private network."""
    host = parse_origin(via)
    if str(host) != call.request.app.get(PUBLIC_ORIGIN):
        _require_local_page(call, "invite through another site")
    if call.paired and TAKE_TOKEN not in call.request.app:
        raise ConstraintError("this site does not host users: start it with --host-users")
    return host


@routes.post("/api/invites/describe_link", Audience.ADMINISTRATOR)
async def _describe_link(call: Call, params: _NewLink) -> list[str]:
    return describe_link(params.handle, _choose_host(call, params.via), await open_own_rooms(call.client, params.rooms))


@routes.post("/api/invites/create_link", Audience.ADMINISTRATOR)
async def _create_link(call: Call, params: _NewLink) -> dict[str, object]:
    rooms = await open_own_rooms(call.client, params.rooms)
    host = _choose_host(call, params.via)
    if earlier := await _find_dead_link(call, params.handle, host):
        link, problems = await _replace_link(call, earlier, rooms)
        created = Creation(kind="reset", id=params.handle)
    else:
        take_token = call.request.app.get(TAKE_TOKEN)
        link, problems = await create_link(call.client, params.handle, host, rooms, take_token=take_token)
        created = Creation(kind="invite", id=read_token(link.partition("#invite=")[2]).id)
    call.announce(_describe_invite(call, params.handle, [room.id for room in rooms]), created)
    return {"link": link, "qr_code": draw_qr_code(link), "problems": problems}


async def _find_dead_link(call: Call, handle: str, host: URL) -> Invite | None:
    """Return the invite of a member who is hosted here, if their link was withdrawn or has expired unopened."""
    if not any(user.handle == handle and user.role == "member" for user in await call.client.users()):
        return None
    for invite in call.client.admin.directory.invites.values():
        if (invite.handle, invite.host, invite.state) == (handle, str(host), "used"):
            state = find_invite_status(call.profile, invite).state
            if state == "open":
                raise ConstraintError(f"the link for {handle} is still open: withdraw it under Invites first")
            return invite if state in {"withdrawn", "expired"} else None
    return None


async def _replace_link(call: Call, invite: Invite, rooms: list[Room]) -> tuple[str, list[str]]:
    """Return a new link to an account that nobody has used, and what went wrong. A handle cannot join twice."""
    handle = str(invite.handle)
    chosen = {room.id for room in rooms}
    problems = []
    for room in await call.client.rooms():
        if room.id in chosen or handle not in room.members | room.invited:
            continue
        if room.role == "owner" and not room.is_direct:
            await room.remove(handle)  # the earlier invite's choice, which may be why it was withdrawn
        else:
            problems.append(f"{handle} is also in {room.name}, so whoever opens this link can read that room")
    problems += await add_to_rooms(handle, [room for room in rooms if handle not in room.members])
    pairings = HostedPairings(hosted_profile(call.profile, invite.id))
    _, link = pairings.reset(by=call.client.user.handle, lifetime=LINK_TTL)
    return link, problems


@routes.post("/api/invites/{invite}/withdraw", Audience.ADMINISTRATOR, revokes=True)
async def _withdraw_invite(call: Call) -> None:
    invite = call.client.admin.directory.invites.get(call.path("invite"))
    if invite is None or invite.role != "member":
        _require_local_page(call, "withdraw anything but a member's invite")
    was_open = invite is not None and find_invite_status(call.profile, invite).state == "open"
    if invite is None or not cancel_open_link(call.profile, invite):
        await call.client.admin.withdraw_invite(call.path("invite"))
    if invite and was_open:
        call.announce(f"withdrew the invite for {invite.handle or 'someone'}")


async def _check_nodes(call: Call) -> list[NodeHealth]:
    """Ask every node for its health. Before the first connection, ask the nodes that the profile remembers."""
    try:
        client = call.client
    except UnreachableError:
        profile = call.profile
        tls = tls_context_for(profile)
        identity = partial(load_identity, profile.identity)
        urls = known_node_urls(profile)
        return await asyncio.gather(*(check_node(url, HEALTH_TIMEOUT, tls, identity) for url in urls))
    return await client.admin.health(timeout=HEALTH_TIMEOUT)


@routes.get("/api/nodes")
async def _list_nodes(call: Call) -> list[NodeView]:
    names = call.session.node_names
    results = await _check_nodes(call)
    names |= {result.url: result.health.node for result in results if result.health}
    nodes = node_views(results, names)
    names |= {node.url: node.name for node in nodes if node.url}  # the other nodes may have named a dead one
    return nodes


@routes.get("/api/storage")
async def _list_room_storage(call: Call) -> list[RoomStorageView]:
    return [room_storage_view(room) for room in await call.client.admin.room_usage()]
