"""`unibus.sync` is the library without asyncio, for scripts and web frameworks. Threads can share one client."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

import unibus.sync
from tests.stories.helpers import create_room, load_profile
from tests.support.cli import COMMAND_TIMEOUT, CliUser
from tests.support.cli_devices import history


def test_blocking_program_sends_from_threads_and_replies(alice: CliUser, bob: CliUser) -> None:
    create_room(alice, "backups", "bob")

    with unibus.sync.connect(profile=load_profile(bob)) as client:
        room = client.room("backups")

        # Each call returns once its message is stored.
        with ThreadPoolExecutor() as threads:
            receipts = list(threads.map(room.send, ["db done", "mail done", "web done"]))
        assert sorted(history(alice, "backups")) == ["db done", "mail done", "web done"]

        alice.run_ok("send", "backups", "all done?")
        with closing(room.messages(since=max(receipts), timeout=COMMAND_TIMEOUT)) as messages:
            question = next(messages)
        question.reply("yes")

        # A loop can limit its wait for the next message.
        with pytest.raises(TimeoutError):
            next(room.messages(timeout=0.05))

    assert question.text == "all done?"
    [answer] = alice.run_json("tail", "backups", "--last", "1", "--no-follow")
    assert answer["text"] == "yes"
    assert answer["reply_to"] == question.id
