"""People share messages and files in rooms. The node stores both, and can read neither."""

import unibus
from tests.stories.helpers import create_room, in_background, load_profile
from tests.support.bus import RunningBus
from tests.support.cli import CliUser


def test_message_reaches_a_member_and_is_stored_encrypted(bus: RunningBus, alice: CliUser, bob: CliUser) -> None:
    create_room(alice, "neighbours", "bob")

    with in_background(bob, "--json", "tail", "neighbours", "--since", "start", "--limit", "1") as tail:
        alice.run_ok("send", "neighbours", "the key is under the mat")
        [message] = tail.finish().json

    assert message["handle"] == "alice"
    assert message["text"] == "the key is under the mat"
    stored = bus.bytes_on_disk()
    assert b"under the mat" not in stored
    assert message["sender"].encode() in stored  # the node does see who sends


def test_file_reaches_a_member_and_is_stored_encrypted(bus: RunningBus, alice: CliUser, bob: CliUser) -> None:
    create_room(alice, "kitchen", "bob")
    alice.write("recipe.txt", "a pinch of cardamom")

    alice.run_ok("blob", "put", "kitchen", "recipe.txt")
    bob.run_ok("blob", "get", "kitchen", "recipe.txt")

    assert (bob.home / "recipe.txt").read_text() == "a pinch of cardamom"
    stored = bus.bytes_on_disk()
    assert b"cardamom" not in stored
    assert b"recipe.txt" not in stored


async def test_programs_talk_through_the_library(alice: CliUser, bob: CliUser) -> None:
    async with unibus.connect(profile=load_profile(alice)) as client:
        room = await client.create_room("sensors")
        await room.add("bob")
        await room.send("21 degrees")

    async with unibus.connect(profile=load_profile(bob)) as client:
        room = await client.room("sensors")
        [message] = await room.history()

    assert message.handle == "alice"
    assert message.text == "21 degrees"
