"""Shows the notices that no tab takes: https://specifications.freedesktop.org/notification-spec/latest/.

It uses jeepney, because desktop-notifier cannot replace a notification, and leaks a connection at each attempt on a
machine that has a session bus but no desktop.
"""

import asyncio
import html
import logging
import time
from collections.abc import Callable
from dataclasses import replace
from datetime import datetime
from typing import Any

from jeepney import DBusAddress, MatchRule, message_bus, new_method_call
from jeepney.io.asyncio import DBusRouter, Proxy, open_dbus_connection
from jeepney.wrappers import unwrap_msg

from unibus._util.tasks import wait_first
from unibus.apps.pager.buttons import Button, press
from unibus.apps.pager.notice import Notice
from unibus.apps.pager.outlet import Outlet
from unibus.apps.pager.rooms.unread import MAX_COUNT
from unibus.apps.pager.session import UserSession
from unibus.errors import UnibusError
from unibus.model.alerts import DEFAULT_PRIORITY, URGENT

# In seconds.
TAB_TIMEOUT = 2.0
RETRY_INTERVAL = 10.0
CALL_TIMEOUT = 10.0
LATE = 60.0
_NAME = "org.freedesktop.Notifications"
_SERVICE = DBusAddress("/org/freedesktop/Notifications", _NAME, _NAME)
_log = logging.getLogger(__name__)


async def notify_desktop(session: UserSession, outlet: Outlet, open_route: Callable[[str], None]) -> None:
    """Run until cancelled. Without a desktop, the notices wait for a tab or for a login."""
    while True:
        try:
            await outlet.next()
            async with await open_dbus_connection() as connection, DBusRouter(connection) as router:
                desktop = _Desktop(router)
                await wait_first(desktop.show_untaken(outlet), desktop.follow_clicks(session, open_route))
        except Exception as error:  # noqa: BLE001 - a missing desktop raises anything from KeyError to EOFError
            _log.debug("cannot notify the desktop: %r", error)
        await asyncio.sleep(RETRY_INTERVAL)


class _Desktop:
    def __init__(self, router: DBusRouter) -> None:
        self._router = router
        self._shown: dict[str, tuple[int, Notice]] = {}  # by tag, with the service's number

    async def _call(self, method: str, signature: str | None = None, *arguments: object) -> Any:
        async with asyncio.timeout(CALL_TIMEOUT):
            reply = await self._router.send_and_get_reply(new_method_call(_SERVICE, method, signature, arguments))
        return unwrap_msg(reply)

    async def show_untaken(self, outlet: Outlet) -> None:
        while True:
            take_count = outlet.take_count
            waiting = outlet.refresh()
            await asyncio.sleep(TAB_TIMEOUT)
            while waiting and outlet.take_count == take_count and (due := outlet.refresh()):
                await self._show(due.notice)
                outlet.acknowledge(due)
            withdrawn = outlet.withdrawn()
            for tag in [tag for tag, (_, notice) in self._shown.items() if notice.id in withdrawn]:
                # Some services answer with an error if the user has closed it already.
                await self._router.send(new_method_call(_SERVICE, "CloseNotification", "u", self._shown.pop(tag)[:1]))

    async def _show(self, notice: Notice) -> None:
        body = notice.body
        urgent = notice.priority == URGENT
        quiet = notice.priority < DEFAULT_PRIORITY
        if time.time() - notice.at > LATE:
            body = f"{datetime.fromtimestamp(notice.at).astimezone():%d %b %H:%M}\n{body}"
        if "body-markup" in (await self._call("GetCapabilities"))[0]:
            body = html.escape(body, quote=False)
        replaced = self._shown.pop(notice.tag, [0])[0]
        hints = {"urgency": ("y", 2 if urgent else 0 if quiet else 1), "suppress-sound": ("b", quiet)}
        actions = ["default", "Open"]
        if notice.button:  # with the message's id, a click that crosses a replacement does not act on that one
            actions += [notice.button.message, notice.button.label]
        content = notice.title, body, actions, hints, 0 if urgent else -1
        [number] = await self._call("Notify", "susssasa{sv}i", "unibus", replaced, "unibus", *content)
        self._shown = dict([*self._shown.items(), (notice.tag, (number, notice))][-MAX_COUNT:])

    async def follow_clicks(self, session: UserSession, open_route: Callable[[str], None]) -> None:
        rule = MatchRule(type="signal", interface=_NAME, member="ActionInvoked")
        with self._router.filter(rule) as clicks:
            await Proxy(message_bus, self._router).AddMatch(rule)
            while click := await clicks.get():
                clicked, action = click.body
                for notice in [notice for number, notice in self._shown.values() if number == clicked]:
                    if notice.button and action == notice.button.message:
                        await self._press(session, notice, notice.button)
                    else:
                        open_route(notice.route)

    async def _press(self, session: UserSession, notice: Notice, button: Button) -> None:
        try:
            await press(button, session.feeds[button.room], session.changes)
        except UnibusError as error:
            title = f"{button.failure}: {notice.title}"
            body = f"{notice.body}\n{error.message}"
            await self._show(replace(notice, id=f"{notice.id} failed", title=title, body=body, priority=URGENT))
