"""Manages the sources of the gateway on this machine.

This process has the gateway's keys, so the bus cannot enforce anything: a user can make the gateway read or write only
where they can themselves.
"""

import time

from pydantic import Field

from unibus import Room
from unibus._machine.server_layout import GATEWAY_NAME
from unibus._util.durations import format_period
from unibus.apps._sources.checks import own_room_name
from unibus.apps._sources.enrollment import add_gateway, enroll, open_own_room
from unibus.apps._sources.kinds import find_kind, kind_of
from unibus.apps._sources.management import LocalGateway
from unibus.apps._sources.schedule import Schedule, build_schedule
from unibus.apps._sources.tokens import MAX_SOURCE_CHARS, build_token
from unibus.apps.pager.phones.journal import Creation
from unibus.apps.ui.routes.table import Audience, Call, Params, RouteTable
from unibus.apps.ui.views.devices import if_local
from unibus.apps.ui.views.sources import SetupView, setup_view
from unibus.errors import ConstraintError, ForbiddenError, InvalidInputError, NotFoundError
from unibus.model.paging import MAX_PERIOD

routes = RouteTable()


class _ScheduleFields(Params):
    period: int | None = None
    cron: str | None = None
    zone: str | None = None
    grace: int | None = None

    def to_schedule(self) -> Schedule | None:
        """Return None if all fields are empty. Raise InvalidInputError with the reason for a bad schedule."""
        if all(value is None for value in (self.period, self.cron, self.zone, self.grace)):
            return None
        zone = self.zone and self.zone.strip()  # a phone's keyboard adds a space after a word
        return build_schedule(period=self.period, cron=self.cron, zone=zone, grace=self.grace)


@routes.get("/api/sources/next_runs", Audience.ADMINISTRATOR)
async def _list_next_runs(_call: Call, params: _ScheduleFields) -> list[str]:
    schedule = params.to_schedule()
    return schedule.format_next_runs(time.time()) if schedule else []


class _NewSource(_ScheduleFields, str_strip_whitespace=True):
    name: str = Field(max_length=MAX_SOURCE_CHARS)
    room: str
    kind: str
    add_gateway: bool = False  # the user has been told that it can then read the room


@routes.post("/api/sources", Audience.ADMINISTRATOR)
async def _create_source(call: Call, params: _NewSource) -> SetupView:
    kind = find_kind(params.kind)
    schedule = params.to_schedule()
    if kind.use == "ping" and schedule is None:
        raise InvalidInputError(f"{kind.title} uses a ping URL: enter how often to expect a ping")
    room = _open_room(call, params.room, writing=kind.use != "read")
    if kind.use == "read":  # bound to its user, so that it reads no further back than they can
        token = await build_token(call.client, params.name, [room.name], [], call.client.user.handle, params.kind)
    else:
        token = await build_token(call.client, params.name, [], [room.name], None, params.kind)
    gateway = LocalGateway.find(call.client.id)
    if gateway is not None:
        gateway.check_new(token)
    if gateway is None or not room.may_read(gateway.find_user(call.client).id):
        if not params.add_gateway:
            raise ConstraintError(f"the gateway is not in {room.name}: reload the page, and agree to add it")
        gateway = await _add_gateway(call, gateway, room)
    secret, ping_url = gateway.add(token, schedule)
    access = "reads" if token.read else "sends to"
    created = Creation(kind="token", id=token.name)
    call.announce(f"created the source {token.name}, which {access} {room.name}", created, audible=bool(token.read))
    return setup_view(token, gateway.url, secret, ping_url)


async def _add_gateway(call: Call, gateway: LocalGateway | None, room: Room) -> LocalGateway:
    if room.role != "owner":
        raise ForbiddenError(
            f"only an owner of {room.name} can add the gateway to that room: ask a room owner, or choose another room"
        )
    call.announce(f"added the gateway to {room.name}", audible=True)
    if gateway is None:
        profile, _ = await enroll(call.client, call.profile, GATEWAY_NAME, [room.id])
        return LocalGateway(profile)
    await add_gateway(room, gateway.find_user(call.client).handle, gateway.profile)
    return gateway


class _Source(Params):
    name: str


class _NewSchedule(_ScheduleFields):
    name: str


