"""Encrypted and scheduled backups, with the real age program."""

import asyncio
import json
import os
import re
import signal
import subprocess
from pathlib import Path
from unittest import mock

import pytest

import unibus
from tests.integration.cli.node.test_backup import list_names, paused_backup
from tests.support.builders import with_flipped_bit
from tests.support.cli import COMMAND_TIMEOUT, UNIBUS, CliUser
from tests.support.paths import ROOT
from tests.support.polling import wait_until
from unibus._machine.profile_files import ProfileFile
from unibus.apps._sources.tokens import Token, open_tokens
from unibus.apps.pager.phones.pairing import Pairings
from unibus.cli.service.restore import prepare, restore_files
from unibus.errors import InvalidInputError, UnibusError
from unibus.ops.backups import archive, nightly
from unibus.ops.backups.nightly import back_up
from unibus.ops.backups.nights import BUS, STATE, format_now, list_times
from unibus.ops.backups.restore import prepare_restore
from unibus.ops.systemd.installation import Installation
from unibus.ops.systemd.manager import ServiceManager
from unibus.ops.systemd.units import Service, backup_script, backup_service
from unibus.profiles import load_profile, resolve_profile, save_profile
from unibus.server.backup import age

pytestmark = pytest.mark.root
NIGHT = "20200101T030000Z"


def shell(user: CliUser, script: str, path: str = f"{UNIBUS.parent}:/usr/bin:/bin", status: int = 0) -> str:
    result = subprocess.run(
        ["/bin/sh", "-ec", script],
        cwd=user.home,
        env=user.environment | {"PATH": path},
        capture_output=True,
        text=True,
        timeout=COMMAND_TIMEOUT,
        check=False,
    )
    assert result.returncode == status, result
    return result.stdout.strip()


@pytest.fixture
def admin(ada: CliUser, tmp_path: Path) -> CliUser:
    """Ada in a directory of her own, with an age key and an empty $TMPDIR."""
    admin = CliUser(tmp_path / "admin")
    (admin.home / "tmp").mkdir()
    admin.environment = ada.environment | {"TMPDIR": str(admin.home / "tmp")}
    shell(admin, "age-keygen -o age.key; age-keygen -y age.key > age.pub")
    return admin


def test_interoperates_with_age(admin: CliUser) -> None:
    ssh = shell(admin, "ssh-keygen -q -t rsa -N '' -f ssh.key; cat ssh.key.pub")
    spare = shell(admin, "age-keygen -o spare.key; age-keygen -y spare.key")
    (backup,) = admin.run_json("backup", "x.age", *(f"--encrypt-to={to}" for to in ("age.pub", ssh, spare)))
    status = (admin.home / "x.age").stat()
    assert (status.st_size, status.st_mode & 0o777) == (backup["bytes"], 0o600)
    shell(admin, "age -d -i age.key x.age > plain; age -d -i spare.key x.age | cmp - plain")
    assert admin.run_ok("verify", "x.age", "--decrypt-with", "ssh.key") == "no damage found\n"
    shell(admin, "age --armor -R age.pub plain > armored")
    (restored,) = admin.run_json("restore", "armored", "--decrypt-with", "age.key", "--data-dir", "again")
    assert restored["bus"] == backup["bus"]
    assert list_names(admin.home / "again") == ["blobs", "format-3", "lock", "nats", "unibus.sqlite3"]
    assert "omit --decrypt-with" in admin.run_error("verify", "plain", "--decrypt-with", "age.key", status=3)
    assert list_names(admin.home / "tmp") == []


def test_failed_decryption_leaves_no_plaintext(admin: CliUser) -> None:
    shell(admin, "unibus backup x.age --encrypt-to age.pub; age-keygen -o other.key")
    intact = (admin.home / "x.age").read_bytes()
    admin.write("cut.age", intact[:-100])
    admin.write("flipped.age", intact[:-100] + with_flipped_bit(intact[-100:], 0))
    for arguments, error, status in (
        (["x.age"], "x.age is encrypted: pass --decrypt-with", 3),
        (["x.age", "--decrypt-with", "other.key"], "no identity matched", 3),
        (["cut.age", "--decrypt-with", "age.key"], "truncated or was altered", 1),
        (["flipped.age", "--decrypt-with", "age.key"], "truncated or was altered", 1),
    ):
        assert error in admin.run_error("restore", *arguments, "--data-dir", "nowhere")
        result = admin.run("verify", *arguments)
        assert (result.status, error in result.out + result.err) == (status, True), result
    assert "nowhere" not in list_names(admin.home)
    assert list_names(admin.home / "tmp") == []


