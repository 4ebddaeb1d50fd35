"""Holds the identities of people who have only a browser. Each is an ordinary user whose first device is here.

The owner's verified directory decides who is hosted, never a token or the node's word.
See docs/explanation/design/web-interface.md.
"""

import asyncio
import logging
import shutil
from collections.abc import AsyncIterator, Iterator, Mapping
from contextlib import asynccontextmanager, contextmanager, suppress
from datetime import UTC, datetime

from aiohttp import web
from aiohttp.typedefs import Handler

from unibus import Profile
from unibus._errors import describe_os_error
from unibus._machine import profile_files
from unibus._util.rate_limit import TokenBuckets
from unibus._util.tasks import cancel_tasks, wait_first, wait_for_tick
from unibus.admin import DirectorySnapshot, Invite, InviteToken
from unibus.apps.pager.phones.pairing import (
    Browser,
    HostedPairings,
    Pairings,
    hosted_directory,
    hosted_profile,
    hosted_profiles,
)
from unibus.apps.pager.phones.webpush import PushSender
from unibus.apps.pager.rooms.feed import RETRY_INTERVAL
from unibus.apps.ui.public.access import (
    ACCESS,
    ATTEMPT_BURST,
    ATTEMPT_RATE,
    PublicAccess,
    PublicOptions,
    charge,
    route_of,
    with_session,
)
from unibus.apps.ui.routes.spool import UploadSpool
from unibus.apps.ui.routes.table import BROWSER, RENDER_QUOTA, SPOOL, Audience, allow, audience_of
from unibus.apps.ui.session.account import Account
from unibus.apps.ui.session.session import Session
from unibus.apps.ui.views.render_worker import RenderQuota
from unibus.apps.ui.wording import TOO_LONG, describe_error
from unibus.client._config.identity_file import load_identity, new_identity
from unibus.client._config.profiles import tls_context_for
from unibus.client.setup.join import redeem_token
from unibus.crypto.invites import DecodedToken, read_token
from unibus.errors import InvalidInputError, KeyStoreError, TooLargeError, UnibusError

# For each user.
MAX_BODY_BYTES = 64 * 1024  # except for files
MAX_OPEN_REQUESTS = 48
MAX_EVENT_STREAMS = 10  # one for each open page
# Requests beyond these wait.
MAX_RUNNING_REQUESTS = 4
MAX_RUNNING_TRANSFERS = 2
MAX_RUNNING_SEARCHES = 1  # they decrypt thousands of messages on the event loop
_SPENT = "this link has been used, or has expired: ask the person who invited you for a new one"
_log = logging.getLogger(__name__)


@contextmanager
def _plain_errors() -> Iterator[None]:
    try:
        yield
    except UnibusError as error:
        _log.info("a hosted user's request failed: %r", error.message)
        raise type(error)(describe_error(error, "hosted")) from error
    except web.HTTPRequestEntityTooLarge as error:
        raise TooLargeError(TOO_LONG) from error


def _is_held(directory: DirectorySnapshot, user_id: str) -> bool:
    """Return whether a user's first device is hosted and still works. `User.host` alone can outlast that device."""
    user = directory.users.get(user_id)
    return bool(user and user.host) and directory.devices[user_id].revoked_at is None


def _delete_files(profile: Profile) -> None:
    """Delete a hosted user's files. The identity goes last, so that the next start finishes an interrupted run."""
    try:
        for path in [*profile_files.list_all(profile.state_path), profile.identity]:
            if path.is_dir():
                shutil.rmtree(path)
            else:
                path.unlink(missing_ok=True)
    except OSError as error:
        raise KeyStoreError(f"cannot delete the revoked key {profile.identity}: {describe_os_error(error)}") from error


