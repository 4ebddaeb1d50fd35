"""The page's private API. `server.py` authenticates every request before it gets here."""

import asyncio
import inspect
import mimetypes
import tempfile
import time
from collections import deque
from collections.abc import AsyncGenerator, Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import aclosing
from dataclasses import asdict
from pathlib import Path
from typing import Any

from aiohttp import web
from pydantic import BaseModel, TypeAdapter, validate_call

from unibus import START, Message, Position, parse_position
from unibus.apps._web import ServerSentEvent, stream_events
from unibus.apps.ui.feed import PAGE_SIZE, RoomFeed
from unibus.apps.ui.session import Session
from unibus.apps.ui.views import View, change_views, invite_views, message_views, preview_type, user_view
from unibus.errors import InvalidInputError, NotFoundError, StorageUnavailableError, describe_os_error

SESSION = web.AppKey("session", Session)
MAX_AUDIT_ENTRIES = 200
CHUNK_BYTES = 2**20
routes = web.RouteTableDef()
_ARGUMENTS = TypeAdapter(dict[str, Any])
_RENDERER = ThreadPoolExecutor(1, "render")  # the Markdown parser's link detection is not thread-safe


class _Reference(BaseModel):
    id: str
    near: str


class _Draft(BaseModel):
    id: str
    text: str = ""
    reply_to: _Reference | None = None
    blob: str | None = None


async def _call(request: web.Request, function: Callable[..., Any], **fixed: object) -> Any:
    """Call `function` with the body's fields as keyword arguments, validated against its signature."""
    result = validate_call(function)(**_ARGUMENTS.validate_json(await request.read()) | fixed)
    if inspect.isawaitable(result):
        result = await result
    request.app[SESSION].notify()
    return result


async def _call_method(request: web.Request, target: object) -> web.Response:
    """Call the method that the path names. The route's pattern is the allowlist."""
    await _call(request, getattr(target, request.match_info["method"]))
    return web.json_response({})


def _feed(request: web.Request) -> RoomFeed:
    feed = request.app[SESSION].feeds.get(request.match_info["room"])
    if feed is None:
        raise NotFoundError("you are not in this room")
    return feed


def _position(request: web.Request, name: str) -> Position | None:
    return parse_position(text) if (text := request.query.get(name)) else None


async def _render(request: web.Request, messages: list[Message]) -> list[View]:
    client, loop = request.app[SESSION].client, asyncio.get_running_loop()
    return await loop.run_in_executor(_RENDERER, message_views, messages, client)


def _user_views(session: Session) -> list[View]:
    users = sorted(session.client.directory.users.values(), key=lambda user: (user.revoked is not None, user.handle))
    return [user_view(user, session.client, session.preferences.verified) for user in users]


@routes.get("/api/events")
async def _stream_state(request: web.Request) -> web.StreamResponse:
    async def events() -> AsyncGenerator[ServerSentEvent, None]:
        async with aclosing(request.app[SESSION].states()) as states:
            async for state in states:
                yield ServerSentEvent(state)

    return await stream_events(request, events())


@routes.post("/api/setup/{method:join|create}")
async def _set_up(request: web.Request) -> web.Response:
    return await _call_method(request, request.app[SESSION].account)


@routes.post("/api/preferences/{method:set_theme|set_verified}")
async def _change_preferences(request: web.Request) -> web.Response:
    return await _call_method(request, request.app[SESSION].preferences)


@routes.post("/api/warnings/{method:dismiss}")
async def _dismiss_warning(request: web.Request) -> web.Response:
    return await _call_method(request, request.app[SESSION].warnings)


# Rooms


@routes.post("/api/rooms")
async def _create_room(request: web.Request) -> web.Response:
    session = request.app[SESSION]
    room = await _call(request, session.client.create_room)
    session.follow(room)
    return web.json_response(room.id)


@routes.post("/api/invitations/{room}/{method:accept|decline}")
async def _answer_invitation(request: web.Request) -> web.Response:
    session = request.app[SESSION]
    invitation = next((item for item in session.invitations if item.room_id == request.match_info["room"]), None)
    if invitation is None:
        raise NotFoundError("this invitation is no longer open")
    if request.match_info["method"] == "accept":
        session.follow(await session.client.accept(invitation))
    else:
        await session.client.decline(invitation)
    await session.refresh_invitations()
    return web.json_response({})


