"""The sweep that finishes the erasure of deleted frames."""

import json

from tests.integration.server.services.harness import ServiceHarness
from tests.support.builders import salt, user
from unibus.server.services.erasure import ErasureSweeper, erasure_index_key
from unibus.server.store.interface import Append


async def test_deletion_of_a_higher_level_is_skipped(node: ServiceHarness) -> None:
    deletion = {"frame": "0" * 40, "sender": user("ada"), "session": salt("s"), "counter": 0, "number": 7}
    index = {
        erasure_index_key("upgraded", 1): json.dumps(deletion | {"keep_until": 9}).encode(),
        erasure_index_key("other", 2): json.dumps(deletion).encode(),
    }
    await node.store.append(Append("log", 1, b"", {}, index))
    node.effects.calls.clear()
    assert await ErasureSweeper(node.store, node.effects, lambda: None).sweep()
    assert node.effects.calls == [("erase", "other", 7)]