class HostedAccess(PublicAccess):
    """A hosted user's browsers, which share the process with other people's."""

    pairings: HostedPairings

    def __init__(self, session: Session, pairings: HostedPairings, sender: PushSender, spool: UploadSpool) -> None:
        super().__init__(session, pairings, sender)
        self._spool = spool
        self._requests = asyncio.Semaphore(MAX_RUNNING_REQUESTS)
        self._transfers = asyncio.Semaphore(MAX_RUNNING_TRANSFERS)
        self._searches = asyncio.Semaphore(MAX_RUNNING_SEARCHES)
        self._render_quota = RenderQuota()
        self._streams: list[web.Request] = []  # oldest first
        self._handled_reset = pairings.last_reset

    def find(self, token: str) -> Browser | None:
        """Look up a browser by its session token. A damaged file, which `run` reports, stops only its own user."""
        with suppress(UnibusError):
            return self.pairings.find(token)
        return None

    async def run(self) -> None:
        """Stay connected, and push, until cancelled."""
        async with self._sender.running():
            await wait_first(self.session.tasks.supervise(self.session.run, "hosted session"), super().run())

    def _follow_device(self) -> None:
        """Unpair nobody when the node rejects the user: they could not pair again by themselves."""

    def _follow_pairings(self) -> Mapping[str, Browser]:
        """Also clear the levels and snoozes after a reset. This process owns them, so the command cannot."""
        preferences = self.session.preferences
        last_reset = self.pairings.last_reset
        if preferences.notifications.last_reset != last_reset:
            preferences.notifications.last_reset = last_reset
            preferences.notifications.clear_silenced()
            self.session.changes.notify()
        return super()._follow_pairings()

    async def _dispatch(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        if audience_of(request.match_info.handler) is Audience.ADMINISTRATOR:
            raise web.HTTPNotFound
        if len(self._in_flight) > MAX_OPEN_REQUESTS:
            raise web.HTTPServiceUnavailable(text="too much is going on at once: close other tabs, and try again")
        request[SPOOL] = self._spool
        request[RENDER_QUOTA] = self._render_quota
        route = route_of(request)
        if route == "browsers/add":
            charge(self._attempts, route)  # it syncs a file, which blocks the event loop
        with _plain_errors():
            self.pairings.set_invited(invited=False)  # a cookie has arrived, so the link has done its job
            await self._forget_left_rooms_after_reset()
            if route == "events":
                return await self._stream_events(request, handler)
            async with self._choose_queue(request):
                response = await handler(request.clone(client_max_size=MAX_BODY_BYTES))
        await response.prepare(request)
        await response.write_eof()  # here, so that a response that nobody reads counts as open
        return response

    async def _forget_left_rooms_after_reset(self) -> None:
        """Whoever opens a new link must not read the rooms from which the account was removed before."""
        last_reset = self.pairings.last_reset
        if last_reset != self._handled_reset and self.session.feeds:
            await self.session.forget_left_rooms()
            self._handled_reset = last_reset

    def _choose_queue(self, request: web.Request) -> asyncio.Semaphore:
        route = route_of(request)
        if route.startswith("rooms/{room}/files"):
            return self._transfers
        if route == "rooms/{room}/search" or request.query.get("exhaustive", "false") != "false":
            return self._searches
        return self._requests

    async def _stream_events(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        """End the oldest streams instead of refusing a new one: a phone that changes networks leaves dead ones."""
        self._streams.append(request)
        for stream in self._streams[:-MAX_EVENT_STREAMS]:
            if stream.transport is not None:
                stream.transport.abort()
        try:
            return await handler(request)
        finally:
            self._streams.remove(request)


class Host:
    """Admits and serves hosted users. `owner` and `profile` are those of the user who runs this process.

    Attributes:
        users: Those who are being served, by the id of their invite.
    """

    def __init__(self, owner: Session, profile: Profile, options: PublicOptions) -> None:
        self.users: dict[str, HostedAccess] = {}
        self._owner = owner
        self._profile = profile
        self._options = options
        self._spool = UploadSpool(hosted_directory(profile))
        self._user_ids: dict[str, str] = {}  # of every identity here, by invite
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self._problems: dict[str, str] = {}
        self._admitting = asyncio.Lock()
        self._attempts = TokenBuckets(ATTEMPT_RATE, ATTEMPT_BURST, max_keys=10_000)  # by invite

    def routes(self) -> list[web.RouteDef]:
        """Return the routes that hosting adds to the public listener."""
        return [
            web.post("/api/host", self._host),
            web.post("/api/invite", self._describe),
            web.post("/api/join", self._join),
            web.post("/api/browsers/add", _add_browser),
        ]

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Serve the users for the duration of the block. They start at once, because the bus may be down."""
        with suppress(UnibusError):  # the owner's session reports it
            self._owner.held_device_ids.add(load_identity(self._profile.identity).device.nkey)
        for profile in hosted_profiles(self._profile):
            invite = profile.identity.stem
            with self._reporting(invite):
                self._register(invite, load_identity(profile.identity).device.nkey)
                self._serve(invite)
        watcher = self._owner.tasks.supervise(self._watch, "hosted users")
        try:
            yield
        finally:
            await cancel_tasks(watcher)
            await cancel_tasks(*self._tasks.values())

    def _register(self, invite: str, user_id: str) -> None:
        self._user_ids[invite] = user_id
        self._owner.held_device_ids.add(user_id)  # a user's id is that of their first device

    @contextmanager
    def _reporting(self, invite: str) -> Iterator[None]:
        try:
            yield
        except UnibusError as error:
            if self._problems.get(invite) != error.message:
                self._problems[invite] = error.message
                _log.warning("a hosted user is not served: %s", error.message)

    def _serve(self, invite: str) -> HostedAccess:
        if invite not in self.users:
            profile = hosted_profile(self._profile, invite)
            origin = self._options.origin
            pairings = HostedPairings(profile)
            sender = PushSender(pairings.publish(origin), origin, self._options.push_services)
            self.users[invite] = HostedAccess(Session(Account(profile), self._owner), pairings, sender, self._spool)
            self._tasks[invite] = self._owner.tasks.supervise(self.users[invite].run, "hosted user")
        return self.users[invite]

    async def _watch(self) -> None:
        while True:
            for invite in list(self._user_ids):
                if self._owner.is_online:
                    with self._reporting(invite):
                        await self._follow_directory(invite)
            await wait_for_tick(RETRY_INTERVAL)

    async def _follow_directory(self, invite: str) -> None:
        directory = self._owner.client.admin.directory
        user_id = self._user_ids[invite]
        user = directory.users.get(user_id)
        old = self.users.get(invite)
        if user and _is_held(directory, user_id):
            self._resume(invite, user.handle)
        elif user and directory.devices[user_id].revoked_at:  # a signed record, which no node can make up
            self._remember_reason(invite, user.handle, revoked=user_id in directory.revoked_users)
            await self._stop(invite)
            await asyncio.to_thread(_delete_files, hosted_profile(self._profile, invite))
            del self._user_ids[invite]
            _log.info("deleted the keys of %s, who was revoked or has moved out", user.handle)
        # Lost in a restore and invited again. The keys stay, because a node can hide a user. An interrupted join has
        # no handle yet.
        elif old and (user or old.pairings.handle in {other.handle for other in directory.users.values()}):
            old.pairings.set_handle("")
            await self._stop(invite)

    def _remember_reason(self, invite: str, handle: str, *, revoked: bool) -> None:
        reason = f"{handle} has moved to their own computer. If that was not you, tell an admin now."
        if revoked:
            reason = f"An admin has revoked {handle}, so you can no longer read or write here."
        with suppress(UnibusError):  # the keys must go in any case
            Pairings(self._profile).remember(invite, HostedPairings(hosted_profile(self._profile, invite)), reason)

    def _resume(self, invite: str, handle: str) -> HostedAccess:
        access = self._serve(invite)
        access.pairings.set_handle(handle)
        if access.session.account.rejected:
            access.session.account.retry()
        return access

    async def _stop(self, invite: str) -> None:
        access = self.users.pop(invite, None)
        if access is not None:
            access.disconnect()
            await cancel_tasks(self._tasks.pop(invite))

    async def _check(self, request: web.Request) -> tuple[DecodedToken, Invite]:
        """Return the request's token and its invite, if an admin has made that for this host and its link works."""
        try:
            token = read_token(request.headers.get("X-Invite", ""))
        except InvalidInputError:
            raise web.HTTPBadRequest(text="this link is incomplete: copy all of it, or ask for a new one") from None
        client = self._owner.client
        if token.id not in self.users:
            await client.users()  # the invite may be newer than the last probe
        invite = client.admin.directory.invites.get(token.id)
        if token.user or token.bus != client.id or invite is None or invite.host != self._options.origin:
            raise web.HTTPForbidden(text="this link is not an invite for this site: ask for a new one")
        works = invite.state == "open" or HostedPairings(hosted_profile(self._profile, token.id)).is_invited
        if not works or invite.expires_at < datetime.now(UTC):
            raise web.HTTPForbidden(text=_SPENT)
        charge(self._attempts, token.id)  # the guard counts only the requests that fail
        return token, invite

    async def _admit(self, token: DecodedToken) -> HostedAccess:
        """Join the bus as the invite's user. After an interruption at any step, this can be repeated."""
        profile = hosted_profile(self._profile, token.id)
        client = self._owner.client
        async with self._admitting:
            await client.users()
            directory = client.admin.directory
            if self._user_ids.get(token.id) not in directory.users:
                invite = directory.invites.get(token.id)
                if not invite or invite.state != "open" or invite.expires_at < datetime.now(UTC):
                    raise web.HTTPForbidden(text=_SPENT)
                hosted = [user_id for user_id in self._user_ids.values() if _is_held(directory, user_id)]
                if len(hosted) >= self._options.host_users:
                    raise web.HTTPConflict(text=f"this site is full, with {len(hosted)} people: ask whoever runs it")
                path = profile.identity
                identity = load_identity(path) if path.exists() else new_identity(path)
                self._register(token.id, identity.device.nkey)
                HostedPairings(profile).set_invited(invited=True)
                tls = tls_context_for(profile)
                await redeem_token(token, identity, None, url=profile.url, state=profile.state_path, tls=tls)
                await client.users()
                directory = client.admin.directory
            user_id = self._user_ids[token.id]
            if not _is_held(directory, user_id):
                raise web.HTTPForbidden(text=_SPENT)
            return self._resume(token.id, directory.users[user_id].handle)

    async def take_token(self, token: InviteToken) -> str | None:
        """Join for an invite that this process has made. Return why that failed, if it did."""
        try:
            await self._admit(read_token(token.text))
        except web.HTTPError as error:
            return error.text
        except UnibusError as error:
            return error.message
        return None

    @allow(Audience.SIGNED_OUT)
    async def _host(self, request: web.Request) -> web.Response:
        """Join for the admin's program, which then adds the rooms. It gets no cookie."""
        token, invite = await self._check(request)
        await self._admit(token)
        return web.json_response({"handle": invite.handle})

    @allow(Audience.SIGNED_OUT)
    async def _describe(self, request: web.Request) -> web.Response:
        with _plain_errors():
            _, invite = await self._check(request)
        return web.json_response({"handle": invite.handle, "inviter": invite.inviter})

    @allow(Audience.SIGNED_OUT)
    async def _join(self, request: web.Request) -> web.Response:
        with _plain_errors():
            token, _ = await self._check(request)
            access = await self._admit(token)
            cookie = access.pairings.redeem_invite()
            if cookie:
                return with_session(self._options.origin, cookie, {})
        raise web.HTTPForbidden(text=_SPENT)


@allow(Audience.HOSTED)
async def _add_browser(request: web.Request) -> web.Response:
    pairings = request[ACCESS].pairings
    if not isinstance(pairings, HostedPairings):  # an administrator's browser names its phones
        raise web.HTTPNotFound
    return web.json_response(pairings.add_for(request[BROWSER]))
