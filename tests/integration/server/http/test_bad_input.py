"""Invalid requests to a real node get the right error and change nothing."""

import asyncio
import json
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
import pytest_asyncio

from tests.integration.server.http.bad_requests import CASES, Case, room_change
from tests.integration.server.http.harness import LIMITS, ApiHarness
from tests.support.builders import ANY_DIGEST
from tests.support.bus import run_bus
from unibus.model.bodies import RoomRetention

pytestmark = pytest.mark.asyncio(loop_scope="module")


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def harness(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[ApiHarness]:
    """One node for all cases, since none changes it."""
    data_dir = tmp_path_factory.mktemp("bad") / "data"
    async with run_bus(data_dir, limits=LIMITS) as bus:
        harness = ApiHarness(bus)
        await harness.populate()
        yield harness


@pytest.mark.parametrize("case", CASES, ids=lambda case: case.name)
async def test_bad_input_is_rejected(harness: ApiHarness, case: Case) -> None:
    before = harness.snapshot()
    response = await harness.send(case.build(harness))
    assert response is not None
    assert (response.status, response.problem) == (case.status, case.problem), response.body
    assert response.headers["content-type"] == "application/problem+json"
    assert harness.snapshot() == before
    valid = await harness.send(harness.read())
    assert valid is not None
    assert valid.status == 200


async def test_truncated_body_changes_nothing(harness: ApiHarness) -> None:
    before = harness.snapshot()
    request = harness.change_directory(harness.dir_builder.sign_admit("zoe"))
    assert await harness.send(request[:-10], then_close=True) is None
    assert harness.snapshot() == before


async def test_replay_changes_nothing(harness: ApiHarness) -> None:
    request = harness.read()
    first = await harness.send(request)
    before = harness.snapshot()
    replay = await harness.send(request)
    assert first is not None
    assert replay is not None
    assert (first.status, replay.status, replay.problem) == (200, 401, "nonce-replayed")
    assert harness.snapshot() == before


async def test_conflict_returns_the_head(harness: ApiHarness) -> None:
    response = await harness.send(room_change("prev", ANY_DIGEST)(harness))
    head = harness.room.state.head
    assert response is not None
    assert (response.body["sequence"], response.body["hash"]) == (head.sequence, head.hash)


async def test_append_is_idempotent(tmp_path: Path) -> None:
    async with run_bus(tmp_path / "data") as bus:
        harness = ApiHarness(bus)
        await harness.populate()
        before, rotation = harness.snapshot(), harness.room.sign_rotate()
        responses = [await harness.send(harness.change_room(rotation)) for _ in range(3)]
        first = harness.snapshot()
        assert first != before
        responses.append(await harness.send(harness.change_room(rotation)))
        assert harness.snapshot() == first
        assert {(response.status, json.dumps(response.body)) for response in responses if response} == {
            (201, json.dumps({"sequence": 4, "hash": harness.room.apply(rotation).head.hash, "unconfirmed": []}))
        }


async def test_one_of_concurrent_appends_wins(tmp_path: Path) -> None:
    async with run_bus(tmp_path / "data") as bus:
        harness = ApiHarness(bus)
        await harness.populate()
        changes = [harness.room.sign("ada", RoomRetention(seconds=3600 + number)) for number in range(8)]
        responses = await asyncio.gather(*(harness.send(harness.change_room(change)) for change in changes))
        heads = {(response.body["sequence"], response.body["hash"]) for response in responses if response}
        assert sorted(response.status for response in responses if response) == [201] + [409] * 7
        assert {response.problem for response in responses if response} == {None, "head-conflict"}
        assert len(heads) == 1
        assert (await bus.node.state.cache.room(harness.room.id)).head.sequence == heads.pop()[0]
