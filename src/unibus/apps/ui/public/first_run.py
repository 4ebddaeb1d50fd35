"""The requests of the first run. Each can be repeated, and finishes what an interrupted one has begun.

The link works until a browser's cookie is first used, so a lost response is harmless. Once the recovery code is
registered, the link is worth nothing without it.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import aclosing, suppress
from dataclasses import replace

from aiohttp import web
from aiohttp.typedefs import Handler

from unibus import Client, Profile, connect
from unibus._errors import UnreachableError, describe_os_error
from unibus._machine.server_layout import GATEWAY_NAME, ServerLayout
from unibus._util.decoding import decode_text
from unibus.admin import new_recovery_code
from unibus.apps._setup_link import SetupLink, close_link
from unibus.apps._sources.enrollment import enroll
from unibus.apps._sources.tokens import Token, open_tokens
from unibus.apps.pager.phones.pairing import Pairings
from unibus.apps.ui.public.access import with_session
from unibus.apps.ui.routes.table import BROWSER, Audience, Params, allow
from unibus.apps.ui.session.session import Session
from unibus.crypto.recovery import read_recovery_code
from unibus.errors import InvalidInputError, KeyStoreError, NotFoundError, UnibusError, VerificationError
from unibus.model.names import check_handle
from unibus.profiles import init_profile, resolve_profile, save_profile

ROOM_NAME = "alerts"
TOKEN_NAME = "scripts"  # noqa: S105 - its name, which its messages show
BROWSER_NAME = "First browser"
# In seconds.
CONNECT_TIMEOUT = 30.0
POLL_INTERVAL = 1.0
_Step = Callable[[bytes], Awaitable[web.Response]]


class _Name(Params):
    handle: str


class _Proof(Params):
    code: str | None = None  # from the sheet that the page has shown
    retyped: str


class FirstRun:
    """Creates the bus for a server's `profile`, which need not be saved yet, and pairs its first browser."""

    def __init__(self, session: Session, profile: Profile, layout: ServerLayout, origin: str) -> None:
        self._session = session
        self._profile = profile
        self._layout = layout
        self._origin = origin
        self._link = SetupLink(profile, layout)
        self._running = asyncio.Lock()

    def routes(self) -> list[web.RouteDef]:
        """Return the routes that a server adds to the public listener."""
        return [
            web.post("/api/first-run/describe", self._guard(self._describe)),
            web.post("/api/first-run/start", self._guard(self._start)),
            web.post("/api/first-run/finish", self._guard(self._finish)),
        ]

    @web.middleware
    async def close_when_used(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        """End the link when any browser's cookie arrives. This must come after the guard.

        Commands may have finished the first run with an ordinary phone, and no backup is taken until it has ended.
        """
        if BROWSER in request:
            close_link(self._profile)
        return await handler(request)

    async def wait_for_profile(self) -> None:
        """Give the session its profile once a command has created that, as `unibus init` and `unibus join` do."""
        account = self._session.account
        while account.profile is None:
            with suppress(UnibusError):  # the command reports it
                profile = resolve_profile(account.name)
                if profile.bus and profile.state_path == self._profile.state_path:
                    account.use(profile)
            await asyncio.sleep(POLL_INTERVAL)

    def _guard(self, step: _Step) -> Handler:
        async def run_alone(request: web.Request, body: bytes) -> web.Response:
            async with self._running:
                self._check_link(request)
                return await step(body)

        @allow(Audience.SIGNED_OUT)
        async def handle(request: web.Request) -> web.Response:
            self._check_link(request)  # before a stranger's body is read
            return await asyncio.shield(run_alone(request, await request.read()))

        return handle

    def _check_link(self, request: web.Request) -> None:
        if self._link.accepts(request.headers.get("X-Setup", "")):
            return
        if self._link.is_pending:
            advice = "for a new link, restart the server, or repeat the command that installed it as a service"
            raise web.HTTPForbidden(text=f"this link is incomplete or has expired: {advice}")
        raise web.HTTPForbidden(text="this server is already set up, so this link no longer works")

    async def _describe(self, _body: bytes) -> web.Response:
        """Say how far an earlier attempt has come."""
        if not self._layout.has_bus():
            return web.json_response({"handle": None, "has_sheet": False})
        client = await self._connect()
        return web.json_response({"handle": client.user.handle, "has_sheet": client.devices.recovery_key is not None})

    async def _start(self, body: bytes) -> web.Response:
        """Create everything but the recovery code, and return a sheet with a new one, which is stored nowhere."""
        handle = _Name.model_validate_json(body).handle
        if not self._layout.has_bus():
            await self._create_bus(handle)
        client = await self._connect()
        if client.devices.recovery_key is not None:
            raise web.HTTPConflict(text="another sheet has been confirmed meanwhile: reload the page")
        await self._create_source(client)  # now, so that the gateway is running by the last step
        sheet = {"handle": client.user.handle, "address": self._origin, "bus": client.id, "code": new_recovery_code()}
        return web.json_response(sheet)

    async def _finish(self, body: bytes) -> web.Response:
        """Register the sheet's code, and sign the browser in as an administrator's, in place of any earlier one."""
        proof = _Proof.model_validate_json(body)
        if proof.code and read_recovery_code(proof.retyped) != read_recovery_code(proof.code):
            raise InvalidInputError("this is the code of another sheet: keep the sheet that this page shows")
        client = await self._connect()
        if proof.code and client.devices.recovery_key is None:
            await client.devices.set_recovery_code(proof.code)
        if not client.devices.is_recovery_code(proof.retyped):
            raise InvalidInputError(
                "another sheet has been confirmed: reload the page, and type the code from the confirmed sheet"
            )
        secret = await self._create_source(client)
        pairings = Pairings(self._profile)
        pairings.bind(client.devices.current.id)
        pairings.remove_administrators("The setup was finished again in another browser.")
        code, _ = pairings.add(BROWSER_NAME, admin=True)
        cookie = pairings.redeem(code)
        if cookie is None:
            raise web.HTTPConflict(text="this browser was signed out just now: try again")
        return with_session(self._origin, cookie, {"room": ROOM_NAME, "token": secret})

    async def _create_bus(self, handle: str) -> None:
        if check_handle(handle) == GATEWAY_NAME:
            raise InvalidInputError(f"{handle} is the name of the user who delivers alerts: choose another")
        try:
            token = decode_text(self._layout.token_path.read_bytes())
        except OSError as error:
            raise KeyStoreError(f"cannot read {self._layout.token_path}: {describe_os_error(error)}") from error
        self._link.mark_started()
        save_profile(self._profile)  # with the node's address, in case the process ends before the next step does
        await init_profile(token, handle, name=self._profile.name)

    async def _connect(self) -> Client:
        """Return the session's client. If the response to the bus's creation was lost, the profile is saved first."""
        profile = resolve_profile(self._profile.name)
        if profile.bus is None:
            async with connect(profile=profile) as client:
                _require_founder(client)
                profile = replace(profile, bus=client.id)
            save_profile(profile)
        if self._session.account.profile is None:
            self._session.account.use(profile)
        try:
            async with asyncio.timeout(CONNECT_TIMEOUT), aclosing(self._session.changes.follow()) as changes:
                while not self._session.is_online:
                    await anext(changes)
        except TimeoutError:
            raise UnreachableError("the bus is not responding: see the server's log, and try again") from None
        client = self._session.client
        await client.users()  # a command may have registered a recovery code
        return client

    async def _create_source(self, client: Client) -> str:
        """Create the gateway's user and a room. Return the secret of a token for it, which replaces any earlier one."""
        gateway, rooms = await enroll(client, self._profile, GATEWAY_NAME, [ROOM_NAME])
        self._session.follow(*await client.rooms())
        tokens = open_tokens(gateway)
        with suppress(NotFoundError):
            tokens.revoke(TOKEN_NAME)
        return tokens.add(Token(name=TOKEN_NAME, write=rooms))


def _require_founder(client: Client) -> None:
    """Refuse a bus that someone else has created, and to which they have only added this server's key."""
    if next(iter(client.admin.directory.users)) != client.user_id:
        raise VerificationError("the node has a bus that this server did not create: start again with an empty volume")
