"""A user with the role `backup` can back up and verify the bus, and nothing else."""

from pathlib import Path

import pytest

from tests.integration.bus.backup.test_backup import ignore_progress
from tests.support.broker.harness import Member, login_of, try_login
from tests.support.builders import first_identity, identity
from tests.support.clients import BusEndpoint, join_bus, nats_url
from tests.support.restore import restore_backdated
from unibus import connect
from unibus._errors import RecoveryCodeRequiredError
from unibus.admin import new_recovery_code
from unibus.errors import ConstraintError, ForbiddenError, UnknownUserError
from unibus.server.backup.verify_file import verify_backup

CRON = first_identity("cron")


async def test_backs_up_until_revoked(endpoint: BusEndpoint, tmp_path: Path) -> None:
    await endpoint.bootstrap()
    async with endpoint.connect_as("ada") as ada:
        await join_bus(await ada.admin.invite_user("backup"), CRON, "cron")
        async with connect(endpoint.url, CRON) as cron:
            assert (await cron.admin.verify_storage()).ok
            await cron.admin.backup(tmp_path / "backup")
            await ada.admin.revoke_user("cron")
            with pytest.raises(UnknownUserError):
                await cron.admin.backup(tmp_path / "late")
    assert (await verify_backup(tmp_path / "backup", progress=ignore_progress)).damage == []
    assert (await restore_backdated(tmp_path / "backup", tmp_path / "restored")).handle == "cron"


async def test_can_do_nothing_else(endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap("bob")
    async with endpoint.connect_as("ada") as ada:
        await ada.admin.add_user("cron", CRON.card(), "backup")
        room = await ada.create_room("hall")
        with pytest.raises(ConstraintError, match="cannot be in a room"):
            await room.add("cron")
        with pytest.raises(ConstraintError, match="to or from backup"):
            await ada.admin.set_role("cron", "admin")
        with pytest.raises(ConstraintError, match="to or from backup"):
            await ada.admin.set_role("bob", "backup")
    async with connect(endpoint.url, CRON) as cron:
        with pytest.raises(ConstraintError, match="cannot be in a room"):
            await cron.create_room("own")
        with pytest.raises(ForbiddenError, match="can only back up"):
            await cron.admin.invite_user()
        with pytest.raises(ForbiddenError, match="can only back up"):
            await cron.devices.add("second", identity("cron"))
        with pytest.raises(ForbiddenError, match="only an admin"):
            await cron.admin.purge_room(room.id)
        with pytest.raises(ForbiddenError, match="only an admin"):
            await cron.admin.audit_log()
        with pytest.raises(ForbiddenError, match="cannot log in to NATS"):
            await nats_url(cron)


async def test_adding_one_needs_the_recovery_code(endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap()
    code = new_recovery_code()
    async with endpoint.connect_as("ada") as ada:
        await ada.devices.set_recovery_code(code)
        with pytest.raises(RecoveryCodeRequiredError, match="adding a user with the backup role"):
            await ada.admin.invite_user("backup")
        with pytest.raises(RecoveryCodeRequiredError, match="adding a user with the backup role"):
            await ada.admin.add_user("cron", CRON.card(), "backup")
        await ada.admin.add_user("cron", CRON.card(), "backup", recovery_code=code)
        await ada.admin.revoke_user("cron")  # shutting out a thief must not wait for the code


async def test_node_rejects_its_nats_login(endpoint: BusEndpoint) -> None:
    bus = await endpoint.bootstrap()
    async with endpoint.connect_as("ada") as ada:
        await ada.admin.add_user("cron", CRON.card(), "backup")
        await ada.admin.add_user("bob", first_identity("bob").card())
        port = (await nats_url(ada)).port or 0
    assert await try_login(port, login_of(Member(first_identity("bob").signing, bus))) == "PONG"
    assert "Authorization Violation" in await try_login(port, login_of(Member(CRON.signing, bus)))
