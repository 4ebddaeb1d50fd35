"""Tests for `unibus recovery new`, `unibus recovery use` and the commands that ask for the code."""

import re
import shutil
from pathlib import Path

import pytest

import unibus
from tests.integration.cli.devices.conftest import MachineFactory
from tests.support.advice import follow
from tests.support.bus import run_bus_sync
from tests.support.cli import CliUser
from tests.support.cli_devices import active_devices, fail, history, on_terminal, succeed, waiting
from tests.support.pki import LocalCA

CODE = re.compile(r"(?:[A-Z2-7]{5}-){7}[A-Z2-7]{5}")
FROM_FILE = ("--recovery-file", "code")


def create_code(user: CliUser) -> str:
    succeed(user, "recovery", "new", "--file", "code")
    return (user.home / "code").read_text().strip()


def mistype(code: str) -> str:
    return ("B" if code[0] == "A" else "A") + code[1:]


def recovery_check(user: CliUser) -> str:
    return next(str(row["status"]) for row in user.run_json("doctor") if row["check"] == "recovery")


def test_code_is_valid_only_once_it_is_typed_back(machine: MachineFactory) -> None:
    ada = machine("admin")
    assert "it is not valid" in fail(ada, "recovery", "new")
    assert "cannot write the recovery code" in fail(ada, "recovery", "new", "--file", "missing/code")
    with waiting(ada, "code", "recovery", "new"):
        pass  # killed at the prompt
    assert recovery_check(ada) == "warn"

    with on_terminal(ada, "device", "add", "spare", "--file", "spare.nk") as screen:
        screen.answer("Create one first?", "")
        screen.answer("Write it down", unibus.admin.new_recovery_code())
        (code,) = CODE.findall(screen.screen)
        screen.answer("Write it down", mistype(code))
        screen.answer("Write it down", code.lower().replace("-", " "))
        assert screen.finish() == 0
    assert "need the code to appoint" in screen.screen
    assert "works only on this machine" in screen.screen
    assert f"address  {ada.environment['UNIBUS_URL']}" in screen.screen
    assert ("only admin" in screen.screen, "added the device spare" in screen.screen) == (False, True)
    assert recovery_check(ada) == "ok"

    with on_terminal(ada, "recovery", "new", "--file", "code") as screen:
        screen.answer("Recovery code", mistype(code))
        screen.answer("Recovery code", code)
        assert screen.finish() == 0
    assert not CODE.search(screen.screen)
    assert "does not accept this recovery code" in fail(machine(), "recovery", "use", stdin=code.encode())


def test_copied_identity_file_is_reported_until_confirmed(machine: MachineFactory) -> None:
    ada, thief = machine("admin"), machine()
    thief.identity.parent.mkdir(parents=True, exist_ok=True)
    shutil.copy(ada.identity, thief.identity)
    assert "you have no recovery code" in fail(
        ada, "recovery", "check", stdin=unibus.admin.new_recovery_code().encode()
    )
    thief.run_ok("device", "add", "spare", "--file", "spare.nk")
    code = create_code(thief)

    assert [row["check"] for row in succeed(ada, "--json", "doctor").json if "not confirmed" in row["detail"]] == [
        "identity",
        "recovery",
    ]
    listed = succeed(ada, "device", "list")
    assert (listed.out.count("active, not confirmed"), listed.err.count("is not confirmed")) == (2, 2)
    assert "no device called 'other'" in fail(ada, "device", "confirm", "other")
    succeed(ada, "device", "confirm", "spare")
    wrong = ada.run("recovery", "check", stdin=unibus.admin.new_recovery_code().encode())
    assert (wrong.status, "a recovery code was added" in wrong.err, "spare" in wrong.err) == (1, True, False)
    succeed(ada, "recovery", "check", stdin=code.encode())
    assert recovery_check(ada) == "ok"


def test_file_is_repeatable_and_never_overwritten(machine: MachineFactory) -> None:
    ada = machine("member")
    code = create_code(ada)
    assert (ada.home / "code").stat().st_mode & 0o777 == 0o600
    assert create_code(ada) == code
    assert "choose another file" in fail(ada, "recovery", "new", "--file", "code", *FROM_FILE)


