"""Turns typed functions into aiohttp routes, each of which declares who may use it."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass
from enum import Enum, auto
from typing import Annotated, get_type_hints

from aiohttp import web
from aiohttp.typedefs import Handler
from pydantic import BaseModel, PlainValidator
from pydantic_core import to_json

from unibus import Client, Position, Profile, Room
from unibus.apps._invite_links import TakeToken
from unibus.apps.pager.phones.journal import Creation, Level
from unibus.apps.pager.phones.pairing import Browser, Pairings
from unibus.apps.ui.launch import Launch
from unibus.apps.ui.routes.spool import UploadSpool
from unibus.apps.ui.session.session import Session
from unibus.apps.ui.session.timeline import RoomTimeline
from unibus.apps.ui.views.render_worker import RenderQuota
from unibus.apps.ui.wording import TOO_LONG
from unibus.errors import NotFoundError

BROWSER = web.RequestKey("browser", Browser)
LAUNCH = web.AppKey("launch", Launch)
ON_STOP: web.AppKey[Callable[[], None]] = web.AppKey("on_stop")
PAIRINGS = web.RequestKey("pairings", Pairings)  # only for paired browsers
PUBLIC_ORIGIN = web.AppKey("public_origin", str)
RENDER_QUOTA = web.RequestKey("render_quota", RenderQuota)  # only for hosted users
SESSION = web.RequestKey("session", Session)  # set by a listener's guard, so that no route has one to fall back to
SPOOL = web.RequestKey("spool", UploadSpool)  # only for hosted users
TAKE_TOKEN: web.AppKey[TakeToken] = web.AppKey("take_token")  # only on a public listener that hosts users
PositionText = Annotated[Position, PlainValidator(Position.parse)]


class Audience(Enum):
    """Who may use a route. The local page, which has the secret link, may use all routes in a `RouteTable`."""

    LOCAL = auto()
    """Nobody else: the public listener does not have the route."""
    ADMINISTRATOR = auto()
    """The browsers that were paired as an administrator's. A route that changes something should `Call.announce` it."""
    HOSTED = auto()
    """Those, and the browsers of hosted users, who have no computer on which to do this."""
    PAIRED = auto()
    """Every paired browser, whether the owner's or a hosted user's."""
    SIGNED_OUT = auto()
    """Only a browser without a valid cookie, so anyone. Failed requests are rate limited by address."""


def allow[F: Callable[..., Awaitable[object]]](audience: Audience) -> Callable[[F], F]:
    """Declare who may use an aiohttp handler."""

    def declare(handler: F) -> F:
        vars(handler)["audience"] = audience
        return handler

    return declare


def audience_of(handler: Handler) -> Audience:
    """Return who may use a handler."""
    return getattr(handler, "audience", Audience.LOCAL)


class Params(BaseModel, extra="forbid"):
    """The query of a GET request, or the JSON body of a POST request."""


