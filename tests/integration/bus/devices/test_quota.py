"""A thief spends a user's daily quota on a real node, and the owner still undoes the damage."""

from pathlib import Path

import pytest

from tests.support.bus import run_bus
from tests.support.devices import random_identity, stage_theft
from unibus.admin import new_recovery_code
from unibus.errors import LimitReachedError
from unibus.server.services.limits.record_quota import RecordLimits


async def test_owner_repairs_after_the_quota_is_spent(tmp_path: Path) -> None:
    async with run_bus(tmp_path / "data", records=RecordLimits(records=25)) as endpoint:
        await endpoint.bootstrap()
        async with (
            endpoint.connect_as("ada") as admin,
            stage_theft(admin, endpoint.url, endpoint.url, first=True) as theft,
        ):

            async def flood() -> None:
                for seconds in range(60, 100):
                    await theft.thief_room.set_retention(max_age=seconds, max_bytes=None)

            with pytest.raises(LimitReachedError, match=r"daily quota of 25 records.*--record-quota-count"):
                await flood()
            await theft.thief_room.remove("ada")
            await theft.revoke()
            await theft.owner_room.set_retention(max_age=86_400, max_bytes=None)
            await theft.owner_room.add("ada")
            await theft.owner.devices.add("new", random_identity())
            await theft.owner.devices.set_recovery_code(new_recovery_code())
