"""Tests for `unibus identity new|show|nats-seed`."""

import asyncio
import os
import shlex
from pathlib import Path

import aiohttp
import nats
import pytest

from tests.integration.cli.commands import Person, Town
from unibus.crypto.identity import Identity, read_card


@pytest.fixture
def person(tmp_path: Path) -> Person:
    return Person(tmp_path / "home")


def test_new_makes_a_private_file_and_says_where(person: Person) -> None:
    said = person.does("identity", "new").splitlines()
    user = Identity.from_seed(person.identity.read_text().strip()).user
    assert said == [f"created {user}", f"  in {person.identity}: back this file up, it cannot be recovered"]
    assert person.identity.stat().st_mode & 0o777 == 0o600
    assert person.identity.parent.stat().st_mode & 0o777 == 0o700


def test_show_in_all_its_forms(person: Person) -> None:
    person.does("identity", "new")
    seed = person.identity.read_text().strip()
    user = Identity.from_seed(seed).user
    assert person.does("identity", "show").splitlines() == [
        f"user  {user}",
        f"file  {person.identity}",
        "bus   none yet",
    ]
    assert person.values("identity", "show") == [{"user": user, "path": str(person.identity), "bus": None}]
    card = person.does("identity", "show", "--card").strip()
    assert read_card(card).user == user
    assert seed not in card
    assert person.does("identity", "show", "--seed") == f"{seed}\n"


def test_an_identity_is_never_overwritten(person: Person) -> None:
    person.does("identity", "new")
    before = person.identity.read_bytes()
    said = person.refused("identity", "new")
    assert said == f"an identity already exists at {person.identity}; choose another path"
    assert person.identity.read_bytes() == before


def test_without_an_identity_the_next_step_is_named(person: Person) -> None:
    said = person.refused("identity", "show")
    assert said == f"there is no identity at {person.identity}: create one with unibus identity new"


def test_the_next_step_works_as_it_stands_for_an_identity_elsewhere(person: Person) -> None:
    said = person.refused("--identity", "of bob.nk", "identity", "show")
    command = shlex.split(said.partition("create one with ")[2])
    assert command == ["unibus", "--identity", "of bob.nk", "identity", "new"]
    person.does(*command[1:])
    person.does("--identity", "of bob.nk", "identity", "show")
    assert not person.identity.exists()


@pytest.mark.parametrize("mode", [0o644, 0o640, 0o604, 0o660])
def test_an_identity_that_others_can_read_is_refused(person: Person, mode: int) -> None:
    person.does("identity", "new")
    person.identity.chmod(mode)
    said = person.refused("identity", "show", "--seed")
    assert said == f"other users can access the identity {person.identity}; run chmod 600 {person.identity}"


@pytest.mark.parametrize(
    "content", [b"", b"SUAB", b"\xff\xfe\x00", b"UCRR3ACKGKFJWYAIF4SXT3YKVP4EVU6AJUO22EPVWF4QNDXSFTBD4AOQ", b"A" * 9999]
)
def test_a_file_that_holds_no_seed_is_refused_and_not_repeated(person: Person, content: bytes) -> None:
    path = person.write("wrong.nk", content)
    said = person.refused("--identity", "wrong.nk", "identity", "show")
    assert said.startswith("wrong.nk is not a valid identity file: ")
    assert not content or content.decode(errors="replace") not in said
    assert path.read_bytes() == content


def test_a_pipe_in_the_identitys_place_is_refused_at_once(person: Person) -> None:
    os.mkfifo(person.home / "pipe.nk", 0o600)
    assert person.refused("--identity", "pipe.nk", "identity", "show") == "pipe.nk is not a file"


def test_a_place_that_cannot_be_written_is_named(person: Person) -> None:
    person.write("file", "")
    said = person.refused("--identity", "file/identity.nk", "identity", "new")
    assert said == "cannot write an identity to file/identity.nk: not a directory"


def test_beside_an_identity_that_is_a_mounted_secret_nothing_is_written(ada: Person, room: str, tmp_path: Path) -> None:
    service = Person(tmp_path / "service", ada.environment["UNIBUS_URL"])
    service.environment |= {"UNIBUS_IDENTITY": "secrets/ada.nk", "UNIBUS_STATE": "kept/ada"}
    service.home.joinpath("secrets").mkdir()
    service.write("secrets/ada.nk", ada.identity.read_bytes())
    assert service.run("send", room, "the first contact").err.startswith("first contact with bus ")
    assert service.run("send", room, "and the second").err == ""
    service.does("blob", "put", room, "secrets/ada.nk", "--name", "a file")
    assert [path.name for path in service.home.joinpath("secrets").iterdir()] == ["ada.nk"]
    assert {path.name for path in service.home.joinpath("kept").iterdir()} == {"ada", "ada.uploads"}


def test_nats_seed_prints_credentials_that_a_stock_client_can_use(ada: Person, town: Town) -> None:
    (login,) = ada.values("identity", "nats-seed")
    assert ada.does("identity", "nats-seed", "--token").strip() == login["token"]
    without_state = ada.run("--state", "new.state", "identity", "nats-seed")
    assert without_state.out.strip() == login["seed"]
    seed_file = ada.write("nats.seed", without_state.out)
    assert "this is a NATS seed" in ada.refused("--identity", "nats.seed", "identity", "show")

    async def log_in() -> None:
        async with aiohttp.request("GET", f"{town.url}/v1/bus") as response:
            url = f"nats://127.0.0.1:{(await response.json())['nats_port']}"
        client = await nats.connect(url, nkeys_seed=str(seed_file), token=login["token"], allow_reconnect=False)
        await client.flush()
        await client.close()

    asyncio.run(log_in())
