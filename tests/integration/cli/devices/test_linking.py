"""Tests for `unibus device add` and `unibus device link`."""

import asyncio
import re
import time

import pytest

import unibus
from tests.integration.cli.devices.conftest import MachineFactory
from tests.support.cli import CliUser, interrupt
from tests.support.cli_devices import LINK, active_devices, fail, history, link, on_terminal, succeed, waiting
from unibus.client._membership import devices
from unibus.crypto.invites import read_token

WRONG_DIGITS = "0" * 20


def test_second_machine_reads_all_history(root: CliUser, machine: MachineFactory) -> None:
    old, new = machine("member"), machine()
    old.run_ok("room", "create", "diary", "--history", "since-join")
    old.run_ok("send", "diary", "before")
    old.run_ok("room", "archive", "diary")
    assert "device" not in old.run_json("whoami")[0]

    with on_terminal(old, "device", "add", "laptop") as screen:
        screen.answer("Create one first?", "n")
        screen.wait_for("waiting for it")
        assert "█" in screen.screen
        (token,) = re.findall(r"unibus device link (unibus-link1\.\S+)", screen.screen)
        with on_terminal(new, "device", "link", token) as joining:
            joining.answer("Did you just create this token yourself, or request it from the person who hosts", "y")
            joining.wait_for("waiting for the other device")
            # `answer` waits for a space, which click 8.2 writes to the standard output that this command has closed.
            screen.wait_for("Digits shown on the new machine:")
            screen.type(WRONG_DIGITS)
            screen.wait_for("type them again")
            screen.wait_for("Digits shown on the new machine:")
            screen.type(re.findall(r"token: ([0-9 ]+)", joining.screen)[0])
            assert (screen.finish(), joining.finish()) == (0, 0)
    assert f"this machine is now a device of {old.handle} on bus" in joining.screen

    assert history(new, "diary") == ["before"]
    assert new.run_json("whoami")[0]["device"] == "laptop"
    assert [re.split(r"  +", line)[::2] for line in new.run_ok("device", "list").splitlines()] == [
        ["name", "by"],
        ["first", "root/first"],
        ["laptop", "first"],
    ]
    assert [row["name"] for row in new.run_json("device", "list") if row["current"]] == ["laptop"]
    assert read_token(token).key.public not in root.run_ok("user", "invites")
    assert re.search(rf"{old.handle}/first +device.add {old.handle}/laptop ", root.run_ok("audit"))
    assert "another machine has used this token" in fail(machine(), *LINK, token)


def test_stolen_token_is_useless_and_withdrawn(machine: MachineFactory) -> None:
    old, new, thief = machine("member"), machine(), machine()
    with (
        waiting(old, "token", "device", "add", "laptop") as (adding, token),
        waiting(thief, "digits", *LINK, token) as (stealing, _),
    ):
        assert "do not approve it" in fail(new, *LINK, token)
        result = old.finish(adding, WRONG_DIGITS.encode())
        assert (result.status, "run unibus device add laptop again" in result.err) == (1, True)
        assert "this token was withdrawn" in thief.finish(stealing).err
    assert active_devices(old) == ["first"]
    link(old, new, "laptop")


@pytest.mark.timeout(300)
def test_interrupted_or_killed_steps_can_be_repeated(machine: MachineFactory) -> None:
    old, new = machine("member"), machine()
    with waiting(old, "token", "device", "add", "laptop") as (adding, token):
        assert adding.stderr is not None
        while b"waiting" not in (line := adding.stderr.readline()):
            assert line
        interrupt(adding)
        assert old.finish(adding).status == 130
    assert "this token was withdrawn: use your other device to run unibus device add" in fail(new, *LINK, token)

    with waiting(old, "token", "device", "add", "laptop") as (_, token), waiting(new, "digits", *LINK, token):
        pass  # both are killed after the request

    with waiting(old, "token", "device", "add", "laptop") as (adding, token):
        with waiting(new, "digits", *LINK, token) as (_, digits):
            pass
        with waiting(new, "digits", *LINK, token) as (_, same_digits):
            assert same_digits == digits
        assert old.finish(adding, digits.encode()).status == 0
    succeed(new, *LINK, token)
    assert active_devices(new) == ["first", "laptop"]


def test_join_does_not_wait_for_the_end_of_its_input(machine: MachineFactory) -> None:
    ada, laptop = machine("member"), machine()
    with waiting(ada, "token", "device", "add", "laptop") as (_, token), on_terminal(laptop, *LINK, "-") as screen:
        screen.type(f"\n{token}")
        screen.wait_for("type these digits")


def test_expired_token(machine: MachineFactory, monkeypatch: pytest.MonkeyPatch) -> None:
    old = machine("member")
    monkeypatch.setattr(devices, "DEVICE_INVITE_TTL", 3)

    async def invite() -> str:
        async with unibus.connect(old.environment["UNIBUS_URL"], old.identity) as client:
            return (await client.devices.invite("laptop")).text

    token = asyncio.run(invite())
    time.sleep(4)
    assert "this token has expired: use your other device to run unibus device add" in fail(machine(), *LINK, token)


@pytest.mark.slow
def test_revoked_machine_is_linked_again_as_advised(machine: MachineFactory) -> None:
    old, new = machine("member"), machine()
    old.run_ok("profile", "save", "default")
    link(old, new, "laptop")
    new.run_ok("device", "revoke", "first")
    assert "link it again from another one" in old.run_error("whoami")
    with waiting(new, "token", "device", "add", "found") as (_, token):
        assert "a new --profile NAME" in fail(old, *LINK, token)
    link(new, old, "found", "--profile", "again")
    assert active_devices(old, "--profile", "again") == ["laptop", "found"]
    assert old.run_json("whoami")[0]["device"] == "found"
    link(new, old, "extra", "--profile", "extra")
    assert succeed(old, "--json", "whoami").json[0]["device"] == "found"  # a profile that works stays current


def test_link_token_passed_off_as_an_invite(root: CliUser, machine: MachineFactory) -> None:
    impostor, carol = machine("member"), machine()
    with waiting(impostor, "token", "device", "add", "laptop") as (_, token):
        assert f"a device of {impostor.handle}, and whoever created it could read" in fail(carol, "join", token)
        assert "invalid invite token" in fail(carol, "join", token.replace("unibus-link1.", "unibus1."))
        assert "pass --created-by-me" in fail(carol, "device", "link", token, stdin=b"y\n")
        with on_terminal(carol, "device", "link", token) as screen:
            screen.wait_for(f"would become a device of {impostor.handle} at ")
            screen.answer("Did you just create", "")
            assert screen.finish() == 1
    assert "not a link token" in fail(carol, *LINK, root.run_json("user", "invite")[0]["token"])
    assert not carol.identity.exists()


def test_file_is_repeatable_and_not_left_after_a_refusal(machine: MachineFactory) -> None:
    bot = machine("member")
    add = ("device", "add", "second", "--file")
    assert bot.run_json(*add, "second.nk") == bot.run_json(*add, "second.nk")
    assert (bot.home / "second.nk").stat().st_mode & 0o777 == 0o600
    assert "names are never reused" in bot.run_error(*add, "third.nk")
    assert not (bot.home / "third.nk").exists()
