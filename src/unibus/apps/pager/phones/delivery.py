"""Pushes the session's notices to each subscribed browser. One counts as delivered once a push service accepts it."""

import asyncio
import json
import logging
import time
from collections.abc import Iterable, Mapping
from contextlib import suppress
from functools import partial

from unibus._errors import UnreachableError
from unibus._util.tasks import backoff_delays, cancel_tasks
from unibus._util.text import shorten
from unibus.apps._json_file import hash_secret
from unibus.apps.pager.notice import Notice, describe_working_pushes
from unibus.apps.pager.outlet import Due, Outlet
from unibus.apps.pager.phones.pairing import Browser, Pairings
from unibus.apps.pager.phones.webpush import PushSender, Subscription
from unibus.apps.pager.session import UserSession
from unibus.errors import NotFoundError, UnibusError
from unibus.model.alerts import DEFAULT_PRIORITY, URGENT

PAYLOAD_BYTES = 1945  # 2,048 once encrypted; Firefox for Android does not receive the 4,096 that RFC 8030 promises
MAX_TITLE_LENGTH = 150
MAX_UNREAD_WITHOUT_TOPIC = 50  # Google discards all that waits for a phone once 100 pushes without a topic wait
# In seconds.
MIN_RETRY_DELAY = 1.0
MAX_RETRY_DELAY = 30.0  # a failure is lasting once this delay is reached
MAX_RETRY_AFTER = 3600.0  # that a push service may ask for
EXPIRED = "the subscription has expired: open unibus on that phone"
_OUTLET_PREFIX = "browser "
_log = logging.getLogger(__name__)