@routes.post("/api/sources/expect", Audience.ADMINISTRATOR)
async def _set_schedule(call: Call, params: _NewSchedule) -> SetupView | None:
    """Return the setup with the source's ping URL, if that is new."""
    schedule = params.to_schedule()
    gateway = _require_gateway(call)
    token = gateway.tokens.get(params.name)
    room = _open_room(call, token.first_room_id(), writing=False)
    if schedule or not room.archived:  # nobody can write in an archived room, but its checks must be able to end
        _require_writable(room)
    # First, because a ping can be stored although sending it fails.
    action = f"ended the check of the source {token.name}"
    if schedule:
        action = f"set the source {token.name} to be expected {schedule.describe()}"
    call.announce(action, audible=token.heartbeat is not None)  # even a stricter schedule restarts the deadline
    if schedule is None:
        gateway.remove_check(token.name)
        return None
    ping_url = gateway.set_schedule(token.name, schedule)
    if ping_url is None:
        return None
    call.announce(f"created a ping URL for the source {token.name}", Creation(kind="token", id=token.name))
    if kind_of(token).use == "ping":
        return setup_view(token, gateway.url, secret="", ping_url=ping_url)
    hint = "Each message of this source counts. If it has nothing to send, it can request this URL instead."
    return SetupView(hint=hint, settings={"Ping URL": ping_url}, local_url=if_local(gateway.url))


class _Pause(_Source):
    seconds: int = Field(gt=0)


@routes.post("/api/sources/pause", Audience.ADMINISTRATOR)
async def _pause_check(call: Call, params: _Pause) -> None:
    if params.seconds > MAX_PERIOD:
        raise InvalidInputError("a pause can last 366 days at most")
    gateway = _require_gateway(call)
    token = gateway.require_check(params.name)
    _open_room(call, token.first_room_id(), writing=True)
    call.announce(f"paused the check of the source {token.name} for {format_period(params.seconds)}", audible=True)
    gateway.pause(token.name, time.time() + params.seconds)


@routes.post("/api/sources/resume", Audience.ADMINISTRATOR)
async def _resume_check(call: Call, params: _Source) -> None:
    gateway = _require_gateway(call)
    token = gateway.require_check(params.name)
    _open_room(call, token.first_room_id(), writing=True)
    call.announce(f"resumed the check of the source {token.name}")
    gateway.resume(token.name)


@routes.post("/api/sources/replace_secret", Audience.ADMINISTRATOR)
async def _replace_secret(call: Call, params: _Source) -> SetupView:
    """The user gets the new secret, and so must have all the access that the token has."""
    gateway = _require_gateway(call)
    token = gateway.tokens.get(params.name)
    if token.read and token.user != call.client.user_id:
        raise ForbiddenError(f"{token.name} may be able to read more than you can: revoke it, and create it again")
    for room_id in token.sending_rooms.values():
        _open_room(call, room_id, writing=True)
    call.announce(f"replaced the secret of the source {token.name}", Creation(kind="token", id=token.name))
    secret, ping_url = gateway.replace_secrets(token.name)
    return setup_view(token, gateway.url, secret, ping_url)


@routes.post("/api/sources/test", Audience.ADMINISTRATOR)
async def _send_test(call: Call, params: _Source) -> None:
    gateway = _require_gateway(call)
    _open_room(call, gateway.tokens.get(params.name).first_room_id(), writing=True)
    await gateway.send_test(params.name)


@routes.post("/api/sources/revoke", Audience.ADMINISTRATOR, revokes=True)
async def _revoke_source(call: Call, params: _Source) -> None:
    gateway = _require_gateway(call)
    token = gateway.tokens.get(params.name)
    call.announce(f"revoked the source {token.name}", audible=token.heartbeat is not None)
    gateway.tokens.revoke(token.name)


@routes.post("/api/sources/watch_gateway", Audience.ADMINISTRATOR)
async def _watch_gateway(call: Call) -> None:
    gateway = _require_gateway(call)
    handle = gateway.find_user(call.client).handle
    await open_own_room(call.client, handle, gateway.profile)
    room = await call.client.room(own_room_name(handle))
    if room.archived or handle not in room.members:
        raise ConstraintError(f"the gateway cannot ping in your room {room.name}: leave that room, and try again")


def _require_gateway(call: Call) -> LocalGateway:
    gateway = LocalGateway.find(call.client.id)
    if gateway is None:
        raise NotFoundError("there is no gateway on this machine: manage its sources where it runs")
    return gateway


def _open_room(call: Call, room_id: str, *, writing: bool) -> Room:
    feed = call.session.feeds.get(room_id)
    if feed is None or feed.room.role is None:
        raise ForbiddenError("you are not in this source's room: ask a member")
    if feed.room.name.startswith("@"):
        raise InvalidInputError("the gateway cannot join a direct room: choose another")
    if writing:
        _require_writable(feed.room)
    return feed.room


def _require_writable(room: Room) -> None:
    if room.archived:
        raise ForbiddenError(f"{room.name} is archived: revoke its sources, and create them again for another room")
    if not room.writable:
        raise ForbiddenError(f"you cannot write in {room.name}: ask a member who can")