@routes.post("/api/rooms/{room}/{method:add|remove|set_role|set_topic|set_retention|rotate|archive|leave}")
async def _change_room(request: web.Request) -> web.Response:
    return await _call_method(request, _feed(request).room)


@routes.get("/api/rooms/{room}")
async def _get_room(request: web.Request) -> web.Response:
    room = _feed(request).room
    state, invited = room.state, room.invited
    users = [user for user in _user_views(request.app[SESSION]) if not user["revoked"]]
    return web.json_response(
        {
            "members": [user | {"role": state.roles[user["user"]]} for user in users if user["user"] in state.roles],
            "invited": [user | {"role": invited[user["handle"]]} for user in users if user["handle"] in invited],
            "candidates": [user for user in users if user["user"] not in state.roles and user["handle"] not in invited],
            "retention": state.retention.model_dump(),
            "history": state.history,
            "epoch": state.epoch.number,
        }
    )


@routes.get("/api/rooms/{room}/topic")
async def _get_topic(request: web.Request) -> web.Response:
    return web.json_response(await _feed(request).room.topic())


@routes.get("/api/rooms/{room}/changes")
async def _list_changes(request: web.Request) -> web.Response:
    feed = _feed(request)
    return web.json_response(change_views(feed.room, await feed.changes(), request.app[SESSION].client))


# Messages


@routes.get("/api/rooms/{room}/messages")
async def _list_messages(request: web.Request) -> web.Response:
    if before := _position(request, "before"):
        messages, continues = await _feed(request).history(PAGE_SIZE, before), False
    else:
        messages, continues = await _feed(request).newer(_position(request, "after") or START)
    views = await _render(request, messages)
    return web.json_response({"messages": views, "more": len(views) == PAGE_SIZE, "continues": continues})


@routes.get("/api/rooms/{room}/messages/{id}")
async def _get_message(request: web.Request) -> web.Response:
    message = await _feed(request).find(request.match_info["id"], _position(request, "near") or START)
    return web.json_response((await _render(request, [message]))[0])


@routes.get("/api/rooms/{room}/frames/{position}")
async def _count_frame(request: web.Request) -> web.Response:
    return web.json_response(
        {"messages": len(await _feed(request).room.frame_messages(request.match_info["position"]))}
    )


@routes.post("/api/rooms/{room}/messages/{id}/delete")
async def _delete_message(request: web.Request) -> web.Response:
    async def delete(near: str, *, whole_frame: bool) -> None:
        message = await _feed(request).find(request.match_info["id"], parse_position(near))
        await message.delete(whole_frame=whole_frame)

    await _call(request, delete)
    return web.json_response({})


@routes.post("/api/rooms/{room}/messages")
async def _send_message(request: web.Request) -> web.Response:
    draft = _Draft.model_validate_json(await request.read())
    feed, target = _feed(request), draft.reply_to
    reply_to: Message | str | None = None
    if target is not None:
        try:
            reply_to = await feed.find(target.id, parse_position(target.near))
        except NotFoundError:
            reply_to = target.id  # the reply is still sent, without a hint
    return web.json_response(str(await feed.send(draft.id, draft.text, reply_to, draft.blob)))


@routes.post("/api/rooms/{room}/read")
async def _mark_read(request: web.Request) -> web.Response:
    read, room_id = request.app[SESSION].preferences.read, _feed(request).room.id

    def advance(position: str) -> None:
        read[room_id] = max(read.get(room_id, START), parse_position(position))

    await _call(request, advance)
    return web.json_response({})


@routes.get("/api/rooms/{room}/search")
async def _search(request: web.Request) -> web.Response:
    matches, searched, last = await _feed(request).search(request.query.get("query", ""), _position(request, "before"))
    views = await _render(request, matches)
    return web.json_response({"messages": views, "searched": searched, "next": str(last) if last else None})


# Files


@routes.post("/api/rooms/{room}/files")
async def _upload(request: web.Request) -> web.Response:
    room, name = _feed(request).room, request.query.get("name", "")
    transfer = request.app[SESSION].track_transfer(request.query.get("transfer", ""))
    try:
        with tempfile.TemporaryFile() as file, transfer as progress:
            async for chunk in request.content.iter_chunked(CHUNK_BYTES):
                await asyncio.to_thread(file.write, chunk)
            file.seek(0)
            blob_id = await room.put_blob(file, name, media_type=mimetypes.guess_type(name)[0], progress=progress)
    except OSError as error:
        raise StorageUnavailableError(f"cannot write a temporary file: {describe_os_error(error)}") from error
    return web.json_response(blob_id)