def encode(notice: Notice, origin: str, *, wake_worker: bool = False, waiting: int | None = None) -> bytes:
    """Return a declarative push message of exactly `PAYLOAD_BYTES`, so that its size reveals nothing.

    See https://w3c.github.io/push-api/#declarative-push-message. Safari shows such a message without running the
    service worker, unless `wake_worker` is set. `waiting` becomes the number on the app's icon.
    """
    notification: dict[str, object] = {
        "title": shorten(notice.title, MAX_TITLE_LENGTH),
        "navigate": f"{origin}/{notice.route}",
        "tag": hash_secret(notice.tag)[:32],  # a sender chooses its length, and could make every push fail
        "timestamp": max(0, int(notice.at * 1000)),
        "silent": notice.priority < DEFAULT_PRIORITY,
        "requireInteraction": notice.priority == URGENT,
    }
    # worker.js orders pushes by `pushed_at`, because a message's sender chooses `timestamp`.
    members: dict[str, object] = {"web_push": 8030, "pushed_at": time.time()}
    if wake_worker:
        members["mutable"] = True
        notification["mutable"] = True  # where earlier drafts of the standard have it
    if waiting is not None:
        members["app_badge"] = waiting
        notification["app_badge"] = waiting  # where the first versions of Safari read it
    if notice.picture:  # only worker.js reads this, because a browser's own request would lack the API's header
        members["picture"] = notice.picture
    if button := notice.button:  # only worker.js reads this: a declarative push's actions can only navigate
        path = f"rooms/{button.room}/messages/{button.message}/{button.action}/{button.position}"
        members["button"] = {"label": button.label, "failure": button.failure, "path": path}
    body = shorten(notice.body, PAYLOAD_BYTES)
    while True:
        message = members | {"notification": notification | {"body": body}}
        data = json.dumps(message, ensure_ascii=False).encode(errors="replace")
        if len(data) <= PAYLOAD_BYTES or len(body) <= 1:
            return data.ljust(PAYLOAD_BYTES)
        body = shorten(body, len(body) * 9 // 10)


def _choose_topic(due: Due, subscription: Subscription, outlet: Outlet) -> str | None:
    """Return a topic if the push may replace one that still waits for the phone, and may itself be held back."""
    notification = due.notification
    if notification is None or not notification.merged:
        return None
    if notification.kind == "mention" or due.notice.priority > DEFAULT_PRIORITY:
        return None
    if subscription.may_throttle_topics and outlet.count_unread() < MAX_UNREAD_WITHOUT_TOPIC:
        return None
    return due.notice.tag


class PushDelivery:
    """Runs one outlet for each subscribed browser, until `aclose`."""

    def __init__(self, session: UserSession, pairings: Pairings, sender: PushSender) -> None:
        self._session = session
        self._pairings = pairings
        self._sender = sender
        self._running: dict[tuple[str, Subscription], asyncio.Task[None]] = {}
        self._tasks: set[asyncio.Task[None]] = set()

    async def aclose(self) -> None:
        """Stop pushing."""
        await cancel_tasks(*self._tasks)
        self._running.clear()

    def update(self, browsers: Mapping[str, Browser]) -> None:
        """Push to exactly these browsers. One whose subscription has expired keeps its cursors for the next."""
        subscribed = {(key, browser.subscription) for key, browser in browsers.items() if browser.subscription}
        for key in self._running.keys() - subscribed:
            self._running.pop(key).cancel()
        for key in subscribed - self._running.keys():
            outlet = Outlet(self._session, _OUTLET_PREFIX + key[0], replaces=not key[1].is_apple)
            self._running[key] = self._track(
                self._session.tasks.supervise(partial(self._deliver, outlet, *key), "push")
            )
        records = self._session.preferences.deliveries.destinations
        for name in list(records):
            if name.startswith(_OUTLET_PREFIX) and name.removeprefix(_OUTLET_PREFIX) not in browsers:
                del records[name]
        problems = [(_OUTLET_PREFIX + item.id, item.name, item.problem) for item in browsers.values() if item.problem]
        if problems != self._session.status.phone_problems:
            self._session.status.phone_problems = problems
            self._session.changes.notify()

    async def confirm(self, subscription: Subscription) -> None:
        """Prove that a new subscription works, to the user too. Raises like `PushSender.send`."""
        body = f"Notifications are on. {self._session.describe_silenced()}".rstrip()
        await self._send(subscription, Notice("", "unibus", body, "subscribed"))

    def send_last(self, browsers: Iterable[Browser], notice: Notice) -> None:
        """Try once to tell browsers why they get no more pushes."""

        async def send(subscription: Subscription) -> None:
            with suppress(UnibusError):
                await self._send(subscription, notice)

        for subscription in filter(None, (browser.subscription for browser in browsers)):
            self._track(self._session.tasks.spawn(send(subscription), "last push"))

    def _track(self, task: asyncio.Task[None]) -> asyncio.Task[None]:
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    async def _send(
        self, subscription: Subscription, notice: Notice, topic: str | None = None, waiting: int | None = None
    ) -> None:
        data = encode(notice, self._sender.origin, waiting=waiting)
        await self._sender.send(subscription, data, notice.priority, topic)

    async def _deliver(self, outlet: Outlet, key: str, subscription: Subscription) -> None:
        backoff = backoff_delays(MIN_RETRY_DELAY, MAX_RETRY_DELAY, jitter=False)
        retry_at = 0.0
        while True:
            delay = next(backoff)
            try:
                due = await outlet.next()
                if (remaining := retry_at - time.monotonic()) > 0:
                    delay = remaining
                elif key in self._pairings.browsers():  # `update` can lag behind a command
                    notice = due.notice
                    if notice.tag == _OUTLET_PREFIX + key:  # its own problem, which ends if this push is accepted
                        notice = describe_working_pushes()
                    topic = _choose_topic(due, subscription, outlet)
                    await self._send(subscription, notice, topic, self._session.count_waiting())
                    outlet.acknowledge(due)
                    self._record(key, subscription, None)
                    backoff = backoff_delays(MIN_RETRY_DELAY, MAX_RETRY_DELAY, jitter=False)
                    continue
            except NotFoundError as error:
                _log.warning("cannot push: %s", error.message)
                self._record(key, subscription, EXPIRED, expired=True)
            except Exception as error:  # noqa: BLE001 - nobody would notice that alerts have stopped
                outlet.record_failure()
                problem = error.message if isinstance(error, UnibusError) else f"internal error {error!r}"
                if isinstance(error, UnreachableError):
                    delay = max(delay, min(error.retry_after or 0, MAX_RETRY_AFTER))
                    retry_at = time.monotonic() + delay
                if delay >= MAX_RETRY_DELAY:
                    self._record(key, subscription, f"{problem}; the push will be retried")
            await asyncio.sleep(min(delay, MAX_RETRY_DELAY))  # the outlet must see problems begin and end

    def _record(self, key: str, subscription: Subscription, problem: str | None, *, expired: bool = False) -> None:
        with suppress(UnibusError):  # a full disk must not stop alerts, or repeat them
            browser = self._pairings.browsers().get(key)
            if browser and browser.subscription == subscription and browser.problem != problem:
                _log.warning("push to %s: %s", browser.name, problem or "working again")
                self._pairings.update(key, problem=problem, subscription=None if expired else subscription)
                self.update(self._pairings.browsers())
