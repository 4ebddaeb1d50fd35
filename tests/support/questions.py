"""A bus that a module's tests of questions share, and a new room for each test."""

import asyncio
import secrets
import time
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, aclosing, asynccontextmanager
from dataclasses import dataclass
from datetime import datetime, timedelta, tzinfo
from pathlib import Path
from typing import Any, Self

import pytest

from tests.support.bus import RunningBus, run_bus
from tests.support.clients import TIMEOUT
from unibus import Client, Decision, Message, Room
from unibus.client.messages import closing_of
from unibus.model.bodies import History
from unibus.model.headers import TextWithMembers

HANDLES = ("ada", "bob", "cyd", "eve")
DEFAULTS: dict[str, Any] = {"approvers": ["bob", "cyd"], "timeout": TIMEOUT}
DISGUISED = "git status\xa0# g\u0456thub.com" + " " * 900 + "; touch x"
REVEALED = "git status⟨U+00A0⟩# g\u0456thub.com ⟨900 spaces⟩ ; touch x"
LOOKALIKE_CODE = "git clean -f . \u2212n\nls\necho \u2033done; rm notes\u2033\n\u0435\u0441\u04bb\u043e ok || rm notes"
LOOKALIKE_WARNING = "The block has non-ASCII characters in lines 1, 3-4."


@dataclass
class Team:
    """A bus, and the clients of `HANDLES`."""

    bus: RunningBus
    clients: dict[str, Client]


@asynccontextmanager
async def run_team(data_dir: Path, *, process: bool = False) -> AsyncIterator[Team]:
    async with run_bus(data_dir, users=HANDLES, process=process) as bus, AsyncExitStack() as stack:
        yield Team(bus, {name: await stack.enter_async_context(bus.connect_as(name)) for name in HANDLES})


@dataclass
class Ops:
    """One room as each user sees it. ada asks, bob and cyd may answer, and eve may not. ada and cyd are owners."""

    ada: Room
    bob: Room
    cyd: Room
    eve: Room

    @classmethod
    async def create(cls, team: Team, history: History = "shared") -> Self:
        room = await team.clients["ada"].create_room(f"ops-{secrets.token_hex(4)}", history)
        for handle in HANDLES[1:]:
            await room.add(handle, "owner" if handle == "cyd" else "member")
        return cls(*[await team.clients[handle].room(room.id) for handle in HANDLES])

    async def ask(self, **options: Any) -> tuple[asyncio.Task[Decision], str]:
        """Start to ask, and return the call and its question's id."""
        text = f"Deploy {secrets.token_hex(4)}?"
        call = asyncio.create_task(self.ada.ask(text, **DEFAULTS | options))
        return call, (await wait_for_text(self.ada, text)).id

    async def send_question(self, **options: Any) -> str:
        """Ask without waiting, so that the asker is away."""
        return (await self.ada.send_question("Deploy?", **DEFAULTS | options)).id

    async def closings(self, question_id: str) -> list[str]:
        messages = await self.ada.history(1000, on_rejected=lambda _: None)
        return [it.text for it in messages if it.reply_to == question_id and closing_of(it)]


def raw_question(
    text: str, approver_id: str, choices: tuple[str, ...] = ("approve", "deny"), block: str | None = None
) -> TextWithMembers:
    """Return a question as a hostile or older asker sends it, with nothing spelled out."""
    member = {"choices": list(choices), "approvers": [approver_id], "deadline": int(time.time()) + 600}
    if block:
        member["block"] = block
    return TextWithMembers(text, question=member)


async def wait_for_text(room: Room, start: str) -> Message:
    """Return the room's first message that begins with `start`."""
    async with asyncio.timeout(TIMEOUT), aclosing(room.messages("start")) as messages:
        while not (message := await anext(messages)).text.startswith(start):
            pass
    return message


async def say(room: Room, text: str, reply_to: str | None = None) -> Message:
    """Send a message and read it back."""
    (message,) = await room.frame_messages(await room.send(text, reply_to=reply_to))
    return message


def shift_asker_clock(monkeypatch: pytest.MonkeyPatch, offset: timedelta) -> None:
    """Make the clock of this process's askers differ from everyone else's."""

    class ShiftedDatetime(datetime):
        @classmethod
        def now(cls, tz: tzinfo | None = None) -> Self:
            return super().now(tz) + offset

    monkeypatch.setattr("unibus.client._attention.asker.datetime", ShiftedDatetime)