@routes.get("/api/rooms/{room}/files/{blob}")
async def _download(request: web.Request) -> web.StreamResponse:
    room = _feed(request).room
    blob = await room.blob(request.match_info["blob"])
    # The page makes a blob: URL with its own origin from this, so the type must never be one that runs scripts.
    media_type = preview_type(blob.name, blob.size) if "preview" in request.query else "application/octet-stream"
    if media_type is None:
        raise InvalidInputError("this file is not the image that its message describes")
    response = web.StreamResponse(headers={"Content-Type": media_type, "Content-Disposition": "attachment"})
    with tempfile.TemporaryDirectory() as directory, request.app[SESSION].track_transfer(blob.id) as progress:
        path = Path(directory, "download")
        await room.get_blob(blob, path, progress=progress)
        await response.prepare(request)
        with await asyncio.to_thread(path.open, "rb") as file:
            while chunk := await asyncio.to_thread(file.read, CHUNK_BYTES):
                await response.write(chunk)
    return response


# Administration. The bus enforces the permissions.


@routes.get("/api/users")
async def _list_users(request: web.Request) -> web.Response:
    return web.json_response(_user_views(request.app[SESSION]))


@routes.post("/api/directory/revoke_user")
async def _revoke_user(request: web.Request) -> web.Response:
    return web.json_response(asdict(await _call(request, request.app[SESSION].client.revoke_user)))


@routes.post("/api/directory/{method:set_role}")
async def _change_user(request: web.Request) -> web.Response:
    return await _call_method(request, request.app[SESSION].client)


@routes.get("/api/invites")
async def _list_invites(request: web.Request) -> web.Response:
    return web.json_response(invite_views(request.app[SESSION].client, time.time()))


@routes.post("/api/invites")
async def _create_invite(request: web.Request) -> web.Response:
    return web.json_response((await _call(request, request.app[SESSION].client.invite)).text)


@routes.post("/api/invites/{invite}/withdraw")
async def _withdraw_invite(request: web.Request) -> web.Response:
    await request.app[SESSION].client.withdraw_invite(request.match_info["invite"])
    request.app[SESSION].notify()
    return web.json_response({})


@routes.get("/api/audit")
async def _search_audit_log(request: web.Request) -> web.Response:
    session = request.app[SESSION]
    actor, text, outcome = (request.query.get(name, "").strip().casefold() for name in ("actor", "text", "outcome"))
    matches: deque[View] = deque(maxlen=MAX_AUDIT_ENTRIES)
    after = total = 0
    while (entries := await session.client.audit_log(after)) and entries[-1].number > after:
        after = entries[-1].number
        for entry in entries:
            labels = {
                "actor": _label(session, entry.actor),
                "target": _label(session, entry.target or ""),
                "details": ", ".join(f"{name}: {_label(session, str(value))}" for name, value in entry.details.items()),
            }
            searchable = " ".join([entry.action, entry.origin, *labels.values()]).casefold()
            if actor in labels["actor"].casefold() and outcome in entry.outcome and text in searchable:
                matches.appendleft(entry.model_dump() | labels)
                total += 1
    return web.json_response({"entries": list(matches), "total": total})


def _label(session: Session, value: str) -> str:
    """Replace a known user key, invite key or room id with a short name."""
    directory = session.client.directory
    if feed := session.feeds.get(value.removeprefix("room/")):
        return feed.room.name
    return directory.handle_of(value) if value in directory.users or value in directory.invites else value


@routes.get("/api/nodes")
async def _list_nodes(request: web.Request) -> web.Response:
    session = request.app[SESSION]
    nodes: dict[str, View] = {}
    for node in await session.client.health():
        if node.health:
            session.node_names[node.url] = node.health.node
        name = session.node_names.get(node.url, node.url)
        if node.health or name not in nodes:  # a node can have several URLs
            health = node.health and node.health.model_dump(mode="json")
            nodes[name] = {"name": name, "url": node.url, "health": health, "error": node.error and node.error.message}
    return web.json_response([nodes[name] for name in sorted(nodes)])


@routes.get("/api/storage")
async def _list_room_storage(request: web.Request) -> web.Response:
    rooms = []
    for room in await request.app[SESSION].client.rooms():
        sizes = [blob.size for blob in await room.blobs()]
        retention = room.state.retention.model_dump()
        rooms.append({"name": room.name, "files": len(sizes), "bytes": sum(sizes), "retention": retention})
    return web.json_response(rooms)
