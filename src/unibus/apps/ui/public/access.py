"""Guards the listener that a proxy publishes, on which a browser can do only what its `Audience` allows.

Its requests come from loopback too, so only the listener tells them from local ones.
See docs/explanation/design/web-interface.md.
"""

import asyncio
import logging
import secrets
import time
from collections.abc import Collection, Mapping
from contextlib import aclosing, suppress
from dataclasses import dataclass

from aiohttp import hdrs, web
from aiohttp.typedefs import Handler
from yarl import URL

from unibus._errors import UnreachableError
from unibus._util.rate_limit import TokenBuckets, address_key
from unibus.apps._json_file import hash_secret
from unibus.apps._web import error_response, mark_authenticated
from unibus.apps.pager.notice import describe_outage
from unibus.apps.pager.phones.announcements import describe_redirect
from unibus.apps.pager.phones.check import CheckReport, CheckRequest, PhoneCheck
from unibus.apps.pager.phones.delivery import PushDelivery
from unibus.apps.pager.phones.journal import Level
from unibus.apps.pager.phones.pairing import Browser, Pairings
from unibus.apps.pager.phones.webpush import PushSender, Subscription
from unibus.apps.ui.public.follow_up import FollowUp
from unibus.apps.ui.routes import routes
from unibus.apps.ui.routes.table import BROWSER, PAIRINGS, SESSION, Audience, allow, audience_of
from unibus.apps.ui.session.session import Session
from unibus.errors import KeyStoreError, NotFoundError, UnibusError

COOKIE = "__Host-unibus"  # with this prefix, a sibling subdomain cannot set it
# A cookie of http://localhost would go to every port, so there the page stores the token, and sends it as a bearer.
SESSION_HEADER = "Unibus-Session"
STORED_COOKIE = "unibus"  # `resume` moves a token that a browser has stored in this cookie to the page
PAGE_HEADER = "X-Requested-With"  # no other origin can send it, even one that gets the cookie sent along
ATTEMPT_RATE = 0.1  # per second: codes by address, subscriptions and phone checks by browser, uses by invite link
ATTEMPT_BURST = 10
# In seconds.
COOKIE_LIFETIME = 400 * 86400  # the most that browsers allow
COOKIE_RENEWAL = 30 * 86400  # other responses omit the cookie, so that one that goes astray does not give it away
LAST_USE_PRECISION = 60
POLL_INTERVAL = 1.0  # ends an unpaired browser's idle requests; new requests, pushes and changes check the file too
_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class PublicOptions:
    """Where to serve paired browsers.

    Attributes:
        origin: The proxy's, such as `https://chat.example.org`.
        port: On loopback.
        push_services: The origins of push services that may have a private address or another port than 443.
        host_users: For how many people this process may hold the keys.
        in_server: Whether it is part of a whole server, with the node and the gateway at the same origin.
    """

    origin: str
    port: int
    push_services: Collection[URL] = ()
    host_users: int = 0
    in_server: bool = False