@dataclass(frozen=True, slots=True)
class Call:
    """A request, and the objects that it refers to. `revokes` is declared by its route."""

    request: web.Request
    revokes: bool = False

    @property
    def session(self) -> Session:
        """The session of the user who made the request."""
        return self.request[SESSION]

    @property
    def paired(self) -> bool:
        """Whether the request comes from a paired browser of any kind, and not from the local page."""
        return BROWSER in self.request

    @property
    def browser(self) -> Browser | None:
        """The paired browser that made the request, or None for the local page."""
        return self.request.get(BROWSER)

    @property
    def is_administrator(self) -> bool:
        """Whether the request comes from the local page or an administrator's browser."""
        return self.browser is None or self.browser.admin

    @property
    def profile(self) -> Profile:
        """The user's profile."""
        profile = self.session.account.profile
        if profile is None:
            raise NotFoundError("join a bus first")
        return profile

    @property
    def pairings(self) -> Pairings:
        """The user's browsers."""
        return self.request.get(PAIRINGS) or Pairings(self.profile)

    def admit(self) -> AbstractContextManager[None]:
        """Refuse an action that the security journal could not record. The local page is never refused."""
        return self.pairings.journal.admit(self.browser.id) if self.browser else nullcontext()

    def announce(self, action: str, created: Creation | None = None, *, audible: bool | None = None) -> None:
        """Record an action in the security journal, which tells the other browsers. The local page records nothing.

        Call it before returning a secret: if it raises, the secret must not be sent.

        Args:
            action: What follows the browser's name, such as "created the token backup".
            created: What the user is offered to revoke when they sign this browser out.
            audible: Whether someone gains access or a check is weakened. By default, whether something is `created`.
        """
        if self.browser is None:
            return
        if audible is None:
            audible = created is not None
        entry = self.browser.build_entry(action, Level.AUDIBLE if audible else Level.SILENT, created)
        if self.revokes and created is None:
            self.pairings.journal.append_revocation(entry)
        else:
            self.pairings.record(entry)

    @property
    def client(self) -> Client:
        """The connected client."""
        return self.session.client

    @property
    def feed(self) -> RoomTimeline:
        """The feed of the `{room}` in the path."""
        feed = self.session.feeds.get(self.path("room"))
        if feed is None:
            raise NotFoundError("you are not in this room")
        return feed

    @property
    def room(self) -> Room:
        """The `{room}` in the path."""
        return self.feed.room

    def path(self, name: str) -> str:
        """Return a variable part of the path."""
        return self.request.match_info[name]


class RouteTable(list[web.RouteDef]):
    """Routes whose functions take a `Call` and, optionally, `params` annotated with a model, usually of `Params`.

    A function's result is sent as JSON, unless it is already a response.
    """

    def get[F: Callable[..., Awaitable[object]]](
        self, path: str, audience: Audience = Audience.LOCAL
    ) -> Callable[[F], F]:
        """Register a function that reads."""
        return lambda function: self._add("GET", path, audience, function)

    def post[F: Callable[..., Awaitable[object]]](
        self, path: str, audience: Audience = Audience.LOCAL, *, revokes: bool = False
    ) -> Callable[[F], F]:
        """Register a function that changes something. Open pages then get the new state.

        A function for `ADMINISTRATOR` or `HOSTED` runs inside `Call.admit`, unless it `revokes` access.
        """
        return lambda function: self._add("POST", path, audience, function, revokes=revokes)

    def _add[F: Callable[..., Awaitable[object]]](
        self, method: str, path: str, audience: Audience, function: F, *, revokes: bool = False
    ) -> F:
        model: type[BaseModel] | None = get_type_hints(function).get("params")

        async def manage(call: Call, *arguments: BaseModel) -> object:
            with nullcontext() if revokes else call.admit():
                return await function(call, *arguments)

        @allow(audience)
        async def handle(request: web.Request) -> web.StreamResponse:
            arguments = [await _parse(request, model)] if model else []
            call = Call(request, revokes=revokes)
            operation: Awaitable[object]
            if method == "POST" and audience in {Audience.ADMINISTRATOR, Audience.HOSTED}:
                operation = asyncio.shield(manage(call, *arguments))  # or a thief could disconnect before `announce`
            else:
                operation = function(call, *arguments)
            try:
                result = await operation
            finally:
                if method == "POST":
                    request[SESSION].changes.notify()
            return result if isinstance(result, web.StreamResponse) else web.json_response(body=to_json(result))

        self.append(web.route(method, path, handle))
        return function


async def _parse(request: web.Request, model: type[BaseModel]) -> BaseModel:
    if request.method != "POST":
        return model.model_validate(dict(request.query))
    try:
        return model.model_validate_json(await request.read())
    except web.HTTPRequestEntityTooLarge as error:
        raise web.HTTPRequestEntityTooLarge(0, 0, text=TOO_LONG) from error
