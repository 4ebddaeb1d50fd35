"""`UNIBUS_BUS` pins the bus's id."""

from pathlib import Path

import pytest

from tests.support.bus import RunningBus
from tests.support.cli import CliUser
from unibus import connect
from unibus.errors import AccessError

OTHER_BUS = "A" * 43


@pytest.fixture(scope="module")
def bus_id(ada: CliUser) -> str:
    return str(ada.run_json("whoami")[0]["bus"])


@pytest.fixture
def machine(outsider: CliUser, ada: CliUser) -> CliUser:
    """A machine that has only a key."""
    outsider.environment["UNIBUS_IDENTITY"] = str(outsider.write("key.nk", ada.identity.read_bytes()))
    return outsider


def test_machine_with_only_a_key_refuses_another_bus(machine: CliUser, bus_id: str) -> None:
    machine.environment["UNIBUS_BUS"] = OTHER_BUS
    assert f"serves the bus {bus_id}, not {OTHER_BUS}" in machine.run_error("whoami")
    assert not (machine.home / "key.nk.state").exists()
    machine.environment["UNIBUS_BUS"] = bus_id
    machine.run_quiet("whoami")  # without the note about a first contact


@pytest.mark.parametrize(("command", "source"), [(["whoami"], "the state file"), (["profile", "save"], "the profile")])
def test_contradiction_is_an_error_even_offline(machine: CliUser, bus_id: str, command: list[str], source: str) -> None:
    machine.run_ok(*command)
    machine.environment |= {"UNIBUS_BUS": OTHER_BUS, "UNIBUS_URL": "http://127.0.0.1:1"}
    error = machine.run_error("send", "ops", "hello", "--retry", "1h")
    assert error.startswith(f"UNIBUS_BUS is {OTHER_BUS}, but {source} ")
    assert bus_id in error


def test_invalid_value_is_refused(machine: CliUser, bus_id: str) -> None:
    machine.environment["UNIBUS_BUS"] = bus_id[:12]
    assert machine.run_error("whoami").startswith("invalid UNIBUS_BUS")


def test_invite_to_another_bus_is_refused(ada: CliUser, outsider: CliUser, bus_id: str) -> None:
    token = ada.run_json("user", "invite", "--handle", "joiner")[0]["token"]
    outsider.environment["UNIBUS_BUS"] = OTHER_BUS
    assert f"but this is the bus {bus_id}" in outsider.run_error("join", token)
    outsider.environment["UNIBUS_BUS"] = bus_id
    outsider.run_ok("join", token)


async def test_library_reads_the_variable(
    daemon: RunningBus, ada: CliUser, bus_id: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("UNIBUS_BUS", OTHER_BUS)
    with pytest.raises(AccessError, match=f"not {OTHER_BUS}"):
        async with connect(daemon.url, ada.identity, state=tmp_path / "state"):
            pass
    monkeypatch.setenv("UNIBUS_BUS", bus_id)
    async with connect(daemon.url, ada.identity, state=tmp_path / "state") as client:
        assert client.id == bus_id
