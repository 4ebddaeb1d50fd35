"""Handlers that ask people a question. Only an approval gets a 2xx, and nothing is sent before the outcome.

The room holds all state. A question is closed only by a request that is still waiting for it.
"""

import asyncio
import math
import time
from collections.abc import Sequence

from aiohttp import hdrs, web
from pydantic import BaseModel, Field

from unibus import Decision, Room
from unibus._util.tasks import cancel_tasks
from unibus.apps._web import cancel_on_shutdown
from unibus.apps.gateway.access import WAIT_LOAD, AccessControl
from unibus.apps.gateway.bus import Bus
from unibus.apps.gateway.formats.payload import MAX_TEXT_BYTES, hash_values
from unibus.apps.gateway.tokens import Token
from unibus.errors import ForbiddenError, InvalidInputError

CHECK_INTERVAL = 0.25  # seconds between checks of a waiting token
# Clients and proxies retry none of these by default, as they do 408 and 429.
_STATUSES = {"approved": 200, "pending": 409, "expired": 410, "refused": 412, "withdrawn": 424}


class _Times(BaseModel):
    timeout: float = 3600
    wait: float = Field(math.inf, ge=1)  # it takes a moment to find the question in the room


class AskRoutes:
    """Asks, and waits for the decision."""

    def __init__(self, access: AccessControl, bus: Bus) -> None:
        self._access = access
        self._bus = bus

    def routes(self) -> list[web.RouteDef]:
        """Return the routes. They are under `/v1`, because 0.1.0 would publish to `/ROOM/ask` and respond with 200."""
        return [web.post(path, self._access.protect(self._ask)) for path in ("/v1/ask/{topic}", "/v1/ask/{topic}/{id}")]

    async def _ask(self, request: web.Request, token: Token) -> web.Response:
        room = await self._bus.room(token.authorize("write", request.match_info["topic"]))
        times = _Times.model_validate(dict(request.query))
        self._access.charge_reads(token, 1)
        cancel_on_shutdown(request)
        with self._access.reserve(token, WAIT_LOAD, waiting=True):
            question_id = request.match_info.get("id") or await self._send(request, token, room, times.timeout)
            check_access = await self._access.authorize(request, token, "write", [room.id])
            end = time.monotonic() + times.wait
            waiting = asyncio.create_task(room.wait_for_decision(question_id, source=token.source))
            try:
                while time.monotonic() < end and not (await asyncio.wait([waiting], timeout=CHECK_INTERVAL))[0]:
                    check_access()  # so that the room shows no approval for a revoked token
                decision = waiting.result() if waiting.done() else None
            finally:
                await cancel_tasks(waiting)
        if decision is not None:
            await self._access.authorize(request, token, "write", [room.id])
            _refuse_own_user(token, decision.question.approvers)  # an earlier token with this name may have asked
        return _respond(request, question_id, decision)

    async def _send(self, request: web.Request, token: Token, room: Room, timeout: float) -> str:
        approvers = [handle.lstrip("@") for handle in request.query.getall("from", [])]
        if not approvers:
            raise InvalidInputError("say who may answer: add ?from=HANDLE to the URL")
        _refuse_own_user(token, approvers)
        choices = request.query.getall("choice", ["approve", "deny"])
        text = (await self._access.read_body(request, token, MAX_TEXT_BYTES)).decode(errors="backslashreplace")
        key = request.headers.get("Idempotency-Key")
        key = hash_values(token.name, room.id, key, text, sorted(approvers), choices) if key else None
        await self._access.authorize(request, token, "write", [room.id])  # the body may have been held back
        sending = room.send_question(
            text, approvers, choices=choices, timeout=timeout, source=token.source, idempotency_key=key
        )
        return (await self._bus.call(sending)).id


def _refuse_own_user(token: Token, approvers: Sequence[str]) -> None:
    """Raise if handles or ids name the token's user, whose identity is likely to be where the token is."""
    if token.user in approvers or token.handle in approvers:
        raise ForbiddenError(f"token {token.name!r} is for {token.handle}, who cannot also answer: name someone else")


def _respond(request: web.Request, question_id: str, decision: Decision | None) -> web.Response:
    status = "pending" if decision is None else decision.status
    headers = {"Question-Id": question_id, hdrs.ACCESS_CONTROL_EXPOSE_HEADERS: "Question-Id"}
    if "application/json" not in request.headers.get(hdrs.ACCEPT, ""):
        return web.Response(text=status, status=_STATUSES[status], headers=headers)
    body: dict[str, str | None] = {"id": question_id, "status": status}
    if decision is not None:
        body |= {"question": decision.question.text, "answer": decision.answer}
        if reply := decision.reply:
            body |= {"handle": reply.handle, "sender": reply.sender_id, "answered_at": reply.sent_at.isoformat()}
    return web.json_response(body, status=_STATUSES[status], headers=headers)
