"""Reading, searching, sending and deleting messages."""

import asyncio
import time
from collections.abc import Callable, Iterator
from functools import partial

from aiohttp import web

from unibus import Message, Position, QuestionState
from unibus._errors import UnreachableError
from unibus._util.text import MARKDOWN
from unibus.apps.ui.routes.table import RENDER_QUOTA, Audience, Call, Params, PositionText, RouteTable
from unibus.apps.ui.session.answers import find_answer_problem
from unibus.apps.ui.session.sending import OutgoingMessage, UnsendableError, send_message
from unibus.apps.ui.views.items import AttentionView, StateViews, choose_listed, state_views
from unibus.apps.ui.views.latest import LatestView, report_view
from unibus.apps.ui.views.messages import (
    BodyView,
    MessageView,
    PageView,
    SearchView,
    SourceView,
    expanded_view,
    message_views,
    source_view,
)
from unibus.apps.ui.views.render_worker import run_job, take_slice
from unibus.errors import ForbiddenError

MAX_LISTED = 100
routes = RouteTable()


async def _in_renderer[Result](call: Call, job: Callable[[], Result]) -> Result:
    if call.session.hosted:
        return await call.request[RENDER_QUOTA].run_job(job)
    return await run_job(job)


async def _render(call: Call, messages: list[Message]) -> list[MessageView]:
    remaining = message_views(messages, call.client, call.session.describe_local_keys())
    return await _render_in_slices(call, remaining, len(messages))


async def _render_in_slices[Result](call: Call, remaining: Iterator[Result], count: int) -> list[Result]:
    views: list[Result] = []
    while len(views) < count:
        views += await _in_renderer(call, lambda: take_slice(remaining))
    return views


class _Before(Params):
    before: PositionText | None = None


@routes.get("/api/rooms/{room}/older", Audience.PAIRED)
async def _list_older(call: Call, params: _Before) -> PageView:
    messages, has_older = await call.feed.older(params.before)
    return PageView(messages=await _render(call, messages), older=has_older)


class _Position(Params):
    position: PositionText


@routes.get("/api/rooms/{room}/around", Audience.PAIRED)
async def _list_around(call: Call, params: _Position) -> PageView:
    sequence, offset = params.position
    (older, has_older), newer = await asyncio.gather(
        call.feed.older(Position(sequence, offset + 1)), call.feed.history.newer(params.position)
    )
    return PageView(messages=await _render(call, older + newer), older=has_older)


class _After(Params):
    after: PositionText
    live: bool = False


@routes.get("/api/rooms/{room}/newer", Audience.PAIRED)
async def _list_newer(call: Call, params: _After) -> list[MessageView] | None:
    """Return the next messages, or None to a `live` page that has fallen behind and should skip to the latest."""
    if params.live and not call.feed.recent.covers(params.after):
        return None
    return await _render(call, await call.feed.history.newer(params.after))


class _LatestCursor(Params):
    load: str = ""
    after: int = 0


@routes.get("/api/rooms/{room}/latest", Audience.PAIRED)
async def _list_latest(call: Call, params: _LatestCursor) -> LatestView | None:
    """Return what has changed among the members' latest messages, or None while they are being loaded."""
    feed = call.feed
    if not call.session.is_online or feed.error:  # or every member would seem to fall silent
        raise UnreachableError(feed.error or "the connection to the bus is lost")
    latest = feed.latest
    if not feed.is_loaded or not await latest.refresh():
        return None
    messages = latest.list_changed(params.after if params.load == latest.load_id else 0)
    behind_since = latest.behind_since
    roles = call.room.members
    view = LatestView(
        load=latest.load_id,
        revision=latest.revision,
        members=[handle for handle, role in roles.items() if role != "reader"],
        owners=[handle for handle, role in roles.items() if role == "owner"],
        unknown=sorted(latest.unknown),
        reports=[],
        as_of=behind_since or time.time(),
        behind=behind_since is not None,
    )
    view.reports = await _render_in_slices(call, map(report_view, messages), len(messages))  # the reader moves on
    return view


class _Items(Params):
    start: PositionText
    positions: str  # separated by commas


@routes.get("/api/rooms/{room}/items", Audience.PAIRED)
async def _get_item_states(call: Call, params: _Items) -> StateViews:
    positions = {Position.parse(text) for text in params.positions.split(",")}
    items = await call.feed.cards.find(call.feed.state, params.start, positions)
    if not call.room.role:  # a former member cannot see how an item went on
        items = [item for item in items if (item.closed if isinstance(item, QuestionState) else not item.is_open)]
    return state_views(items)


