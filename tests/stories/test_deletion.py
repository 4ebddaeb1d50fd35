"""A deleted message is gone for every member, and the node erases its ciphertext and its attachment."""

from io import BytesIO
from pathlib import Path

from tests.support.bus import run_bus
from tests.support.polling import eventually
from tests.support.stored_frames import files_containing, read_frame


async def test_deleted_message_is_gone_for_members_and_from_the_disk(tmp_path: Path) -> None:
    async with (
        run_bus(tmp_path / "data", users=["ada", "bob"]) as bus,
        bus.connect_as("ada") as ada,
        bus.connect_as("bob") as bob,
    ):
        room = await ada.create_room("ops")
        await room.add("bob")
        await room.send("good morning")
        key_file = await room.put_blob(BytesIO(b"a private key"), "id_ed25519")
        await room.send("the password is hunter2", attachment=key_file)

        bobs_room = await bob.room("ops")
        assert [message.text for message in await bobs_room.history()] == ["good morning", "the password is hunter2"]
        [mistake] = await room.history(limit=1)
        ciphertext = await read_frame(bus.node, mistake.position.sequence)
        assert ciphertext is not None
        assert files_containing(bus.data_dir, ciphertext)

        await mistake.delete()

        assert [message.text for message in await bobs_room.history()] == ["good morning"]
        assert await bobs_room.blobs() == []
        await eventually(lambda: not files_containing(bus.data_dir, ciphertext), "the ciphertext is still on the disk")
