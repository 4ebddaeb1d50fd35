"""Provokes an error, runs the command that its message advises, and then succeeds with the original one."""

import asyncio
import os
import re
import secrets
import shlex
import signal
from collections.abc import Callable
from pathlib import Path

import pytest

import unibus
from tests.integration.cli.conftest import UserFactory
from tests.support.advice import advised, follow
from tests.support.bus import RunningBus, run_bus_sync
from tests.support.cli import CliUser
from tests.support.cli_devices import fail, succeed
from tests.support.pki import LocalCA
from unibus.deploy.ports import free_ports
from unibus.errors import UnibusError
from unibus.server.daemon.stores import check_data_dir

pytestmark = pytest.mark.slow


class Person:
    """A user who passes `options` to every command, so advice works only if it keeps them."""

    def __init__(self, machine: CliUser, *options: str) -> None:
        self.machine, self.handle, self.options = machine, machine.home.name, options

    def succeed(self, *arguments: str, stdin: bytes = b"") -> str:
        result = succeed(self.machine, *self.options, *arguments, stdin=stdin)
        return result.out + result.err

    def fail(self, *arguments: str, stdin: bytes = b"") -> str:
        return fail(self.machine, *self.options, *arguments, stdin=stdin)

    def follow(self, message: str, command: str, *extra: str, **placeholders: str) -> str:
        """Run `command` as it is written in `message`, and return what it prints."""
        return follow(self.machine, message, command, *extra, **placeholders)

    def report(self, message: str, command: str) -> str:
        """Like `follow`, for a command that exits with status 1 because it finds a problem."""
        result = self.machine.run(*advised(message, command))
        assert result.status == 1, result
        return result.out


PersonFactory = Callable[[], Person]


def new_name() -> str:
    return f"a{secrets.token_hex(4)}"


def invite(admin: CliUser) -> str:
    return str(admin.run_json("user", "invite", "--handle", new_name())[0]["token"])


@pytest.fixture
def person(add_user: UserFactory) -> PersonFactory:
    def create() -> Person:
        machine = add_user(new_name())
        machine.identity.rename(machine.home / "work.nk")
        return Person(machine, "--identity", "work.nk")

    return create


def test_no_identity_leads_to_join(ada: CliUser, tmp_path: Path) -> None:
    bob = Person(CliUser(tmp_path), "--identity", "work.nk")
    bob.follow(bob.fail("send", "@ada", "hello"), "join", TOKEN=invite(ada))
    bob.succeed("send", "@ada", "hello")


def test_no_identity_leads_to_recovery(person: PersonFactory, daemon: RunningBus, tmp_path: Path) -> None:
    old, new = person(), Person(CliUser(tmp_path / "new"), "--identity", "work.nk")
    code = str(tmp_path / "code")
    old.follow(old.succeed("doctor"), "recovery new", "--file", code)
    new.follow(new.fail("whoami"), "recovery use", "--recovery-file", code, URL=daemon.url)
    assert old.handle in new.succeed("whoami")
    old.follow(old.fail("whoami"), "recovery use", "--recovery-file", code)
    assert old.handle in old.succeed("whoami")


def test_revoked_user_joins_again(ada: CliUser, person: PersonFactory) -> None:
    bob, token = person(), invite(ada)
    bob.succeed("profile", "save")
    ada.run_ok("user", "revoke", bob.handle)
    assert "run unibus --identity work.nk join TOKEN" in bob.fail("whoami")
    assert bob.fail("join", token).endswith("repeat this with a new --profile NAME and without --identity")
    bob.options = ()
    bob.succeed("join", token, "--profile", "again")
    assert bob.handle not in bob.succeed("whoami").splitlines()[0]


def test_new_bus_moves_from_a_private_ca_to_a_public_one(tmp_path: Path) -> None:
    private, public = LocalCA(tmp_path / "pki", "private"), LocalCA(tmp_path / "pki", "public")
    chain, key = private.server()
    machine = CliUser(tmp_path)
    with run_bus_sync(tmp_path, f"--tls-cert={chain}", f"--tls-key={key}") as daemon:
        url = daemon.url.replace("http:", "https:")
        root = Person(machine, "--identity", "work.nk", "--url", url, "--ca", str(private.ca))
        root.follow(root.fail("whoami"), "init", HANDLE="root")
        root.options = ("--profile", "work")
        (machine.identity.parent / "current-profile").unlink()
        root.succeed("room", "create", "ops")

        assert public.server() == (chain, key)
        os.kill(daemon.pid, signal.SIGHUP)
        for _ in range(50):  # until the daemon has loaded the certificate
            if machine.run(*root.options, "health").status:
                break
        error = root.fail("send", "ops", "hello")
        machine.environment |= {"SSL_CERT_FILE": str(public.ca), "PYTHONUTF8": "1"}  # read when an interpreter starts
        root.follow(error, "profile save")
        root.succeed("send", "ops", "hello")


