"""Rooms, their members and their settings. The bus enforces the permissions."""

import time

from unibus import History, Retention, RoomInvitation, RoomRole
from unibus.apps._sources.checks import own_room_name
from unibus.apps._sources.management import LocalGateway, find_gateway_handle
from unibus.apps.ui.routes.fields import RoomName
from unibus.apps.ui.routes.leftovers import member_creation
from unibus.apps.ui.routes.table import Audience, Call, Params, RouteTable
from unibus.apps.ui.views.people import user_views
from unibus.apps.ui.views.rooms import ChangeView, RoomDetailsView, change_views, room_details_view, without_keys
from unibus.client.setup.retention import describe_endangered_jobs
from unibus.errors import NotFoundError, UnibusError
from unibus.model.characters import reveal

WATCH_SECONDS = 35.0  # a tab renews this while someone uses it: see attention.js
routes = RouteTable()


class _NewRoom(Params):
    name: RoomName
    history: History = "shared"


@routes.post("/api/rooms", Audience.HOSTED)
async def _create_room(call: Call, params: _NewRoom) -> str:
    room = await call.client.create_room(params.name, params.history)
    call.session.follow(room)
    return room.id


@routes.post("/api/invitations/{room}/accept", Audience.PAIRED)
async def _accept(call: Call) -> None:
    call.session.follow(await call.client.accept(_invitation(call)))
    await call.session.refresh_invitations()


@routes.post("/api/invitations/{room}/decline", Audience.PAIRED)
async def _decline(call: Call) -> None:
    await call.client.decline(_invitation(call))
    await call.session.refresh_invitations()


def _invitation(call: Call) -> RoomInvitation:
    may_join = call.session.hosted or call.is_administrator
    for invitation in call.session.invitations:
        if invitation.room_id == call.path("room") and (invitation.name.startswith("@") or may_join):
            return invitation
    raise NotFoundError("this invitation is no longer open")


@routes.get("/api/rooms/{room}", Audience.PAIRED)
async def _get_room(call: Call) -> RoomDetailsView:
    users = user_views(call.client, call.session.preferences.page.verified, call.session.describe_local_keys())
    return room_details_view(call.room, users)


class _Visit(Params):
    watching: bool | None = None


@routes.post("/api/rooms/{room}/visit", Audience.PAIRED)
async def _visit(call: Call, params: _Visit) -> None:
    if params.watching is None:
        call.session.preferences.page.last_room = call.room.id
    else:
        call.feed.watched_until = time.monotonic() + WATCH_SECONDS if params.watching else 0


@routes.get("/api/rooms/{room}/changes", Audience.PAIRED)
async def _list_changes(call: Call) -> list[ChangeView]:
    views = change_views(call.room, await call.feed.changes(), call.client.admin.directory)
    return without_keys(views) if call.session.hosted else views


class _Member(Params):
    handle: str


class _MemberRole(_Member):
    role: RoomRole = "member"


def _name(call: Call, handle: str) -> str:
    """Return the handle of a user whom the page has named by their id."""
    user = call.client.admin.directory.users.get(handle)
    return user.handle if user else handle


def has_checks(call: Call) -> bool:
    """Return whether a check of this machine's gateway may raise its alerts in the `{room}` in the path."""
    if call.room.name == own_room_name(find_gateway_handle(call.client)):
        return True
    try:
        gateway = LocalGateway.find(call.client.id)
        tokens = gateway.tokens.list() if gateway else []
    except UnibusError:  # the gateway reports its damaged file, which must not keep an action out of the journal
        return True
    return any(token.heartbeat and token.first_room_id() == call.path("room") for token in tokens)


@routes.post("/api/direct", Audience.PAIRED)
async def _open_direct_room(call: Call, params: _Member) -> str:
    room = await call.client.direct(params.handle)
    call.session.follow(room)
    await call.session.refresh_invitations()  # this may have accepted one
    return room.id


@routes.post("/api/rooms/{room}/add", Audience.HOSTED)
async def _add_member(call: Call, params: _MemberRole) -> None:
    await call.room.add(params.handle, params.role)
    handle = _name(call, params.handle)
    call.announce(f"added {handle} to {call.feed.label} as {params.role}", member_creation(call.room.id, handle))


@routes.post("/api/rooms/{room}/set_role", Audience.HOSTED)
async def _set_role(call: Call, params: _MemberRole) -> None:
    await call.room.set_role(params.handle, params.role)
    handle = _name(call, params.handle)
    is_gateway = handle == find_gateway_handle(call.client)  # which raises no alert as a reader
    created = member_creation(call.room.id, handle) if params.role == "owner" else None  # who can let others in
    call.announce(f"made {handle} {params.role} of {call.feed.label}", created, audible=bool(created) or is_gateway)


@routes.post("/api/rooms/{room}/remove", Audience.HOSTED, revokes=True)
async def _remove_member(call: Call, params: _Member) -> None:
    await call.room.remove(params.handle)
    handle = _name(call, params.handle)
    stops_alerts = handle in {find_gateway_handle(call.client), call.client.user.handle}
    call.announce(f"removed {handle} from {call.feed.label}", audible=stops_alerts)


class _Leave(Params):
    successor: str | None = None


@routes.post("/api/rooms/{room}/leave", Audience.HOSTED)
async def _leave(call: Call, params: _Leave) -> None:
    action = f"left {call.feed.label}"
    if params.successor:
        action += f", and made {_name(call, params.successor)} its owner"
    audible = bool(params.successor) or has_checks(call)
    await call.room.leave(params.successor)
    call.announce(action, audible=audible)


@routes.get("/api/rooms/{room}/topic", Audience.PAIRED)
async def _get_topic(call: Call) -> str:
    return reveal(await call.room.topic())


class _Topic(Params):
    text: str


@routes.post("/api/rooms/{room}/set_topic", Audience.HOSTED)
async def _set_topic(call: Call, params: _Topic) -> None:
    await call.room.set_topic(" ".join(params.text.split()))


class _Retention(Params):
    max_age: int | None
    max_bytes: int | None
    confirmed: bool = False


@routes.post("/api/rooms/{room}/set_retention", Audience.HOSTED)
async def _set_retention(call: Call, params: _Retention) -> str | None:
    """Set the limits. If they endanger jobs and are not `confirmed`, return a warning instead."""
    limits = Retention(params.max_age, params.max_bytes)
    if not params.confirmed and (warning := await describe_endangered_jobs(call.room, limits)):
        return warning
    await call.room.set_retention(max_age=params.max_age, max_bytes=params.max_bytes)
    call.announce(f"changed how long {call.feed.label} keeps its messages", audible=has_checks(call))
    return None


@routes.post("/api/rooms/{room}/rotate", Audience.HOSTED, revokes=True)
async def _rotate(call: Call) -> None:
    await call.room.rotate()


@routes.post("/api/rooms/{room}/archive", Audience.HOSTED)
async def _archive(call: Call) -> None:
    await call.room.archive()
    call.announce(f"archived {call.feed.label}", audible=has_checks(call))
