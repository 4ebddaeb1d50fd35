"""Shows every user how the sources in their rooms are doing. `sources.py` has the administrators' controls."""

import time
from contextlib import suppress

from unibus import Room
from unibus._machine.server_layout import GATEWAY_NAME
from unibus.apps._sources.management import LocalGateway
from unibus.apps._sources.visibility import Membership, select_visible
from unibus.apps.pager.self_test.verdict import UNREADABLE, Evidence, find_failure
from unibus.apps.ui.routes.table import Audience, Call, Params, RouteTable
from unibus.apps.ui.views.sources import ManagementView, management_view
from unibus.apps.ui.views.status import StatusView, source_view
from unibus.client.room import joined_at
from unibus.errors import NotFoundError

STRIP_RESULTS = 30
routes = RouteTable()


class _Filter(Params):
    name: str | None = None


@routes.get("/api/status", Audience.PAIRED)
async def _describe_status(call: Call, params: _Filter) -> StatusView:
    """List all sources, or the named one with its whole history. A hidden source is left out like a missing one."""
    gateway = LocalGateway.find(call.client.id)
    if gateway is None:
        return _describe_missing_gateway(call)
    problem = await _find_problem(call, gateway)  # first, because the user can be removed from a room meanwhile
    gateway_user = gateway.find_user(call.client)
    feeds = {room_id: feed for room_id, feed in call.session.feeds.items() if feed.room.role}
    memberships = {room_id: _to_membership(feed.room) for room_id, feed in feeds.items()}
    tokens = [token for token in gateway.tokens.list() if params.name in {None, token.name}]
    visible = select_visible(tokens, gateway.report, memberships, time.time())
    status = gateway.status.load()
    sources = [source_view(source, feeds, gateway_user.id, status) for source in visible]
    for source in sources:
        if problem and source.state != "archived":  # the room's log says so, whatever the gateway does
            source.state = "unknown"
        if params.name is None:
            source.results = [result for result in source.results if result.outcome != "start"][-STRIP_RESULTS:]
    if not call.is_administrator:
        return StatusView(gateway="here", problem=problem if sources else None, sources=sources)
    management = management_view(tokens, {source.name for source in sources}, gateway_user, feeds, status.lost_rooms)
    return StatusView(gateway="here", problem=problem, sources=sources, management=management)


def _describe_missing_gateway(call: Call) -> StatusView:
    with suppress(NotFoundError):
        call.client.find_user(GATEWAY_NAME)
        return StatusView(gateway="elsewhere")
    return StatusView(gateway="none", management=ManagementView() if call.is_administrator else None)


def _to_membership(room: Room) -> Membership:
    return Membership(joined_at(room), shares_history=room.history_policy == "shared", max_age=room.retention.max_age)


async def _find_problem(call: Call, gateway: LocalGateway) -> str | None:
    """Say why the gateway's files may be out of date. A page shows that at once, although a notification waits."""
    session = call.session
    gateway_problem = await gateway.probe(ignore_lost_rooms=True)
    failure = session.find_failure()
    if failure and failure.cause == UNREADABLE.cause:  # that affects only the sources of one room
        failure = None
    if failure is None and session.probes and session.probes.evidence:  # a hosted user is paged for fewer causes
        failure = find_failure(Evidence(server=session.probes.evidence))
    if failure is None and gateway_problem is None:
        return None
    if session.hosted:
        return "Alerts cannot arrive. Tell the person who runs the server."
    if failure:
        return f"{failure.title}. {failure.detail}"
    return "The gateway is not running, or cannot deliver. Run unibus doctor on its machine."
