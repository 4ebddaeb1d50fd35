"""Pages of very large records are limited in bytes, and a client still reads the whole log."""

from pathlib import Path

from tests.integration.server.http.bad_input import Stage
from tests.support.builders import Change
from tests.support.forging import header, payload_of, token
from tests.support.node_options import options
from tests.support.people import Place
from unibus.crypto.encoding import dump_json
from unibus.crypto.jws import MAX_BYTES
from unibus.model.bodies import RoomRename
from unibus.server.daemon.node import open_node
from unibus.server.store.interface import PAGE_BYTES

BLANKS = 45_000


def padded(change: Change) -> Change:
    """Re-sign the change with whitespace padding."""
    payload = dump_json(payload_of(change.raw))
    return Change(token(header(), payload[:-1] + b" " * BLANKS + b"}"), change.sealed)


async def test_a_page_of_padded_records_is_bounded_and_their_log_is_read_whole(tmp_path: Path) -> None:
    async with open_node(options(tmp_path / "data")) as node:
        place = Place(f"http://127.0.0.1:{node.http_port}", tmp_path / "data")
        stage = Stage(node, place)
        await stage.set()
        for number in range(40):
            change = padded(stage.room.sign("ada", RoomRename(name=f"name {number}")))
            answer = await stage.send(stage.change_room(change))
            assert answer is not None
            assert answer.status == 201
            stage.room.take(change)
        page = await stage.send(stage.read(stage.at_room("records")))
        assert page is not None
        assert PAGE_BYTES < sum(map(len, page.members["records"])) < PAGE_BYTES + MAX_BYTES
        async with place.enter("bob") as bus:
            assert (await bus.room(stage.room.id)).name == "name 39"
