"""The launch, the event stream, the first run, preferences and warnings."""

from collections.abc import AsyncGenerator
from contextlib import aclosing

from aiohttp import web

from unibus.admin import Revocation
from unibus.apps._web import ServerSentEvent, stream_events
from unibus.apps.pager.preferences.file import Preferences, Theme
from unibus.apps.ui.routes.fields import Address, PastedToken
from unibus.apps.ui.routes.table import LAUNCH, ON_STOP, Audience, Call, Params, RouteTable
from unibus.apps.ui.views.state import for_paired_browser
from unibus.crypto.invites import read_token

routes = RouteTable()


@routes.get("/api/resume-key")
async def _get_resume_key(call: Call) -> str:
    return call.request.app[LAUNCH].resume_key


@routes.post("/api/stop")
async def _stop(call: Call) -> None:
    call.request.app[ON_STOP]()


@routes.get("/api/events", Audience.PAIRED)
async def _stream_state(call: Call) -> web.StreamResponse:
    async def events() -> AsyncGenerator[ServerSentEvent]:
        async with aclosing(call.session.states()) as states:
            async for state in states:
                shown = state
                if call.browser:
                    shown = for_paired_browser(state, hosted=call.session.hosted, admin=call.browser.admin)
                yield ServerSentEvent(shown.model_dump(mode="json"))

    return await stream_events(call.request, events())


class _Join(Params):
    invite: PastedToken
    handle: str


@routes.post("/api/setup/join")
async def _join(call: Call, params: _Join) -> None:
    await call.session.account.join(params.invite, params.handle)


class _Invite(Params):
    token: str


@routes.post("/api/invites/is_own", Audience.PAIRED)
async def _is_own_invite(call: Call, params: _Invite) -> bool:
    """Return whether this is the invite with which the user joined."""
    invite = call.client.admin.directory.invites.get(read_token(params.token).id)
    return invite is not None and invite.state == "used" and invite.handle == call.client.user.handle


class _Link(Params):
    token: PastedToken
    created_by_me: bool = False


@routes.post("/api/setup/link")
async def _link(call: Call, params: _Link) -> dict[str, str]:
    """Say whose device this machine would become. Start linking only once the user has answered the question."""
    token = read_token(params.token)
    token.check_kind(link=True)
    if params.created_by_me:
        await call.session.account.start_linking(token)
    return {"handle": token.handle, "url": token.url}


@routes.post("/api/setup/cancel")
async def _cancel_linking(call: Call) -> None:
    await call.session.account.cancel_linking()


class _Recovery(Params):
    code: str
    url: Address = ""
    device: str = ""


@routes.post("/api/setup/recover")
async def _recover(call: Call, params: _Recovery) -> Revocation | None:
    return await call.session.account.recover(params.code, params.url or None, params.device or None)


class _NewBus(Params, str_strip_whitespace=True):
    url: Address
    token: str
    handle: str


@routes.post("/api/setup/create")
async def _create_bus(call: Call, params: _NewBus) -> None:
    await call.session.account.create(params.url, params.token, params.handle)


class _Theme(Params):
    theme: Theme


@routes.post("/api/preferences/set_theme", Audience.PAIRED)
async def _set_theme(call: Call, params: _Theme) -> None:
    def change(preferences: Preferences) -> None:
        preferences.page.theme = params.theme

    await call.session.save_preferences(change)


@routes.post("/api/preferences/dismiss_restore", Audience.PAIRED)
async def _dismiss_restore(call: Call) -> None:
    def change(preferences: Preferences) -> None:
        preferences.page.restored_from = None

    await call.session.save_preferences(change)


class _Verification(Params):
    fingerprint: str
    verified: bool


@routes.post("/api/preferences/set_verified", Audience.ADMINISTRATOR)
async def _set_verified(call: Call, params: _Verification) -> None:
    if params.verified:
        await call.session.save_preferences(lambda preferences: preferences.page.verified.add(params.fingerprint))
        call.announce("marked a fingerprint as compared")
    else:
        await call.session.save_preferences(lambda preferences: preferences.page.verified.discard(params.fingerprint))


class _Warning(Params):
    warning: str


@routes.post("/api/warnings/dismiss", Audience.HOSTED)
async def _dismiss_warning(call: Call, params: _Warning) -> None:
    losses = call.session.warnings.list_losses(params.warning)
    if losses:
        await call.session.save_preferences(lambda preferences: preferences.page.known_losses.update(losses))
    warning = call.session.warnings.active.get(params.warning)
    if warning:
        call.announce(f"dismissed the warning “{warning.title}”")
    call.session.warnings.dismiss(params.warning)