def test_unusable_recipients_fail_before_connecting(admin: CliUser) -> None:
    admin.environment["UNIBUS_URL"] = "http://127.0.0.1:1"
    secret = shell(admin, "ssh-keygen -q -t ecdsa -N '' -f e.key; cat age.pub e.key.pub > mixed; tail -n 1 age.key")
    before = list_names(admin.home)
    for recipient, error in {
        "": "nor an existing file",
        "age1typo": "malformed recipient",
        "mixed": "unsupported SSH key",
        "age.key": "malformed recipient",
        secret: "not a private one",
    }.items():
        output = admin.run_error("backup", "x.age", "--encrypt-to", recipient)
        assert (error in output, secret in output) == (True, False), output
    assert "cannot read a pipe" in shell(admin, "cat age.pub | unibus backup x --encrypt-to /dev/stdin 2>&1", status=1)
    admin.environment["PATH"] = str(admin.home)
    assert "apt install age" in admin.run_error("backup", "x.age", "--encrypt-to", "age.pub")
    assert list_names(admin.home) == before


@pytest.mark.parametrize("signum", [signal.SIGTERM, signal.SIGKILL])
def test_killed_backup_leaves_no_plaintext(admin: CliUser, tmp_path: Path, signum: int) -> None:
    path, add_option = tmp_path / "backups" / "x.age", f'exec "$@" --encrypt-to {admin.home}/age.pub'
    with paused_backup(admin, path, "sh", "-c", add_option, "sh") as process:
        assert list_names(admin.home / "tmp")
        process.send_signal(signum)
        process.wait(COMMAND_TIMEOUT)
    admin.finish(process)
    wait_until(lambda: not list_names(admin.home / "tmp"), "the plaintext is removed")
    assert not any(file.stat().st_size for file in path.parent.iterdir())


@pytest.mark.slow
def test_nightly_script_keeps_the_latest_backups(admin: CliUser, tmp_path: Path) -> None:
    guide = (ROOT / "docs/how-to/backup-and-restore.md").read_text()
    sections = guide[guide.index("## Encrypt a backup") : guide.index("## Restore a node")]
    encrypt = re.findall(r"```\w+\n(.*?)```", sections, re.DOTALL)[0]
    shell(admin, encrypt)
    assert "omit --room" in admin.run_error("user", "invite", "--role", "backup", "--room", "ops", status=2)
    assert "needs a BACKUP" in admin.run_error("verify", "--decrypt-with", "backup.key", status=2)
    token = shell(admin, "unibus user invite --role backup --handle nightly").split()[2]
    host = CliUser(tmp_path / "host")
    host.write("recipients.txt", (admin.home / "recipients.txt").read_text())
    job = f"export UNIBUS_PROFILE=backup; cd backups; {backup_script([str(host.home / 'recipients.txt')], 30)}"
    shell(host, f"unibus --profile backup join {token}; mkdir backups; {job}")
    assert host.run("--profile", "backup", "doctor").status == 0

    def list_backups() -> list[Path]:
        return sorted((host.home / "backups").glob("*.age"))

    (first,) = list_backups()
    for day in range(1, 32):
        os.link(first, first.with_name(f"bus-202001{day:02}T030000Z.backup.age"))
    before = list_backups()
    shell(host, job)
    *kept, newest = list_backups()
    assert kept == before[-29:]
    admin.run_ok("verify", str(newest), "--decrypt-with", "backup.key")

    admin.run_ok("user", "revoke", "nightly")
    os.link(first, first.with_name("bus-20190101T030000Z.backup.age"))
    shell(host, job, status=1)
    assert len(list_backups()) == 31


def restore_services(installation: Installation, directory: Path, key_file: Path, *, yes: bool) -> list[Service]:
    restore = prepare(installation, directory, key_file)
    restore_files(restore, print, yes=yes)
    return restore.services