def test_replacing_needs_the_current_code(machine: MachineFactory) -> None:
    ada = machine("member")
    create_code(ada)
    replace = ("recovery", "new", "--file", "next")
    assert "pass --recovery-file" in fail(ada, *replace)
    other = unibus.admin.new_recovery_code().encode()
    assert "not your current recovery code" in fail(ada, *replace, "--recovery-file", "-", stdin=other)
    assert not (ada.home / "next").exists()
    for outcome in ("replaced", "unchanged"):
        assert succeed(ada, "--json", *replace, *FROM_FILE).json == [{"recovery_code": outcome}]
    assert "was used before" in fail(ada, "recovery", "new", "--file", "code", "--recovery-file", "next")


def test_changes_to_admins_ask_for_the_code(machine: MachineFactory) -> None:
    ada, bob, cyd = machine("admin"), machine("member"), machine()
    code, card = create_code(ada), unibus.profiles.new_identity(cyd.identity).card()
    ada.run_ok("user", "invite", "--recovery-file", "not needed")
    for arguments in (
        ("add", "second-admin", card, "--role", "admin"),
        ("invite", "--role", "admin"),
        ("role", bob.handle, "admin"),
        ("revoke", "second-admin"),
    ):
        assert "pass --recovery-file" in ada.run_error("user", *arguments)
        ada.run_ok("user", *arguments, *FROM_FILE)
    with on_terminal(ada, "user", "role", bob.handle, "member") as screen:
        screen.answer("Recovery code", code)
        assert screen.finish() == 0
    assert (code in screen.screen, f"{bob.handle} is now member" in screen.screen) == (False, True)


@pytest.mark.slow
def test_only_admin_recovers_with_a_private_ca(tmp_path: Path) -> None:
    authority = LocalCA(tmp_path / "pki")
    chain, key = authority.server()
    old, new = CliUser(tmp_path / "old"), CliUser(tmp_path / "new")
    with run_bus_sync(tmp_path, f"--tls-cert={chain}", f"--tls-key={key}") as daemon:
        url, ca = ("--url", daemon.url.replace("http://", "https://")), ("--ca", str(authority.ca))
        old.run_ok(*url, *ca, "init", "ada", "--token-file", str(daemon.data_dir / "bootstrap-token"))
        old.run_ok("room", "create", "ops")
        old.run_ok("send", "ops", "before")
        old.run_ok("user", "add", "bob", unibus.profiles.new_identity(tmp_path / "bob.nk").card())
        follow(old, old.run("recovery", "new").err, "user role", HANDLE="bob")
        created = succeed(old, "recovery", "new", "--file", "code")
        assert ("You are the only admin" in created.err, url[1] in created.out) == (False, True)
        old.run_ok("user", "role", "bob", "member", *FROM_FILE)
        code = create_code(old)
        old.run_ok("device", "add", "spare", "--file", "spare.nk")
        old.run_ok("--identity", "spare.nk", "device", "revoke", "first")

        assert "mistyped" in fail(new, "recovery", "use", *url, *ca, stdin=mistype(code).encode())
        assert "--ca" in fail(new, "recovery", "use", *url, stdin=code.encode())
        result = succeed(new, "recovery", "use", *url, *ca, "--device", "laptop", stdin=code.encode())
        assert "revokes all your other devices" in result.err
        assert result.out.startswith("you are ada again; your revoked devices are first, spare\n")
        assert history(new, "ops") == ["before"]

        # On the revoked machine, the profile supplies the CA.
        for options, name in (((), "recovered"), (url, "recovered-2"), (("--profile", "again"), "recovered-3")):
            succeed(old, "recovery", "use", *FROM_FILE, *options)
            assert active_devices(old, *options) == ["recovery code", name]


def test_recovering_another_user_keeps_this_machines_profile(machine: MachineFactory) -> None:
    ada, bob = machine("member"), machine("member")
    ada.run_ok("profile", "save", "default")
    del ada.environment["UNIBUS_URL"]
    code = create_code(bob).encode()
    assert fail(ada, "recovery", "use", stdin=code).endswith("a new --profile NAME and without --identity")
    for options in (("--profile", "bob"), ("--identity", "other.nk")):
        succeed(ada, "recovery", "use", *options, stdin=code)
        assert [ada.run_json(*given, "whoami")[0]["handle"] for given in (options, ())] == [bob.handle, ada.handle]
