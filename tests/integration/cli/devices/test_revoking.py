"""Tests for `unibus device revoke` and `unibus user lock`."""

import re

from tests.integration.cli.devices.conftest import MachineFactory
from tests.support.advice import follow
from tests.support.cli import CliUser
from tests.support.cli_devices import active_devices, fail, history, on_terminal, succeed

DESKTOP = ("--identity", "desktop.nk")


def add_devices(user: CliUser, *names: str) -> None:
    for name in names:
        user.run_ok("device", "add", name, "--file", f"{name}.nk")


def test_stolen_device_is_cut_off_and_its_changes_are_listed(root: CliUser, machine: MachineFactory) -> None:
    ada, friend, accomplice = machine("admin"), machine("member"), machine()
    ada.run_ok("room", "create", "ops")
    ada.run_ok("room", "add", "ops", friend.handle)
    ada.run_ok("send", "ops", "before")
    add_devices(ada, "desktop")
    succeed(ada, *DESKTOP, "whoami")
    succeed(accomplice, "join", ada.run_json("user", "invite", "--handle", "accomplice")[0]["token"])
    succeed(ada, "recovery", "new", "--file", "code")
    add_devices(ada, "spare")
    assert "the device 'spare' was added to your user by 'first'" in succeed(ada, *DESKTOP, "whoami").err

    with ada.start("tail", "ops", "--since", "start") as stolen:
        try:
            assert stolen.stdout is not None
            assert b"before" in stolen.stdout.readline()
            output = succeed(ada, *DESKTOP, "device", "revoke", "first", "--yes").out
            assert ada.finish(stolen).status == 1
        finally:
            stolen.kill()
    assert output.startswith("revoked first, spare\n")
    assert "ops   rotated" in output
    assert f"{ada.handle}/first added {friend.handle} as member" in output
    follow(ada, output, "user revoke accomplice")
    assert "revoked" in fail(accomplice, "whoami")
    assert re.search(r"a revoked device created your recovery code, dated 20\d\d-", output)

    friend.run_ok("send", "ops", "after")
    (ada.home / "desktop.nk").replace(ada.identity)  # as for a bot, which keeps its state file
    assert history(ada, "ops") == ["before", "after"]
    lines = friend.run_ok("tail", "ops", "--no-follow").splitlines()[-2:]
    assert [line.split("  ")[1] for line in lines] == [f"{ada.handle} (revoked device)", friend.handle]
    raw = friend.run("tail", "ops", "--no-follow", "--raw")
    assert raw.out == "before\nafter\n"
    assert raw.err.count(f"is from a revoked device of {ada.handle}") == 1
    assert [row.get("revoked") for row in friend.run_json("tail", "ops", "--no-follow")] == [True, None]
    assert re.search(r"^spare .* revoked .* by desktop$", ada.run_ok("device", "list"), re.MULTILINE)
    assert re.search(
        rf"{ada.handle}/desktop +device.revoke {ada.handle}/(first,spare|spare,first) ", root.run_ok("audit")
    )
    follow(root, output.partition("an admin must")[2], "user revoke")
    assert "revoked" in fail(ada, "whoami")


def test_backup_user_is_left_with_no_useless_secret(machine: MachineFactory) -> None:
    backup = machine("backup")
    assert "can only back up" in fail(backup, "device", "add", "second", "--file", "second.nk")
    assert "cannot have a recovery code" in fail(backup, "recovery", "new", "--file", "code")
    assert not (backup.home / "second.nk").exists()
    assert not (backup.home / "code").exists()


def test_script_never_drops_an_unnamed_device(machine: MachineFactory) -> None:
    ada = machine("member")
    add_devices(ada, "desktop", "phone")
    assert "nothing was revoked, because a lost device added phone" in fail(ada, *DESKTOP, "device", "revoke", "first")
    (result,) = succeed(ada, *DESKTOP, "--json", "device", "revoke", "first", "--keep", "phone").json
    assert (result["revoked"], result["suspect_recovery_code"]) == (["first"], None)
    assert ada.run_json(*DESKTOP, "device", "revoke", "first") == [result]
    follow(ada, ada.run_ok(*DESKTOP, "device", "revoke", "first"), "device revoke")
    assert active_devices(ada, *DESKTOP) == ["desktop"]


def test_terminal_asks_about_added_devices(machine: MachineFactory) -> None:
    ada = machine("member")
    add_devices(ada, "desktop", "phone", "spare")
    for confirmation, status, remaining in (("n", 1, 4), ("y", 0, 2)):
        with on_terminal(ada, *DESKTOP, "device", "revoke", "first") as screen:
            screen.answer("added phone", "y")
            screen.answer("added spare", "")
            screen.answer("Permanently revoke first, spare?", confirmation)
            if status == 0:
                screen.answer("When did you last have", "all")
            assert screen.finish() == status
        assert re.search(r"spare +20\d\d-\d\d-\d\d \d\d:\d\d +first +active", screen.screen)
        assert len(active_devices(ada, *DESKTOP)) == remaining


def test_locked_user_is_flagged_until_they_return(root: CliUser, machine: MachineFactory) -> None:
    bob, member = machine("member"), machine("member")

    def is_flagged() -> bool:
        return bool(re.search(rf"^{bob.handle} .* locked, key exposed$", root.run_ok("user", "list"), re.MULTILINE))

    add_devices(bob, "desktop")
    assert member.run_error("user", "lock", bob.handle) == "only an admin can lock a user"
    assert "has no recovery code" in root.run_error("user", "lock", bob.handle)
    assert f"see unibus device list {bob.handle}" in root.run_error("user", "lock", bob.handle, "--keep", "typo")
    assert root.run_json("user", "lock", bob.handle, "--keep", "desktop")[0]["revoked"] == ["first"]
    assert "revoked" in bob.run_error("whoami")
    assert is_flagged()
    succeed(bob, *DESKTOP, "recovery", "new", "--file", "code")
    assert not is_flagged()

    assert "runs `unibus recovery use`" in root.run_ok("user", "lock", bob.handle)
    assert is_flagged()
    succeed(bob, "recovery", "use", "--recovery-file", "code")
    assert not is_flagged()
    assert active_devices(root, bob.handle) == ["recovery code", "recovered"]
