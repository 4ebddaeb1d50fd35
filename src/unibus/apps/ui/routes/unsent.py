"""The drafts and the outbox, which the local page hands over to this process. Paired browsers keep their own."""

import asyncio
from typing import Annotated

from aiohttp import web
from pydantic import BaseModel, Field, JsonValue

from unibus.apps.ui.routes.table import Call, Params, RouteTable
from unibus.apps.ui.session.outbox import Outbox, OutboxEntry
from unibus.apps.ui.session.unsent import ID_PATTERN, MAX_ATTACHMENT_BYTES
from unibus.errors import KeyStoreError, NotFoundError

_DRAFT = "draft-"
_Id = Annotated[str, Field(pattern=ID_PATTERN)]
routes = RouteTable()


class _Item(Params):
    id: _Id


class _DraftAttachment(_Item):
    draft: _Id


class _DraftFile(BaseModel, extra="allow"):
    id: _Id


class _Draft(BaseModel, extra="allow"):
    """See chat/drafts.js. Its JSON is a stored format."""

    id: _Id
    room: str
    text: str = ""
    reply: JsonValue = None
    files: list[_DraftFile] = []


def _outbox_of(call: Call) -> Outbox:
    if call.session.outbox is None:
        raise KeyStoreError("this interface is not on a bus")
    return call.session.outbox


async def _read_attachment(call: Call) -> bytes:
    return await call.request.clone(client_max_size=MAX_ATTACHMENT_BYTES + 1).read()


@routes.get("/api/drafts")
async def _list_drafts(call: Call) -> list[_Draft]:
    return [_Draft.model_validate_json(text) for text in _outbox_of(call).store.read_documents(_DRAFT).values()]


@routes.post("/api/drafts")
async def _save_draft(call: Call, params: _Draft) -> None:
    store = _outbox_of(call).store
    name = _DRAFT + params.id
    if params.text or params.reply or params.files:
        store.write(name, params.model_dump_json().encode(), durable=False)  # each keystroke saves the draft
        store.remove_attachments(name, keep=[file.id for file in params.files])
    else:
        store.remove(name)


@routes.get("/api/drafts/files")
async def _get_draft_file(call: Call, params: _DraftAttachment) -> web.Response:
    content = await asyncio.to_thread(_outbox_of(call).store.read, f"{_DRAFT}{params.draft}.{params.id}")
    if content is None:
        raise NotFoundError("this file was not kept")
    return web.Response(body=content, content_type="application/octet-stream")


@routes.post("/api/drafts/files")
async def _save_draft_file(call: Call) -> None:
    params = _DraftAttachment.model_validate(dict(call.request.query))
    content = await _read_attachment(call)
    await asyncio.to_thread(_outbox_of(call).store.attach, _DRAFT + params.draft, params.id, content)


@routes.get("/api/outbox")
async def _list_entries(call: Call) -> list[OutboxEntry]:
    return call.session.outbox.list_entries() if call.session.outbox else []


@routes.post("/api/outbox/files")
async def _save_entry_file(call: Call) -> None:
    params = _Item.model_validate(dict(call.request.query))
    content = await _read_attachment(call)
    await asyncio.to_thread(_outbox_of(call).attach, params.id, content)


@routes.post("/api/outbox/messages")
async def _add_entry(call: Call, params: OutboxEntry) -> None:
    _outbox_of(call).add(params)


@routes.post("/api/outbox/retry")
async def _retry_entry(call: Call, params: _Item) -> None:
    _outbox_of(call).retry(params.id)


@routes.post("/api/outbox/discard")
async def _discard_entry(call: Call, params: _Item) -> None:
    _outbox_of(call).discard(params.id)
