"""Pages of very large records are limited in bytes, and a client still reads the whole log."""

from pathlib import Path

from tests.integration.server.http.harness import ApiHarness
from tests.support.builders import SignedChange, device
from tests.support.clients import BusEndpoint
from tests.support.forging import header, payload_of, token
from tests.support.node_options import node_options
from unibus.crypto.encoding import dump_json
from unibus.crypto.jws import MAX_BYTES
from unibus.model.bodies import RoomRetention
from unibus.server.daemon.node import open_node
from unibus.server.store.interface import PAGE_BYTES

PADDING_BYTES = 45_000


def padded(change: SignedChange) -> SignedChange:
    """Re-sign the change with whitespace padding."""
    payload = dump_json(payload_of(change.raw))
    return SignedChange(
        token(header(kid=device("ada").nkey), payload[:-1] + b" " * PADDING_BYTES + b"}"), change.sealed
    )


async def test_page_size_is_bounded(tmp_path: Path) -> None:
    async with open_node(node_options(tmp_path / "data")) as node:
        endpoint = BusEndpoint(f"http://127.0.0.1:{node.http_port}", tmp_path / "data")
        harness = ApiHarness(node, endpoint)
        await harness.populate()
        for number in range(40):
            change = padded(harness.room.sign("ada", RoomRetention(seconds=3600 + number)))
            response = await harness.send(harness.change_room(change))
            assert response is not None
            assert response.status == 201
            harness.room.apply(change)
        page = await harness.send(harness.read(harness.room_path("records")))
        assert page is not None
        assert PAGE_BYTES < sum(map(len, page.body["records"])) < PAGE_BYTES + MAX_BYTES
        async with endpoint.connect_as("bob") as client:
            assert (await client.room(harness.room.id)).state.retention.seconds == 3639
