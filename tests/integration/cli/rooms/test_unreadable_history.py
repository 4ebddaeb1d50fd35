"""A member rotates the key with an invalid link to the previous one, so new members cannot read the history."""

import asyncio
import io

import pytest

from tests.integration.cli.conftest import UserFactory
from tests.support.bus import RunningBus
from tests.support.cli import CliUser
from tests.support.internals import context_of, directory_of, state_of
from unibus import RejectedFrame, connect
from unibus._errors import HistoryUnreadableError
from unibus.client._config.identity_file import load_identity


async def break_history(url: str, owner: CliUser, attacker: CliUser, name: str) -> None:
    async with (
        connect(url, load_identity(owner.identity)) as client,
        connect(url, load_identity(attacker.identity)) as evil,
    ):
        room = await client.room(name)
        await room.add("link-breaker")
        await room.send("one")
        await room.send("two")
        await room.put_blob(io.BytesIO(b"old"), "old.txt")
        state = state_of(await evil.room(name))
        change = context_of(evil).writer.signer().rotate(state, directory_of(evil), bytes(32))
        await context_of(evil).api.append(change.log, change.record, change.sealed)
        await room.remove("link-breaker")
        await room.add("late-reader")
        await room.send("three")


async def read_history(url: str, reader: CliUser, name: str) -> tuple[list[str], list[RejectedFrame]]:
    rejected: list[RejectedFrame] = []
    async with connect(url, load_identity(reader.identity)) as client:
        room = await client.room(name)
        texts = [message.text async for message in room.messages("start", follow=False, on_rejected=rejected.append)]
    return texts, rejected


@pytest.mark.changes_bus
def test_library_and_cli_name_the_signer_once(
    daemon: RunningBus, ada: CliUser, add_user: UserFactory, room: str
) -> None:
    attacker, reader = add_user("link-breaker"), add_user("late-reader")
    asyncio.run(break_history(daemon.url, ada, attacker, room))

    assert asyncio.run(read_history(daemon.url, ada, room)) == (["one", "two", "three"], [])
    texts, (rejected,) = asyncio.run(read_history(daemon.url, reader, room))
    assert texts == ["three"]
    assert isinstance(rejected.error, HistoryUnreadableError)
    # Adding the attacker started epoch 2, because their user key is newer than the room.
    assert rejected.error.extra == {"epoch": 3, "signer": attacker.run_json("whoami")[0]["user"]}

    for command in (("tail", room, "--since", "start", "--no-follow"), ("blob", "list", room)):
        (warning,) = (line for line in reader.run(*command).err.splitlines() if "history-unreadable" in line)
        assert "link-breaker" in warning