def test_wrong_names_lead_to_lists(person: PersonFactory) -> None:
    bob, room = person(), new_name()
    bob.succeed("profile", "save", "work")
    (bob.machine.identity.parent / "current-profile").unlink()
    bob.succeed("room", "create", room)
    bob.succeed("blob", "put", room, "-", "--name", "notes", stdin=b"text")
    for arguments, command, right in (
        (("room", "show", "typo"), "room list", room),
        (("identity", "fingerprint", "typo"), "user list", bob.handle),
        (("profile", "use", "typo"), "profile list", "work"),
        (("blob", "get", room, "typo"), "blob list", "notes"),
    ):
        assert right in bob.follow(bob.fail(*arguments), command)
        bob.succeed(*(right if word == "typo" else word for word in arguments))

    assert bob.handle in bob.follow(bob.fail("room", "remove", room, "ada"), "room show", ROOM=room)
    device = bob.follow(bob.fail("device", "confirm", "typo"), "device list").splitlines()[-1].split()[0]
    bob.succeed("device", "confirm", device)


def test_direct_room_and_wrong_position(person: PersonFactory) -> None:
    bob = person()
    bob.follow(bob.fail("room", "create", "@ada"), "send", "hello", **{"@HANDLE": "@ada"})
    position = bob.follow(bob.fail("delete", "@ada", "1.9", "--yes"), "tail").split()[0]
    bob.succeed("delete", "@ada", position, "--yes")


def test_invitation_to_a_room(person: PersonFactory) -> None:
    bob, cyd = person(), person()
    bob.succeed("room", "create", "two words")
    cyd.follow(bob.succeed("room", "add", "two words", cyd.handle), "room accept", *cyd.options)
    bob.succeed("room", "create", "ops")
    bob.succeed("room", "add", "ops", cyd.handle)
    assert bob.handle in cyd.follow(cyd.succeed("room", "list"), "room invitations")
    cyd.follow(cyd.fail("send", "ops", "hello"), "room accept")
    cyd.succeed("send", "ops", "hello")
    cyd.follow(cyd.fail("room", "create", "ops").partition(" (")[0], "room leave")
    cyd.succeed("room", "create", "ops")


def test_reserved_handle(ada: CliUser, person: PersonFactory) -> None:
    bob, handle = person(), new_name()
    ada.run_ok("user", "role", bob.handle, "admin")
    try:
        (reserving,) = ada.run_json("user", "invite", "--handle", handle)
        assert reserving["invite"] in bob.follow(bob.fail("user", "withdraw", "typo"), "user invites")
        bob.follow(bob.fail("user", "invite", "--handle", handle), "user withdraw")
        bob.succeed("user", "invite", "--handle", handle)
    finally:
        ada.run_ok("user", "role", bob.handle, "member")


def test_gateway_setup(ada: CliUser, person: PersonFactory) -> None:
    bob, name = person(), new_name()
    error = bob.fail("gateway", "init", "--room", "alerts", "--name", name)
    bob.follow(error, "join", TOKEN=ada.run_json("user", "invite", "--handle", name)[0]["token"])
    started = bob.succeed("gateway", "init", "--room", "alerts", "--name", name)
    assert f"start it with: unibus --profile {name} gateway" in started
    again = bob.succeed("gateway", "init", "--room", "alerts", "--name", name)
    bob.follow(again, "gateway token add", NAME="cron", ROOM="alerts")
    bob.options = ("--profile", name)
    bob.succeed("send", "alerts", "hello")
    bob.follow(bob.fail("gateway", "token", "revoke", "typo"), "gateway token list")


def test_sqlite_node_is_converted_for_the_kv_store(tmp_path: Path) -> None:
    root = Person(CliUser(tmp_path))
    with run_bus_sync(tmp_path) as daemon:
        root.succeed("--url", daemon.url, "init", "root")
    data_dir = daemon.data_dir.rename(tmp_path / "my bus")
    with pytest.raises(UnibusError) as raised:
        check_data_dir(data_dir, "kv", in_cluster=False, external=False)
    root.follow(raised.value.message, "migrate-to-kv")
    check_data_dir(data_dir, "kv", in_cluster=False, external=False)


def test_reports_name_the_cause(ada: CliUser, daemon: RunningBus, tmp_path: Path) -> None:
    (closed_port,) = free_ports(1)
    with run_bus_sync(tmp_path, "--nats-advertise", f":{closed_port}", "--nats-relay", "off") as broken:
        root = Person(CliUser(tmp_path), "--identity", "work.nk", "--url", broken.url)
        root.succeed("init", "root")
        (root.machine.identity.parent / "current-profile").unlink()
        root.succeed("room", "create", "ops")
        error = root.fail("send", "ops", "hello", "--retry", "1s")
        assert re.search(rf"fail +nats .*:{closed_port}.*open that port", root.report(error, "doctor"))

        root.succeed("blob", "put", "ops", "-", "--name", "notes", stdin=b"text")
        (blob,) = broken.data_dir.glob("blobs/committed/*/*")
        os.truncate(blob / "data", 1)
        assert blob.name in root.report(root.fail("backup", "bus.backup"), "verify")

        checks = ada.run("--url", f"{daemon.url},{broken.url}", "doctor").out  # only the second node is degraded
        assert "stored data is damaged" in Person(ada).report(checks, "health")


def test_program_is_told_which_options_the_command_needs(
    ada: CliUser, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    operator = Person(CliUser(tmp_path))
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / ".config"))

    async def program() -> None:
        async with unibus.connect(identity=tmp_path / "bot.nk"):
            pass

    with pytest.raises(UnibusError) as raised:
        asyncio.run(program())
    (note,) = raised.value.__notes__
    operator.follow(raised.value.message, "join", *shlex.split(note.partition(": ")[2]), TOKEN=invite(ada))
    asyncio.run(program())
