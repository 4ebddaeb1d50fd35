"""Tests for `unibus identity new|show|nats-seed`."""

import asyncio
import os
from pathlib import Path

import aiohttp
import nats
import pytest

from tests.support.bus import RunningBus
from tests.support.cli import CliUser
from unibus.crypto.identity import IdentityKeys, read_card


@pytest.fixture
def cli_user(tmp_path: Path) -> CliUser:
    return CliUser(tmp_path / "home")


def test_new_creates_private_file(cli_user: CliUser) -> None:
    output = cli_user.run_ok("identity", "new").splitlines()
    user = IdentityKeys.from_seed(cli_user.identity.read_text().strip()).device.nkey
    assert output == [f"created {user}", f"  in {cli_user.identity}"]
    assert cli_user.identity.stat().st_mode & 0o777 == 0o600
    assert cli_user.identity.parent.stat().st_mode & 0o777 == 0o700


def test_show_variants(cli_user: CliUser) -> None:
    cli_user.run_ok("identity", "new")
    seed = cli_user.identity.read_text().strip()
    user = IdentityKeys.from_seed(seed).device.nkey
    assert cli_user.run_ok("identity", "show").splitlines() == [
        f"key   {user}",
        f"file  {cli_user.identity}",
        "bus   none yet",
    ]
    assert cli_user.run_json("identity", "show") == [{"device": user, "path": str(cli_user.identity), "bus": None}]
    card = cli_user.run_ok("identity", "show", "--card").strip()
    assert read_card(card).user == user
    assert seed not in card
    assert cli_user.run_ok("identity", "show", "--seed") == f"{seed}\n"


def test_new_never_overwrites(cli_user: CliUser) -> None:
    cli_user.run_ok("identity", "new")
    before = cli_user.identity.read_bytes()
    output = cli_user.run_error("identity", "new")
    assert output == f"an identity already exists at {cli_user.identity}; name another file with --identity"
    assert cli_user.identity.read_bytes() == before


def test_missing_identity_suggests_new(cli_user: CliUser) -> None:
    output = cli_user.run_error("identity", "show")
    assert output == f"there is no identity at {cli_user.identity}: create one with unibus identity new"


def test_suggested_command_keeps_identity_option(cli_user: CliUser) -> None:
    output = cli_user.run_error("--identity", "of bob.nk", "identity", "show")
    assert output.rstrip().endswith("create one with unibus --identity 'of bob.nk' identity new")
    cli_user.run_ok("--identity", "of bob.nk", "identity", "new")
    cli_user.run_ok("--identity", "of bob.nk", "identity", "show")
    assert not cli_user.identity.exists()


@pytest.mark.parametrize("mode", [0o644, 0o640, 0o604, 0o660])
def test_rejects_unsafe_permissions(cli_user: CliUser, mode: int) -> None:
    cli_user.run_ok("identity", "new")
    cli_user.identity.chmod(mode)
    output = cli_user.run_error("identity", "show", "--seed")
    assert output == f"the identity {cli_user.identity} can be read by others: chmod 600 {cli_user.identity}"


@pytest.mark.parametrize(
    "content", [b"", b"SUAB", b"\xff\xfe\x00", b"UCRR3ACKGKFJWYAIF4SXT3YKVP4EVU6AJUO22EPVWF4QNDXSFTBD4AOQ", b"A" * 9999]
)
def test_invalid_file_is_rejected_without_echoing_it(cli_user: CliUser, content: bytes) -> None:
    path = cli_user.write("wrong.nk", content)
    output = cli_user.run_error("--identity", "wrong.nk", "identity", "show")
    assert output.startswith("wrong.nk is not a valid identity file: ")
    assert not content or content.decode(errors="replace") not in output
    assert path.read_bytes() == content


def test_rejects_pipe_without_writer(cli_user: CliUser) -> None:
    os.mkfifo(cli_user.home / "pipe.nk", 0o600)
    assert cli_user.run_error("--identity", "pipe.nk", "identity", "show").startswith(
        "the identity pipe.nk is an empty pipe"
    )


def test_unwritable_path(cli_user: CliUser) -> None:
    cli_user.write("file", "")
    output = cli_user.run_error("--identity", "file/identity.nk", "identity", "new")
    assert output == "cannot write an identity to file/identity.nk: not a directory"


def test_state_option_leaves_identity_directory_untouched(ada: CliUser, room: str, tmp_path: Path) -> None:
    service = CliUser(tmp_path / "service", ada.environment["UNIBUS_URL"])
    service.environment |= {"UNIBUS_IDENTITY": "secrets/ada.nk", "UNIBUS_STATE": "kept/ada"}
    service.home.joinpath("secrets").mkdir()
    service.write("secrets/ada.nk", ada.identity.read_bytes())
    assert service.run("send", room, "the first contact").err.startswith("first contact with bus ")
    assert service.run("send", room, "and the second").err == ""
    service.run_ok("blob", "put", room, "secrets/ada.nk", "--name", "a file")
    assert [path.name for path in service.home.joinpath("secrets").iterdir()] == ["ada.nk"]
    assert {path.name for path in service.home.joinpath("kept").iterdir()} == {
        "ada",
        "ada.cache",
        "ada.lock",
        "ada.uploads",
    }


def test_nats_seed_works_with_standard_client(ada: CliUser, daemon: RunningBus) -> None:
    (login,) = ada.run_json("identity", "nats-seed")
    assert ada.run_ok("identity", "nats-seed", "--token").strip() == login["token"]
    without_state = ada.run("--state", "new.state", "identity", "nats-seed")
    assert without_state.out.strip() == login["seed"]
    seed_file = ada.write("nats.seed", without_state.out)
    assert "this is a NATS seed" in ada.run_error("--identity", "nats.seed", "identity", "show")

    async def log_in() -> None:
        async with aiohttp.request("GET", f"{daemon.url}/v1/bus") as response:
            url = f"nats://127.0.0.1:{(await response.json())['nats_port']}"
        client = await nats.connect(url, nkeys_seed=str(seed_file), token=login["token"], allow_reconnect=False)
        await client.flush()
        await client.close()

    asyncio.run(log_in())
