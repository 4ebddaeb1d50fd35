"""Guards the listener that a proxy publishes, on which a paired browser can chat and nothing more.

Its requests come from loopback too, so only the listener tells them from local ones. See decision 0079.
"""

import asyncio
import logging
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
from unibus.apps._web import mark_authenticated
from unibus.apps.ui.notifications.notice import describe_outage
from unibus.apps.ui.phones.delivery import PushDelivery
from unibus.apps.ui.phones.pairing import Browser, Pairings
from unibus.apps.ui.phones.webpush import PushSender, Subscription
from unibus.apps.ui.routes import routes
from unibus.apps.ui.routes.table import BROWSER
from unibus.apps.ui.session import Session
from unibus.errors import KeyStoreError, UnibusError

COOKIE = "__Host-unibus"  # with this prefix, a sibling subdomain cannot set it
PAGE_HEADER = "X-Requested-With"  # no other origin can send it, even one that gets the cookie sent along
ATTEMPT_RATE, ATTEMPT_BURST = 0.1, 10  # codes per second and address, or subscriptions per second and browser
# In seconds.
COOKIE_LIFETIME = 400 * 86400  # the most that browsers allow
COOKIE_RENEWAL = 30 * 86400  # other responses omit the cookie, so that one that goes astray does not give it away
LAST_USE_PRECISION = 60
POLL_INTERVAL = 0.2
_ALLOWED = {
    "GET": """
        events users devices/revoked rooms/{room} rooms/{room}/changes rooms/{room}/topic
        rooms/{room}/older rooms/{room}/around rooms/{room}/newer rooms/{room}/search rooms/{room}/frames/{position}
        rooms/{room}/messages/{id} rooms/{room}/messages/{id}/body rooms/{room}/messages/{id}/source
        rooms/{room}/messages/{id}/data rooms/{room}/files/{blob} rooms/{room}/items attention
    """,
    "POST": """
        preview direct invitations/{room}/accept invitations/{room}/decline preferences/set_theme
        rooms/{room}/messages rooms/{room}/messages/{id}/delete rooms/{room}/files
        rooms/{room}/read rooms/{room}/visit rooms/{room}/notifications/set_level
    """,
}
_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class PublicOptions:
    """Where to serve paired browsers.

    Attributes:
        origin: The proxy's, such as `https://chat.example.org`.
        port: On loopback.
        push_services: The origins of push services that may have a private address or another port than 443.
    """

    origin: str
    port: int
    push_services: Collection[URL] = ()


