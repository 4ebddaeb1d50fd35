"""Pages of very large records are limited in bytes, and a client still reads the whole log."""

from pathlib import Path

from tests.integration.server.http.harness import ApiHarness
from tests.support.bus import run_bus
from tests.support.internals import state_of
from unibus.crypto.jws import MAX_BYTES
from unibus.model.bodies import MAX_NOTE_LENGTH, LogNote
from unibus.server.services.limits.record_quota import RecordLimits
from unibus.server.store.interface import PAGE_BYTES


async def test_page_size_is_bounded(tmp_path: Path) -> None:
    async with run_bus(tmp_path / "data", records=RecordLimits(directory_bytes=2 << 20)) as endpoint:
        harness = ApiHarness(endpoint)
        await harness.populate()
        for _ in range(100):
            change = harness.room.sign("ada", LogNote(name="large", data="A" * MAX_NOTE_LENGTH))
            response = await harness.send(harness.change_room(change))
            assert response is not None
            assert response.status == 201
            harness.room.apply(change)
        page = await harness.send(harness.read(harness.room_path("records")))
        assert page is not None
        assert PAGE_BYTES < sum(map(len, page.body["records"])) < PAGE_BYTES + MAX_BYTES
        async with endpoint.connect_as("bob") as client:
            assert state_of(await client.room(harness.room.id)).head == harness.room.state.head
