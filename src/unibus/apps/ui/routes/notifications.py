"""Notifications in a tab, and each room's level."""

from unibus.apps.ui.notifications.notice import Notice
from unibus.apps.ui.preferences import NotificationLevel
from unibus.apps.ui.routes.table import Call, Params, RouteTable

routes = RouteTable()


@routes.post("/api/notifications/take")
async def _take(call: Call) -> list[Notice]:
    call.session.tab_notified = True
    return call.session.local_outlet.take()


class _Level(Params):
    level: NotificationLevel


@routes.post("/api/rooms/{room}/notifications/set_level")
async def _set_level(call: Call, params: _Level) -> None:
    if call.feed.unread.level not in {"all", params.level}:  # what was silenced stays so
        call.session.preferences.notify_after[call.room.id] = call.feed.last
    call.session.preferences.notification_levels[call.room.id] = params.level
