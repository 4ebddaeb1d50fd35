"""An admin's stolen device cannot empty the bus without the recovery code."""

import asyncio
from pathlib import Path

import pytest

from tests.support.builders import identity
from tests.support.bus import RunningBus
from tests.support.cli import CliUser
from tests.support.cli_devices import fail
from tests.support.clients import BusEndpoint
from unibus._errors import RecoveryCodeRequiredError
from unibus.admin import new_recovery_code
from unibus.client._config.identity_file import save_identity

USERS = ("bob", "cyd", "dan", "eve", "fay")


async def lose_three_users(endpoint: BusEndpoint, code: str) -> str:
    """Give ada a recovery code, let her lock bob and revoke cyd and dan, and return the id of an abandoned room."""
    await endpoint.bootstrap(*USERS)
    for name in ("bob", "eve"):
        async with endpoint.connect_as(name) as client:
            await client.devices.set_recovery_code(new_recovery_code())
    async with endpoint.connect_as("cyd") as cyd, endpoint.connect_as("ada") as ada:
        room = await cyd.create_room("alone")
        await ada.devices.set_recovery_code(code)
        await ada.devices.lock("bob")
        await ada.admin.revoke_user("cyd")
        await ada.admin.revoke_user("dan")
    return room.id


async def test_fourth_user_and_purge_need_the_code(endpoint: BusEndpoint) -> None:
    room = await lose_three_users(endpoint, code := new_recovery_code())
    async with endpoint.connect_as("ada") as ada:
        for attempt in (ada.admin.revoke_user("fay"), ada.devices.lock("eve"), ada.admin.purge_room(room)):
            with pytest.raises(RecoveryCodeRequiredError, match="--require-recovery-code off"):
                await attempt
        await ada.admin.revoke_user("bob")  # he was counted when he was locked
        await ada.admin.revoke_user("fay", recovery_code=code)
        await ada.devices.lock("eve", recovery_code=code)
        await ada.admin.purge_room(room, recovery_code=code)
        assert (await ada.admin.audit_log())[-1].action == "room.purge"


@pytest.mark.system
async def test_commands_ask_and_operator_lifts(node: RunningBus, tmp_path: Path) -> None:
    daemon = await node.launch()
    cli = CliUser(tmp_path / "ada", node.url)
    room = await lose_three_users(node, code := new_recovery_code())
    save_identity(identity("ada"), cli.identity)
    await daemon.stop()
    daemon = await node.launch()
    for command in (("user", "lock", "eve"), ("room", "purge", room)):
        assert "pass --recovery-file" in await asyncio.to_thread(fail, cli, *command)
        result = await asyncio.to_thread(cli.run, *command, "--recovery-file", "-", stdin=code.encode())
        assert result.status == 0, result.err
    await daemon.stop()
    daemon = await node.launch("--require-recovery-code", "off")
    async with node.connect_as("ada") as ada:
        await ada.admin.revoke_user("fay")
        await ada.admin.purge_room(room)