class PublicAccess:
    """One user's browsers. It ends their requests and pushes when they are unpaired."""

    def __init__(self, session: Session, pairings: Pairings, sender: PushSender) -> None:
        self.session = session
        self.pairings = pairings
        self._sender = sender
        self._delivery = PushDelivery(session, pairings, sender)
        self._follow_up = FollowUp(session, pairings, sender)
        self._attempts = TokenBuckets(ATTEMPT_RATE, ATTEMPT_BURST, max_keys=10_000)
        self._in_flight: dict[asyncio.Transport | None, str] = {}  # browser ids

    def find(self, token: str) -> Browser | None:
        """Look up a browser by its session token."""
        self._follow_device()
        return self.pairings.find(token)

    async def handle(self, request: web.Request, handler: Handler, browser: Browser) -> web.StreamResponse:
        """Run a request of one of these browsers."""
        mark_authenticated(request)
        if abs(time.time() - (browser.used_at or 0)) > LAST_USE_PRECISION:
            with suppress(KeyStoreError):  # a full disk must not lock the user out
                self.pairings.update(browser.id, used_at=time.time())
        request[ACCESS] = self
        request[SESSION] = self.session
        request[BROWSER] = browser
        request[PAIRINGS] = self.pairings
        transport = request.transport
        self._in_flight[transport] = browser.id
        try:
            return await self._dispatch(request, handler)
        finally:
            self._in_flight.pop(transport, None)

    async def _dispatch(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        self._require_recovery_code()
        if audience_of(request.match_info.handler) is not Audience.PAIRED and not request[BROWSER].admin:
            raise web.HTTPNotFound
        return await handler(request)

    async def run(self) -> None:
        """Until cancelled, push to the paired browsers and disconnect all others."""
        async with aclosing(self._delivery), aclosing(self._follow_up):  # pushes continue if that task fails
            await self.session.tasks.supervise(self._follow_changes, "follow pairings")

    async def _follow_changes(self) -> None:
        reported = ""
        async with aclosing(self.session.changes.follow(POLL_INTERVAL)) as changes:
            async for _ in changes:
                paired: Mapping[str, Browser] = {}
                try:
                    paired = self._follow_pairings()
                except UnibusError as error:
                    if error.message != reported:
                        reported = error.message
                        _log.warning("phone access and push notifications are unavailable: %s", reported)
                finally:
                    self.disconnect(keep=paired)

    def _follow_pairings(self) -> Mapping[str, Browser]:
        """Apply changes to the pairing file, and return its browsers."""
        self._follow_device()
        paired = self.pairings.browsers()
        self._delivery.update(paired)
        self._follow_up.update()
        return paired

    def push_results(self) -> list[bool]:
        """Return, for each browser that wants pushes, whether they are accepted."""
        try:
            browsers = self.pairings.browsers().values()
        except UnibusError:  # no phone is served
            return [False]
        return [not browser.problem for browser in browsers if browser.subscription or browser.problem]

    def disconnect(self, keep: Collection[str] = ()) -> None:
        """End the requests of all browsers but those with these ids."""
        for transport, browser in self._in_flight.items():
            if transport and browser not in keep:
                transport.abort()  # which cancels the handler

    def _follow_device(self) -> None:
        if self.session.account.rejected and self.session.is_revoked:
            self._delivery.send_last(
                self.pairings.bind(None), describe_outage("The device that serves this phone was revoked")
            )
        with suppress(UnreachableError):  # before the first connection, there is nothing to read
            self.pairings.bind(self.session.client.devices.current.id)

    def _require_recovery_code(self) -> None:
        try:
            client = self.session.client
        except UnreachableError:
            return
        if client.devices.recovery_key is None:
            raise UnreachableError("phone access needs a recovery code, and you have none: run unibus recovery new")

    async def resume(self, request: web.Request) -> web.Response:
        """Describe the browser's session to its page."""
        browser = request[BROWSER]
        origin = self._sender.origin
        token = read_token(request, origin)
        session = {
            "name": browser.name,
            "hosted": self.session.hosted,
            "admin": browser.admin,
            "stash_key": hash_secret(f"stash {token}"),
            "push_key": self._sender.public_key,
            "endpoint": browser.subscription and browser.subscription.endpoint,
            "problem": browser.problem,
        }
        if _is_plain(origin) and STORED_COOKIE in request.cookies:
            response = with_session(origin, token, session)
            response.del_cookie(STORED_COOKIE)
            return response
        if time.time() - (browser.renewed_at or browser.code_expires_at) > COOKIE_RENEWAL:
            with suppress(KeyStoreError):  # a later visit renews it
                self.pairings.update(browser.id, renewed_at=time.time())
                return with_session(origin, token, session)
        return web.json_response(session)

    async def subscribe(self, request: web.Request) -> web.Response:
        """Save the browser's push subscription, if it works."""
        browser: Browser = request[BROWSER]
        charge(self._attempts, browser.id)  # each attempt posts to a URL of the caller's choice
        subscription = Subscription.model_validate_json(await request.read()).without_unknown()
        try:
            await self._delivery.confirm(subscription)
        except (NotFoundError, UnreachableError) as error:
            _log.warning("cannot subscribe %s: %s", browser.name, error.message)
            # A hosted user would get a general wording of the original error, without the push service's reason.
            raise web.HTTPServiceUnavailable(text=error.message) from error
        self._record_subscription(browser.id, subscription)
        self.pairings.update(browser.id, subscription=subscription, problem=None)
        self._delivery.update(self.pairings.browsers())
        return web.json_response({})

    def _record_subscription(self, browser_id: str, subscription: Subscription) -> None:
        browser = self.pairings.browsers().get(browser_id)  # it may have changed during the request
        if browser is None or browser.subscription == subscription:
            return
        journal = self.pairings.journal
        service = URL(subscription.endpoint, encoded=True).raw_host
        if browser.subscription:
            action = "redirected its notifications"
            level = Level.AUDIBLE
            self._delivery.send_last([browser], describe_redirect())
        else:
            action = "turned on notifications"
            level = Level.LISTED
            with suppress(UnibusError):
                self.pairings.update(browser.id, last_pushed=journal.last_id())  # its page shows the earlier entries
        try:
            with journal.admit(browser.id):
                journal.append(browser.build_entry(f"{action}, through {service}", level))
        except UnibusError:  # a refusal would stop this phone's alerts
            journal.append_revocation(browser.build_entry(action, level))  # a fixed text limits the entries

    async def start_check(self, request: web.Request) -> web.Response:
        """Schedule a phone check for the browser, in place of its last one. `FollowUp` sends it."""
        browser: Browser = request[BROWSER]
        charge(self._attempts, f"check {browser.id}")
        delay = CheckRequest.model_validate_json(await request.read()).delay
        check = PhoneCheck(id=secrets.token_hex(8), delay=delay, due_at=time.time() + delay)
        self.pairings.update(browser.id, check=check)
        return web.json_response({})


ACCESS = web.RequestKey("access", PublicAccess)


class PublicGuard:
    """Finds the user of each request: the `owner`, who runs this process, or one of the `hosted` users."""

    def __init__(self, owner: PublicAccess, hosted: Mapping[str, PublicAccess], origin: str) -> None:
        self._owner = owner
        self._hosted = hosted
        self._origin = origin
        self._attempts = TokenBuckets(ATTEMPT_RATE, ATTEMPT_BURST, max_keys=10_000)

    def routes(self) -> list[web.RouteDef]:
        """Return the API of this listener, except for the routes of `Host`."""

        @allow(Audience.PAIRED)
        async def resume(request: web.Request) -> web.Response:
            return await request[ACCESS].resume(request)

        @allow(Audience.PAIRED)
        async def subscribe(request: web.Request) -> web.Response:
            return await request[ACCESS].subscribe(request)

        @allow(Audience.PAIRED)
        async def start_check(request: web.Request) -> web.Response:
            return await request[ACCESS].start_check(request)

        return [
            web.post("/api/pair", self._pair),
            web.get("/api/session", resume),
            web.post("/api/subscribe", subscribe),
            web.get("/api/phone-check", _describe_check),
            web.post("/api/phone-check/start", start_check),
            web.post("/api/phone-check/report", _report_check),
            *(route for route in routes if audience_of(route.handler) is not Audience.LOCAL),
        ]

    def pushes_work(self) -> bool:
        """Return whether all of the owner's browsers get their pushes, and unless there is none, anyone's does.

        A hosted user's lost phone must not look like a dead server, which would hide a real failure.
        """
        own = self._owner.push_results()
        results = own + [result for user in self._hosted.values() for result in user.push_results()]
        return all(own) and (any(results) or not results)

    @web.middleware
    async def check(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        """Admit anyone to the page's files, and only that page to the API. A stranger's body is never read."""
        if not request.path.startswith("/api/"):
            return await handler(request)
        origin = request.headers.get(hdrs.ORIGIN, self._origin if request.method == "GET" else None)
        if origin != self._origin or PAGE_HEADER not in request.headers:
            raise web.HTTPForbidden(text=f"this server answers only its own page at {self._origin}")
        is_entrance = audience_of(request.match_info.handler) is Audience.SIGNED_OUT
        token = read_token(request, self._origin)
        for user in (*self._hosted.values(), self._owner):
            if browser := user.find(token):
                if is_entrance:  # another member's link must not switch this browser to their account
                    raise web.HTTPConflict(text="this browser is already signed in: reload the page")
                return await user.handle(request, handler, browser)
        if not is_entrance:
            return self._refuse(token)
        # The proxy appends the last address. With one limit for all, a stranger could keep the user from pairing.
        forwarded = ",".join(request.headers.getall(hdrs.X_FORWARDED_FOR, ()))
        address = address_key(forwarded.rpartition(",")[2].strip()) or ""
        charge(self._attempts, address)
        response = await handler(request)
        self._attempts.refund(address, time.monotonic())  # it was no guess, and a household shares its address
        return response

    def _refuse(self, token: str) -> web.Response:
        for user in (*self._hosted.values(), self._owner):
            with suppress(UnibusError):  # a damaged file stops only its own user
                reason = user.pairings.explain(token)
                if reason:
                    return error_response(401, "signed-out", reason)
        if self._owner.session.account.profile is None:
            return error_response(401, "not-set-up", "This server is not set up yet. Open the link that it printed.")
        raise web.HTTPUnauthorized(text="this browser is not paired")

    @allow(Audience.SIGNED_OUT)
    async def _pair(self, request: web.Request) -> web.Response:
        code = request.headers.get("X-Pairing-Code", "")
        for user in self._hosted.values():
            with suppress(UnibusError):  # a damaged file stops only its own user
                if "confirm" not in request.query and user.pairings.find_code(code):
                    return web.json_response({"handle": user.pairings.handle})  # another member may have sent it
                if token := user.pairings.redeem(code):
                    return with_session(self._origin, token, {})
        self._owner.pairings.bind(self._owner.session.client.devices.current.id)  # raises before the first connection
        token = self._owner.pairings.redeem(code)
        if token is None:
            raise web.HTTPUnauthorized(text="this code is wrong, used or expired: get a new one")
        return with_session(self._origin, token, {})


@allow(Audience.PAIRED)
async def _describe_check(request: web.Request) -> web.Response:
    browser: Browser = request[BROWSER]
    service = URL(browser.subscription.endpoint, encoded=True).raw_host if browser.subscription else None
    check = browser.check.describe(time.time()) if browser.check else None
    return web.json_response({"service": service, "check": check})


@allow(Audience.PAIRED)
async def _report_check(request: web.Request) -> web.Response:
    """Record the first report of each event. One for an earlier check is ignored."""
    report = CheckReport.model_validate_json(await request.read())
    pairings = request[ACCESS].pairings
    browser = pairings.browsers().get(request[BROWSER].id)  # it may have changed while the body was read
    member = f"{report.event}_at"
    if browser and browser.check and browser.check.id == report.id and getattr(browser.check, member) is None:
        pairings.update_check(browser.id, report.id, **{member: time.time()})
    return web.json_response({})


def route_of(request: web.Request) -> str:
    """Return the pattern of the request's route without `/api/`, such as `rooms/{room}`, or "" if it has none."""
    resource = request.match_info.route.resource
    return resource.canonical.removeprefix("/api/") if resource else ""


def charge(attempts: TokenBuckets, key: str) -> None:
    """Count an attempt, and refuse the request if there have been too many."""
    if delay := attempts.acquire_or_delay(key, time.monotonic()):
        raise web.HTTPTooManyRequests(text=f"too many attempts: try again in {delay + 1:.0f} s")


def _is_plain(origin: str) -> bool:
    return origin.startswith("http://")


def read_token(request: web.Request, origin: str) -> str:
    """Return a request's session token, or an empty text."""
    if not _is_plain(origin):
        return request.cookies.get(COOKIE, "")
    return request.headers.get(hdrs.AUTHORIZATION, "").removeprefix("Bearer ") or request.cookies.get(STORED_COOKIE, "")


def with_session(origin: str, token: str, body: object) -> web.Response:
    """Return a JSON response that signs the browser in."""
    response = web.json_response(body)
    if _is_plain(origin):
        response.headers[SESSION_HEADER] = token
    else:
        response.set_cookie(COOKIE, token, max_age=COOKIE_LIFETIME, secure=True, httponly=True, samesite="Strict")
    return response
