"""Does what the pairing file says is left to do, so that neither a restart nor an outage loses it."""

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial

from unibus._util.tasks import cancel_tasks
from unibus.apps.pager.notice import Notice
from unibus.apps.pager.phones.activity import Activity
from unibus.apps.pager.phones.announcements import plan_push
from unibus.apps.pager.phones.check import PhoneCheck
from unibus.apps.pager.phones.delivery import EXPIRED, encode
from unibus.apps.pager.phones.journal import Entry, list_news
from unibus.apps.pager.phones.pairing import Browser, FormerBrowser, Pairings
from unibus.apps.pager.phones.webpush import PushSender, Subscription
from unibus.apps.ui.routes.leftovers import cancel_unused
from unibus.apps.ui.session.session import Session
from unibus.errors import NotFoundError, UnibusError

RETRY_DELAY = 5.0  # seconds
_log = logging.getLogger(__name__)


class FollowUp:
    """Pushes announcements and phone checks, tells browsers why they were signed out, and cancels their links."""

    def __init__(self, session: Session, pairings: Pairings, sender: PushSender) -> None:
        self._session = session
        self._pairings = pairings
        self._sender = sender
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self._failing: set[str] = set()

    async def aclose(self) -> None:
        """Stop. The next start continues."""
        await cancel_tasks(*self._tasks.values())

    def update(self) -> None:
        """Start what is due and not yet running, and let pages know of new announcements."""
        for browser in self._pairings.browsers().values():
            if browser.check and browser.check.is_due(time.time()):
                self._start(f"check {browser.name}", partial(self._check, browser, browser.check))
        for former in self._pairings.former().values():
            if former.subscription:
                self._start(f"tell {former.name}", partial(self._explain, former, former.subscription))
        if self._pairings.needs_migration:
            self._start("fill the security journal", self._migrate)
        else:
            self._start("read the security journal", self._follow_journal)  # a damaged journal must not stop alerts

    async def _migrate(self) -> None:
        self._pairings.migrate()

    async def _follow_journal(self) -> None:
        try:
            last_id = self._pairings.journal.last_id()
        except UnibusError:
            self._notify_pages("unreadable")
            raise
        browsers = self._pairings.browsers().values()
        for browser in browsers:
            # `PushDelivery` reports a subscription that keeps failing, and finds out when it works again.
            if browser.subscription and not browser.problem and browser.last_pushed != last_id:
                self._start(f"announce to {browser.name}", partial(self._announce, browser, browser.subscription))
        for former in self._pairings.former().values():
            if not former.cancelled:
                self._start(f"cancel the links of {former.name}", partial(self._cancel, former))
        positions = [self._pairings.last_read(reader) for reader in (None, *browsers)]
        self._notify_pages(str(hash((last_id, *positions))) if last_id else "")

    def _notify_pages(self, version: str) -> None:
        if version != self._session.announcements:
            self._session.announcements = version
            self._session.changes.notify()

    def _start(self, name: str, job: Callable[[], Awaitable[None]]) -> None:
        if name not in self._tasks:
            self._tasks[name] = self._session.tasks.spawn(self._run(name, job), name)

    async def _run(self, name: str, job: Callable[[], Awaitable[None]]) -> None:
        try:
            await job()
            self._failing.discard(name)
        except UnibusError as error:
            if name not in self._failing:
                self._failing.add(name)
                _log.warning("cannot %s yet: %s", name, error.message)
            await asyncio.sleep(RETRY_DELAY)
        except Exception as error:  # noqa: BLE001 - `update` starts the job again, if the job is still due
            self._session.tasks.report(name, error)
            await asyncio.sleep(RETRY_DELAY)
        finally:
            del self._tasks[name]

    async def _announce(self, browser: Browser, subscription: Subscription) -> None:
        last_id = self._pairings.journal.last_id()
        news = list_news(self._pairings.journal.entries(), browser.last_pushed, browser.id)
        if not news:
            self._pairings.update(browser.id, last_pushed=last_id)
            return
        push = plan_push(news, browser, self._pairings.browsers(), time.time())
        # The page still shows the entries if the subscription has expired.
        if push.notice:
            with suppress(NotFoundError):
                await self._push(subscription, push.notice)
        self._pairings.update(browser.id, last_pushed=last_id, sounded_at=push.sounded_at)

    async def _check(self, browser: Browser, check: PhoneCheck) -> None:
        """Try once, unlike for an alert, so that the page can show what the push service responded."""
        record = partial(self._pairings.update_check, browser.id, check.id)
        subscription = browser.subscription
        if subscription is None:
            record(error="this browser was not subscribed")
            return
        if not record(sent_at=time.time()):
            return
        notice = check.to_notice()
        data = encode(notice, self._sender.origin, wake_worker=True)
        try:
            status = await self._sender.send(subscription, data, notice.priority)
        except UnibusError as error:
            _log.warning("phone check of %s: %s", browser.name, error.message)
            current = self._pairings.browsers().get(browser.id)
            if isinstance(error, NotFoundError) and current and current.subscription == subscription:
                self._pairings.update(browser.id, subscription=None, problem=EXPIRED)  # its page subscribes again
            record(error=error.message)
        else:
            record(status=status)

    async def _explain(self, browser: FormerBrowser, subscription: Subscription) -> None:
        self._pairings.update_former(browser.id, subscription=None)  # once is enough: its page says the same
        with suppress(UnibusError):
            await self._push(subscription, Notice("", "Alerts no longer arrive here", browser.reason, "signed out"))

    async def _cancel(self, browser: FormerBrowser) -> None:
        profile = self._session.account.profile
        creations = self._list_creations(browser)
        if profile:
            await cancel_unused(self._session, profile, creations)
        if self._list_creations(browser) == creations:  # its last request may have ended meanwhile
            self._pairings.update_former(browser.id, cancelled=True)

    def _list_creations(self, browser: FormerBrowser) -> list[Entry]:
        return Activity(self._pairings.journal.entries()).list_creations(browser.id)

    async def _push(self, subscription: Subscription, notice: Notice) -> None:
        await self._sender.send(subscription, encode(notice, self._sender.origin), notice.priority, None)