def test_restore_of_services_checks_the_dates(
    admin: CliUser, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    def restore() -> None:
        restore_services(ServiceManager(tmp_path, print), tmp_path, admin.home / "age.key", yes=False)

    state = archive.pack(archive.Manifest(home="/home/al", services=[], needs=[]), {"tls/large": bytes(1_000_000)})
    with (tmp_path / STATE.format("20200101T030000Z")).open("wb") as output:
        asyncio.run(age.encrypt(state, output, [str(admin.home / "age.pub")]))
    for time in "20200101T030000Z", "20200102T030000Z", "20200199T030000Z":
        (tmp_path / BUS.format(time)).touch()
    (last := tmp_path / BUS.format("29990101T030000Z")).touch()
    with pytest.raises(InvalidInputError, match=f"{last.name} is dated in the future"):
        restore()
    last.unlink()
    with pytest.raises(InvalidInputError, match="nothing was started"):
        restore()
    assert f"older than {BUS.format('20200102T030000Z')}" in capsys.readouterr().err


@pytest.fixture
def manager(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> ServiceManager:
    """The services of a new host."""
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    return ServiceManager(tmp_path, print)


def write_backup(admin: CliUser, files: dict[str, bytes] | None = None) -> None:
    """Write a node's two nightly files into the admin's directory, with `files` added to its state or replaced."""
    (backup,) = admin.run_json("backup", BUS.format(NIGHT), "--encrypt-to=age.pub")
    profile = {"version": 1, "url": "http://a", "identity": str(admin.home.parent / "config/unibus/host.nk")}
    own = {"config/profiles/host.json": json.dumps(profile | {"bus": backup["bus"]}).encode(), "config/host.nk": b""}
    manifest = archive.Manifest(home="/home/al", services=[Service("node", "node")], needs=[], time=NIGHT)
    with (admin.home / STATE.format(NIGHT)).open("wb") as output:
        asyncio.run(age.encrypt(archive.pack(manifest, own | (files or {})), output, [str(admin.home / "age.pub")]))


def test_restore_of_services_reads_the_key_from_a_pipe(admin: CliUser, manager: ServiceManager) -> None:
    def restore(*command: str) -> list[Service]:
        with subprocess.Popen(command, cwd=admin.home, stdout=subprocess.PIPE) as process:
            assert process.stdout is not None
            os.set_inheritable(descriptor := process.stdout.fileno(), True)
            return restore_services(manager, admin.home, Path(f"/dev/fd/{descriptor}"), yes=True)

    write_backup(admin)
    for wrong in "false", "age-keygen":
        with pytest.raises(UnibusError, match="cannot decrypt") as error:
            restore(wrong)
        assert "AGE-SECRET-KEY" not in error.value.message
    assert restore("cat", "age.key") == [Service("node", "node")]


def test_restore_of_services_refuses_replaced_files(admin: CliUser, manager: ServiceManager) -> None:
    write_backup(admin, {"config/profiles/host.json": b'{"version": 1, "bus": "another"}'})
    for problem in "not the bus of these services", "a restore replaces nothing":
        with pytest.raises(UnibusError, match=problem):
            restore_services(manager, admin.home, admin.home / "age.key", yes=True)
    for name in BUS, STATE:
        (admin.home / name.format(NIGHT)).rename(admin.home / name.format("20200202T030000Z"))
    with pytest.raises(UnibusError, match=f"renamed copy of {STATE.format(NIGHT)}"):
        restore_services(manager, admin.home, admin.home / "age.key", yes=True)
    assert not manager.config_dir.exists()


def test_restore_of_services_shows_the_signed_date_and_invite_links(
    admin: CliUser, manager: ServiceManager, capsys: pytest.CaptureFixture[str]
) -> None:
    identity, pairings = "config/host.nk.state.hosted/a.nk", b'{"version": 1, "handle": "gran", "invited": true}'
    write_backup(admin, {identity: b"", f"{identity}.state.ui-browsers": pairings})
    restore_services(manager, admin.home, admin.home / "age.key", yes=True)
    output = capsys.readouterr()
    assert re.search(r"backed up (?!2020)\d{4}-.* by ada", output.out)
    assert "invite link of the hosted user gran of the profile host" in output.err


def test_repeated_restore_of_services_keeps_revocations(admin: CliUser, manager: ServiceManager) -> None:
    """A restore lists who would get access, so that the operator can stop, revoke some, and repeat it."""
    old = unibus.Profile("host", "http://a", admin.home / "host.nk")
    Pairings(old).publish("https://home.example.org")
    for name in "kept", "stolen":
        open_tokens(old).add(Token(name=name))
        code, _ = Pairings(old).add(name)
        assert Pairings(old).redeem(code)
    paths = [file.beside(old.state_path) for file in (ProfileFile.GATEWAY_TOKENS, ProfileFile.UI_BROWSERS)]
    write_backup(admin, {f"config/{path.name}": path.read_bytes() for path in paths})

    restore_services(manager, admin.home, admin.home / "age.key", yes=True)
    new = load_profile("host")
    open_tokens(new).revoke("stolen")
    Pairings(new).remove("stolen")
    restore_services(manager, admin.home, admin.home / "age.key", yes=True)

    assert [token.name for token in open_tokens(new).list()] == ["kept"]
    assert [browser.name for browser in Pairings(new).browsers().values()] == ["kept"]


def test_restore_of_services_warns_of_an_external_nats_server(
    admin: CliUser, manager: ServiceManager, capsys: pytest.CaptureFixture[str]
) -> None:
    settings = manager.settings_path(Service("node", "node")).name
    write_backup(admin, {f"config/{settings}": b"UNIBUS_NATS_URL=tls://nats.example:4222\n"})
    restore_services(manager, admin.home, admin.home / "age.key", yes=True)
    assert "until your external nats-server is restored" in capsys.readouterr().err


def test_nightly_job_needs_no_systemd(admin: CliUser, tmp_path: Path) -> None:
    key = (admin.home / "age.pub").read_text().strip()
    (admin.home / "nights").mkdir()
    old = admin.home / "nights" / BUS.format(NIGHT)
    old.touch()
    with mock.patch.dict(os.environ, admin.environment, clear=True):
        profile = resolve_profile()
    with mock.patch.dict(os.environ, CliUser(tmp_path / "old").environment, clear=True):
        save_profile(profile)
        installation = Installation(tmp_path)
        job = backup_service(profile.name, str(old.parent), [str(admin.home / "age.pub")], keep=1)
        installation.services["backup"] = job
        old.with_name(BUS.format(format_now())).touch()  # a backup that has only just been taken
        asyncio.run(back_up(installation, profile, lambda: unibus.connect(profile=profile), print))
    with mock.patch.dict(os.environ, CliUser(tmp_path / "new").environment, clear=True):
        restore = asyncio.run(prepare_restore(Installation(tmp_path), old.parent, admin.home / "age.key"))
        restore.write_files()
        assert load_profile(profile.name).identity.read_bytes() == profile.identity.read_bytes()
    assert restore.services[0].recipients == (key,)
    assert restore.bus_file.stat().st_size
    assert not old.exists()


def test_nights_that_keep_failing_do_not_pile_up(admin: CliUser, tmp_path: Path) -> None:
    def fail_to_pack(_night: str) -> bytes:
        raise InvalidInputError("a profile is damaged")

    directory = tmp_path / "nights"
    directory.mkdir()
    times = [f"2020010{day}T030000Z" for day in range(1, 9)]
    for night in times:
        (directory / BUS.format(night)).touch()
    (directory / STATE.format(times[0])).touch()
    unfinished = directory / f".new-{STATE.format(times[1])}"
    unfinished.touch()
    job = nightly.BackupJob(directory, [str(admin.home / "age.pub")], keep=3, root=tmp_path, scratch=tmp_path)
    with mock.patch.dict(os.environ, admin.environment, clear=True), pytest.raises(UnibusError, match="is damaged"):
        asyncio.run(nightly.write_backup(job, tmp_path / "data", fail_to_pack, unibus.connect, print))
    kept = list_times(directory, BUS)
    assert len(kept) == job.keep + 1
    assert times[0] in kept
    assert not unfinished.exists()
