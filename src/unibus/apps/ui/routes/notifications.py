"""A room's notifications."""

from unibus.apps.ui.preferences import NotificationLevel
from unibus.apps.ui.routes.table import Call, Params, RouteTable
from unibus.apps.ui.views.notifications import NotificationView

routes = RouteTable()


@routes.post("/api/rooms/{room}/notifications/take")
async def _take(call: Call) -> list[NotificationView]:
    return call.feed.notifications.take()


class _Level(Params):
    level: NotificationLevel


@routes.post("/api/rooms/{room}/notifications/set_level")
async def _set_level(call: Call, params: _Level) -> None:
    call.session.preferences.notification_levels[call.room.id] = params.level
