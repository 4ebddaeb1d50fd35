"""A user with devices on two servers."""

import asyncio
import os
from pathlib import Path
from unittest import mock

import pytest

from tests.integration.cli.conftest import UserFactory
from tests.support.cli import CliUser
from tests.support.cli_devices import link, succeed
from unibus import connect
from unibus.apps.ui.views.local_keys import describe_local_keys

HOME = "https://home.example.org"
CABIN = "https://cabin.example.org"


async def declare_server(machine: CliUser, origin: str) -> list[str]:
    """Return the hosts that this server's page then warns about."""
    with mock.patch.dict(os.environ, machine.environment, clear=True):
        async with connect() as client:
            await client.devices.declare_server(origin)
            local = describe_local_keys(client.admin.directory, client.devices.current, None, set())
            return local.list_other_hosts(await client.room("paged"))


@pytest.mark.changes_bus
def test_every_server_is_named(add_user: UserFactory, tmp_path: Path) -> None:
    home = add_user("owner")
    cabin = CliUser(tmp_path / "cabin")
    home.run_ok("room", "create", "paged")
    link(home, cabin, "cabin")
    assert asyncio.run(declare_server(home, CABIN)) == []
    assert asyncio.run(declare_server(cabin, CABIN)) == ["another host that calls itself cabin.example.org"]
    assert asyncio.run(declare_server(home, HOME)) == ["cabin.example.org"]

    for command in ("room show paged", "room list", "user list", "user show owner"):
        output = succeed(home, *command.split()).out
        assert HOME in output, command
        assert CABIN in output, command
    (room,) = home.run_json("room", "show", "paged")
    assert room["hosts"] == {"owner": HOME}
    assert room["all_hosts"] == {"owner": [CABIN, HOME]}

    succeed(home, "device", "revoke", "cabin", "--yes")
    (room,) = home.run_json("room", "show", "paged")
    assert room["all_hosts"] == {"owner": [HOME]}
    assert room["all_former_hosts"] == {"owner": [CABIN]}
