"""Runs `sequences.json` through the client's reader."""

from tests.support.offline_reader import OfflineReader
from tests.vectors.test_vectors import Case, cases, load
from unibus.model.directory import Directory
from unibus.model.records import read_record
from unibus.model.room import VerifiedRoom


@cases("sequences.json", "sequences")
async def test_sequences(case: Case) -> None:
    vectors = load("sequences.json")
    directory, room = Directory(), VerifiedRoom(vectors["bus"], vectors["room"])
    reader = OfflineReader(room, directory, dict(enumerate(map(bytes.fromhex, vectors["room_keys_hex"]), 1)))
    for step in case["steps"]:
        match step:
            case {"logs": logs}:
                for text in vectors["directory_records"][directory.head.sequence : logs["directory"]]:
                    directory.apply(read_record(text.encode()))
                for text in vectors["room_records"][room.head.sequence : logs["room"]]:
                    room.apply(read_record(text.encode()), directory)
            case {"idle_seconds": seconds}:
                reader.idle(seconds)
            case {"sending_blocked": code}:
                error = reader.evidence.get_error(room, directory)
                assert (error.code if error else None) == code
            case _:
                result = await reader.read(step["subject"], bytes.fromhex(step["frame_hex"]))
                assert result == (step["errors"], step["messages"])