class PublicAccess:
    """Pairs and authenticates browsers, and ends their requests and pushes when they are unpaired."""

    def __init__(self, session: Session, pairings: Pairings, sender: PushSender) -> None:
        self._session = session
        self._pairings = pairings
        self._sender = sender
        self._origin = sender.origin
        self._delivery = PushDelivery(session, pairings, sender)
        self._attempts = TokenBuckets(ATTEMPT_RATE, ATTEMPT_BURST, max_keys=10_000)
        self._in_flight: dict[asyncio.Transport | None, str] = {}  # browser ids

    def routes(self) -> list[web.RouteDef]:
        """Return the whole API of this listener."""
        return [
            web.post("/api/pair", self._pair, name="pair"),
            web.get("/api/session", self._resume),
            web.post("/api/subscribe", self._subscribe),
            *(route for route in routes if route.path.removeprefix("/api/") in _ALLOWED[route.method].split()),
        ]

    @web.middleware
    async def guard(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        """Admit anyone to the page's files, and only that page to the API. A stranger's body is never read."""
        if not request.path.startswith("/api/"):
            return await handler(request)
        origin = request.headers.get(hdrs.ORIGIN, self._origin if request.method == "GET" else None)
        if origin != self._origin or PAGE_HEADER not in request.headers:
            raise web.HTTPForbidden(text=f"this server answers only its own page at {self._origin}")
        self._follow_device()
        if request.match_info.route.name == "pair":
            return await handler(request)
        if (browser := self._pairings.find(request.cookies.get(COOKIE, ""))) is None:
            raise web.HTTPUnauthorized(text="this browser is not paired")
        mark_authenticated(request)
        self._require_recovery_code()
        if abs(time.time() - (browser.used_at or 0)) > LAST_USE_PRECISION:
            with suppress(KeyStoreError):  # a full disk must not lock the user out
                self._pairings.update(browser.id, used_at=time.time())
        request[BROWSER], transport = browser, request.transport
        self._in_flight[transport] = browser.id
        try:
            return await handler(request)
        finally:
            self._in_flight.pop(transport, None)

    async def run(self) -> None:
        """Until cancelled, push to the paired browsers and disconnect all others."""
        reported = ""
        async with aclosing(self._delivery):
            while True:
                paired: Mapping[str, Browser] = {}
                try:
                    self._follow_device()
                    self._delivery.update(paired := self._pairings.browsers())
                except UnibusError as error:
                    if error.message != reported:
                        _log.warning("no phone is served: %s", reported := error.message)
                for transport, browser in self._in_flight.items():
                    if transport and browser not in paired:
                        transport.abort()  # which cancels the handler
                await asyncio.sleep(POLL_INTERVAL)

    def _follow_device(self) -> None:
        if self._session.account.rejected:
            self._delivery.send_last(
                self._pairings.bind(None), describe_outage("The device that serves this phone was revoked")
            )
        with suppress(UnreachableError):  # before the first connection, there is nothing to read
            self._pairings.bind(self._session.client.devices.current.id)

    def _require_recovery_code(self) -> None:
        try:
            client = self._session.client
        except UnreachableError:
            return
        if client.devices.recovery_key is None:
            raise UnreachableError("phones are served only for a user with a recovery code: run unibus recovery new")

    def _charge(self, key: str) -> None:
        if delay := self._attempts.acquire_or_delay(key, time.monotonic()):
            raise web.HTTPTooManyRequests(text=f"too many attempts: try again in {delay + 1:.0f} s")

    async def _pair(self, request: web.Request) -> web.Response:
        # The proxy appends the last address. With one limit for all, a stranger could keep the user from pairing.
        forwarded = ",".join(request.headers.getall(hdrs.X_FORWARDED_FOR, ()))
        self._charge(address_key(forwarded.rpartition(",")[2].strip()) or "")
        self._pairings.bind(self._session.client.devices.current.id)  # raises before the first connection
        if (token := self._pairings.redeem(request.headers.get("X-Pairing-Code", ""))) is None:
            raise web.HTTPUnauthorized(text="this code is wrong, used or expired: create a new one")
        return _with_cookie(token, {})

    async def _resume(self, request: web.Request) -> web.Response:
        browser, token = request[BROWSER], request.cookies[COOKIE]
        session = {
            "name": browser.name,
            "stash_key": hash_secret(f"stash {token}"),
            "push_key": self._sender.public_key,
            "endpoint": browser.subscription and browser.subscription.endpoint,
            "problem": browser.problem,
        }
        if time.time() - (browser.renewed_at or browser.code_expires_at) > COOKIE_RENEWAL:
            with suppress(KeyStoreError):  # a later visit renews it
                self._pairings.update(browser.id, renewed_at=time.time())
                return _with_cookie(token, session)
        return web.json_response(session)

    async def _subscribe(self, request: web.Request) -> web.Response:
        browser: Browser = request[BROWSER]
        self._charge(browser.id)  # each attempt posts to a URL of the caller's choice
        subscription = Subscription.model_validate_json(await request.read()).without_unknown()
        await self._delivery.confirm(subscription)
        self._pairings.update(browser.id, subscription=subscription, problem=None)
        self._delivery.update(self._pairings.browsers())
        return web.json_response({})


def _with_cookie(token: str, body: object) -> web.Response:
    response = web.json_response(body)
    response.set_cookie(COOKIE, token, max_age=COOKIE_LIFETIME, secure=True, httponly=True, samesite="Strict")
    return response
