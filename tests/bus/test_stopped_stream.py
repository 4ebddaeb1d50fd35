"""Three real servers, and a member whose headers are to stop the messages of everybody."""

from pathlib import Path

from tests.bus.cluster_stage import trio
from tests.bus.raw_headers import raw_member, rows
from tests.bus.stage import OTHER_ROOM, ROOM
from unibus.model import subjects


async def test_no_other_header_stops_the_messages_of_a_cluster(tmp_path: Path) -> None:
    async with trio(tmp_path) as cluster:
        one, two = cluster.stages["one"], cluster.stages["two"]
        mallory, bob = one.member(ROOM), two.member(ROOM, OTHER_ROOM)
        inbox = subjects.inbox_prefix(mallory.user)
        async with two.connect(bob) as honest:
            for name, block in rows(mallory).items():
                async with raw_member(one.plane.client_port, mallory) as raw:  # one for each: some end the connection
                    for body, reply in ((b"", ""), (b"", f"{inbox}.x"), (b"x", f"{inbox}.id.10.fail.1.0.$FI")):
                        await raw.publish(block, body, reply)
                assert "error" not in await honest.publish(data=b"honest"), name
        for stage in cluster.stages.values():
            assert stage.plane.status().ready
            assert stage.plane.status().restarts == 0
            assert stage.plane.status().reasons == []