@routes.get("/api/attention", Audience.PAIRED)
async def _list_waiting(call: Call) -> AttentionView:
    feeds = [feed for feed in call.session.feeds.values() if feed.room.role and not feed.room.archived]
    items = [item for feed in feeds for item in feed.summarize().waiting]
    gaps = [f"{len(items) - MAX_LISTED:,} more are not listed"] if len(items) > MAX_LISTED else []
    for feed in feeds:
        gaps += (f"{feed.label}: {reason}" for reason in filter(None, [feed.error, *feed.summarize().gaps]))
    starts = filter(None, (feed.state.items.searched_since for feed in feeds))
    since = max((start.timestamp() for start in starts), default=None)
    listed = choose_listed(items, MAX_LISTED)
    states = state_views(listed)
    messages = [item.message for item in listed]
    return AttentionView(messages=await _render(call, messages), states=states, gaps=gaps, since=since)


class _Lookup(Params):
    near: PositionText
    exhaustive: bool = False


@routes.get("/api/rooms/{room}/messages/{id}", Audience.PAIRED)
async def _get_message(call: Call, params: _Lookup) -> MessageView:
    message = await call.feed.history.find(call.path("id"), params.near, exhaustive=params.exhaustive)
    return (await _render(call, [message]))[0]


@routes.get("/api/rooms/{room}/messages/{id}/body", Audience.PAIRED)
async def _get_body(call: Call, params: _Lookup) -> BodyView:
    message = await call.feed.history.find(call.path("id"), params.near)
    return await _in_renderer(call, lambda: expanded_view(message.data, message.content_type))


@routes.get("/api/rooms/{room}/messages/{id}/source", Audience.PAIRED)
async def _get_source(call: Call, params: _Lookup) -> SourceView:
    message = await call.feed.history.find(call.path("id"), params.near)
    return await _in_renderer(call, lambda: source_view(message))


@routes.get("/api/rooms/{room}/messages/{id}/data", Audience.PAIRED)
async def _get_data(call: Call, params: _Lookup) -> web.Response:
    message = await call.feed.history.find(call.path("id"), params.near)
    return web.Response(body=message.data, content_type="application/octet-stream")


class _Preview(Params):
    text: str


@routes.post("/api/preview", Audience.PAIRED)
async def _preview_markdown(call: Call, params: _Preview) -> BodyView:
    return await _in_renderer(call, lambda: expanded_view(params.text.encode(), MARKDOWN))


class _Search(_Before):
    query: str


@routes.get("/api/rooms/{room}/search", Audience.PAIRED)
async def _search(call: Call, params: _Search) -> SearchView:
    matches, searched, last = await call.feed.search(params.query, params.before)
    return SearchView(messages=await _render(call, matches), searched=searched, next=str(last) if last else None)


class _Read(_Position):
    only: bool = False


@routes.post("/api/rooms/{room}/read", Audience.PAIRED)
async def _mark_read(call: Call, params: _Read) -> None:
    if not params.only or params.position <= call.feed.last:
        call.session.preferences.read_marks.mark_read(
            call.room.id, min(params.position, call.feed.last), only=params.only
        )


@routes.post("/api/rooms/{room}/messages", Audience.PAIRED)
async def _send_message(call: Call, params: OutgoingMessage) -> str:
    try:
        return str(await send_message(call.client, call.feed, params, partial(_in_renderer, call)))
    except UnsendableError as error:
        raise web.HTTPUnprocessableEntity(text=str(error)) from error


class _Answer(Params):
    near: PositionText
    reply: PositionText


@routes.get("/api/rooms/{room}/messages/{id}/answer-problem", Audience.PAIRED)
async def _get_answer_problem(call: Call, params: _Answer) -> str | None:
    return await find_answer_problem(call.feed, call.session.changes, call.path("id"), params.near, params.reply)


@routes.get("/api/rooms/{room}/frames/{position}", Audience.PAIRED)
async def _count_frame_messages(call: Call) -> int:
    return len(await call.room.frame_messages(call.path("position")))


class _Deletion(Params):
    near: PositionText
    whole_frame: bool


@routes.post("/api/rooms/{room}/messages/{id}/delete", Audience.PAIRED)
async def _delete_message(call: Call, params: _Deletion) -> None:
    message = await call.feed.history.find(call.path("id"), params.near)
    if call.paired and message.sender_id != call.client.user_id:
        raise ForbiddenError("a paired browser can delete only your own messages")
    await message.delete(whole_frame=params.whole_frame)
