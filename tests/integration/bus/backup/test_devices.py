"""Backups, verification and exports carry devices, recovery codes and revocations."""

import asyncio
import shutil
from dataclasses import dataclass
from pathlib import Path

import pytest
from yarl import URL

from tests.integration.bus.backup.test_backup import ignore_progress, run_restored_node
from tests.support.archives import Forgery
from tests.support.builders import first_identity, identity, user
from tests.support.bus import RunningBus, run_bus
from tests.support.health_checks import is_healthy, wait_for_health
from tests.support.migration import export_for_import
from tests.support.restore import restore_backdated
from unibus import Client, connect
from unibus._errors import BackupInvalidError
from unibus.admin import new_recovery_code
from unibus.errors import UnknownUserError
from unibus.profiles import recover_profile
from unibus.server.backup.verify_file import verify_backup

PHONE, STOLEN = identity("bob's phone"), identity("bob's stolen laptop")
CODE = new_recovery_code()
TEXTS = ["before the theft", "after the revocation"]


@dataclass(frozen=True)
class StoppedBus:
    """Bob has a phone and a recovery code. His laptop sent a message and uploaded `blob` before he revoked it."""

    data_dir: Path
    backup: Path
    blob: str


@pytest.fixture(scope="module")
def source(tmp_path_factory: pytest.TempPathFactory) -> StoppedBus:
    home = tmp_path_factory.mktemp("devices")
    (home / "plan").write_bytes(b"the plan")

    async def populate() -> str:
        async with run_bus(home / "data") as endpoint:
            await endpoint.bootstrap("bob")
            async with endpoint.connect_as("bob") as bob:
                room = await bob.create_room("hall", "since-join")
                await bob.devices.add("phone", PHONE)
                await bob.devices.add("laptop", STOLEN)
                await bob.devices.set_recovery_code(CODE)
                async with connect(endpoint.url, STOLEN) as laptop:
                    await (await laptop.room("hall")).send(TEXTS[0])
                    blob = (await (await laptop.room("hall")).put_blob(home / "plan", "plan")).id
                await bob.devices.revoke("laptop")
                await room.send(TEXTS[1])
            async with endpoint.connect_as("ada") as ada:
                await ada.admin.backup(home / "backup")
            return blob

    return StoppedBus(home / "data", home / "backup", asyncio.run(populate()))


async def assert_reads(client: Client, source: StoppedBus, texts: list[str], path: Path) -> None:
    room = await client.room("hall")
    assert (client.user_id, [message.text for message in await room.history()]) == (user("bob"), texts)
    await room.get_blob(source.blob, path)
    assert await asyncio.to_thread(path.read_bytes) == b"the plan"


async def assert_carried(source: StoppedBus, url: str, home: Path) -> None:
    async with connect(url, identity("ada")) as ada:
        assert list((await ada.admin.verify_storage()).damage) == []
    for revoked in (STOLEN, first_identity("bob")):
        with pytest.raises(UnknownUserError):
            async with connect(url, revoked):
                pass
    async with connect(url, PHONE) as phone:
        await assert_reads(phone, source, TEXTS, home / "on the phone")
        await (await phone.room("hall")).send("from the phone")
    recovered = await recover_profile(CODE, name=f"bob-{URL(url).port}", url=url, identity=home / "new.nk")
    async with connect(profile=recovered.profile) as bob:
        await assert_reads(bob, source, [*TEXTS, "from the phone"], home / "recovered")


async def test_restore_carries_devices_and_names_the_signing_user(source: StoppedBus, tmp_path: Path) -> None:
    assert (await verify_backup(source.backup, progress=ignore_progress)).damage == []
    summary = await restore_backdated(source.backup, tmp_path / "restored")
    assert (summary.user, summary.handle, summary.blobs) == (user("ada"), "ada", 1)
    async with run_restored_node(tmp_path / "restored") as endpoint:
        await assert_carried(source, endpoint.url, tmp_path)


async def test_migration_carries_devices(source: StoppedBus, node: RunningBus, tmp_path: Path) -> None:
    settings = await export_for_import(await asyncio.to_thread(shutil.copytree, source.data_dir, tmp_path / "source"))
    node.environment |= settings
    daemon = await node.launch("--store", "kv")
    await daemon.wait_for_log("imported the bus")
    await wait_for_health(daemon, lambda health: is_healthy(health) and health["initialized"])
    await assert_carried(source, daemon.url, tmp_path)


async def test_backup_signed_by_an_admins_revoked_device_is_rejected(source: StoppedBus, tmp_path: Path) -> None:
    forgery = Forgery(source.backup, tmp_path)
    forgery.signer = first_identity("ada").signing  # its key is also ada's user id
    path = forgery.write(tmp_path / "forged")
    assert [damage.kind for damage in (await verify_backup(path, progress=ignore_progress)).damage] == ["archive"]
    with pytest.raises(BackupInvalidError, match="not signed by an admin"):
        await restore_backdated(path, tmp_path / "restored")


@pytest.mark.root
async def test_daemon_imports_an_encrypted_backup(source: StoppedBus, node: RunningBus, tmp_path: Path) -> None:
    script = f"age-keygen -o key && age --encrypt -i key -o backup.age {source.backup}"
    assert await (await asyncio.create_subprocess_shell(script, cwd=tmp_path)).wait() == 0
    flags = ("--import", str(tmp_path / "backup.age"), "--decrypt-with", str(tmp_path / "key"))
    daemon = await node.launch("--store", "kv", *flags)
    await daemon.wait_for_log("imported the bus")
    await daemon.stop()
    (tmp_path / "key").unlink()
    await (await node.launch("--store", "kv", *flags)).wait_for_log("the bus exists, so --import can be removed")
