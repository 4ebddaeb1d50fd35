"""Tests for `unibus identity export|import|fingerprint`."""

import os
import pty
import subprocess
from pathlib import Path

import pytest

from tests.integration.cli.conftest import UserFactory
from tests.support.cli import UNIBUS, CliUser
from unibus.crypto.fingerprint import fingerprint
from unibus.crypto.identity import Identity

PASSPHRASE = "correct horse battery"


@pytest.fixture
def cli_user(tmp_path: Path) -> CliUser:
    cli_user = CliUser(tmp_path / "home")
    cli_user.run_ok("identity", "new")
    cli_user.write("phrase", PASSPHRASE + "\n")
    return cli_user


def run_interactive(cli_user: CliUser, arguments: list[str], inputs: list[str]) -> tuple[int, str]:
    """Run a command on a pseudo-terminal with one input per prompt, and return its status and output."""
    pid, terminal = pty.fork()
    if pid == 0:
        os.chdir(cli_user.home)
        os.execve(UNIBUS, [str(UNIBUS), *arguments], cli_user.environment)  # noqa: S606 - the command under test
    screen = b""
    pending = list(inputs)
    try:
        while chunk := os.read(terminal, 4096):
            screen += chunk
            if pending and screen.rstrip(b" ").endswith(b":"):
                os.write(terminal, pending.pop(0).encode() + b"\n")
    except OSError:
        pass  # EIO: the program has exited
    finally:
        os.close(terminal)
    return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]), screen.decode()


def test_export_import_round_trip(cli_user: CliUser) -> None:
    user = cli_user.run_json("identity", "show")[0]["user"]
    output = cli_user.run_ok("identity", "export", "me.pem", "--passphrase-file", "phrase").splitlines()
    assert output == [f"wrote {user}", "  to me.pem: anyone with this file and the passphrase can act as you"]
    exported = cli_user.home / "me.pem"
    assert exported.stat().st_mode & 0o777 == 0o600
    assert cli_user.run_ok(
        "--identity", "second.nk", "identity", "import", "me.pem", "--passphrase-file", "phrase"
    ) == (f"you are {user}\n  in second.nk\n")
    second = cli_user.home / "second.nk"
    assert second.read_bytes() == cli_user.identity.read_bytes()
    assert second.stat().st_mode & 0o777 == 0o600


@pytest.mark.system
def test_openssl_interoperability(cli_user: CliUser) -> None:
    cli_user.run_ok("identity", "export", "me.pem", "--passphrase-file", "phrase")
    der = subprocess.run(
        ["openssl", "pkey", "-in", "me.pem", "-passin", "file:phrase", "-outform", "DER"],  # noqa: S607 - any openssl
        cwd=cli_user.home,
        capture_output=True,
        check=True,
    ).stdout
    seed = Identity.from_seed(cli_user.identity.read_text().strip()).signing.seed
    assert der.endswith(seed)
    cli_user.write("clear.der", der)
    subprocess.run(
        [  # noqa: S607 - any openssl
            "openssl",
            "pkcs8",
            "-topk8",
            "-inform",
            "DER",
            "-in",
            "clear.der",
            "-out",
            "other.pem",
            "-passout",
            "file:phrase",
        ],
        cwd=cli_user.home,
        capture_output=True,
        check=True,
    )
    cli_user.run_ok("--identity", "second.nk", "identity", "import", "other.pem", "--passphrase-file", "phrase")
    assert (cli_user.home / "second.nk").read_bytes() == cli_user.identity.read_bytes()


@pytest.mark.system
def test_passphrase_is_confirmed_and_not_echoed(cli_user: CliUser) -> None:
    status, screen = run_interactive(cli_user, ["identity", "export", "me.pem"], [PASSPHRASE, PASSPHRASE])
    assert status == 0, screen
    assert PASSPHRASE not in screen
    status, screen = run_interactive(
        cli_user, ["--identity", "second.nk", "identity", "import", "me.pem"], [PASSPHRASE]
    )
    assert status == 0, screen
    assert PASSPHRASE not in screen
    assert (cli_user.home / "second.nk").read_bytes() == cli_user.identity.read_bytes()


def test_mismatched_passphrases_prompt_again(cli_user: CliUser) -> None:
    status, screen = run_interactive(
        cli_user, ["identity", "export", "me.pem"], [PASSPHRASE, "another horse", PASSPHRASE, PASSPHRASE]
    )
    assert status == 0, screen
    assert "the two entered values do not match" in screen.lower()


def test_no_prompt_without_terminal(cli_user: CliUser) -> None:
    output = cli_user.run_error("identity", "export", "me.pem")
    assert output == "cannot prompt for the passphrase without a terminal: use --passphrase-file"
    assert not (cli_user.home / "me.pem").exists()


@pytest.mark.parametrize(
    ("phrase", "output"),
    [
        (b"short\n", "the passphrase must be 8 to 1024 bytes: use a few random words"),
        (b"\n", "the passphrase must be 8 to 1024 bytes: use a few random words"),
        (b"x" * 2000, "the passphrase must be 8 to 1024 bytes: use a few random words"),
        (b"\xff" * 20, "the passphrase is not valid UTF-8"),
    ],
)
def test_rejects_invalid_passphrase(cli_user: CliUser, phrase: bytes, output: str) -> None:
    cli_user.write("phrase", phrase)
    assert cli_user.run_error("identity", "export", "me.pem", "--passphrase-file", "phrase") == output
    assert not (cli_user.home / "me.pem").exists()


def test_rejects_world_readable_passphrase_file(cli_user: CliUser) -> None:
    cli_user.write("a phrase", PASSPHRASE, 0o644)
    output = cli_user.run_error("identity", "export", "me.pem", "--passphrase-file", "a phrase")
    assert output == "passphrase file a phrase can be read by others: chmod 600 'a phrase'"


def test_export_never_overwrites(cli_user: CliUser) -> None:
    path = cli_user.write("me.pem", "what was there")
    output = cli_user.run_error("identity", "export", "me.pem", "--passphrase-file", "phrase")
    assert output == "me.pem already exists: choose another file name"
    assert path.read_text() == "what was there"


def test_import_never_overwrites(cli_user: CliUser) -> None:
    cli_user.run_ok("identity", "export", "me.pem", "--passphrase-file", "phrase")
    before = cli_user.identity.read_bytes()
    output = cli_user.run_error("identity", "import", "me.pem", "--passphrase-file", "phrase")
    assert output == (f"{cli_user.identity} already exists: choose another path with --identity")
    assert cli_user.identity.read_bytes() == before


def test_wrong_passphrase_creates_no_identity(cli_user: CliUser) -> None:
    cli_user.run_ok("identity", "export", "me.pem", "--passphrase-file", "phrase")
    cli_user.write("phrase", "correct horse batterx\n")
    output = cli_user.run_error(
        "--identity", "second.nk", "identity", "import", "me.pem", "--passphrase-file", "phrase"
    )
    assert output == "the passphrase is wrong, or the file is damaged"
    assert not (cli_user.home / "second.nk").exists()


def test_import_rejects_missing_file(cli_user: CliUser) -> None:
    output = cli_user.run_error(
        "--identity", "second.nk", "identity", "import", "none.pem", "--passphrase-file", "phrase"
    )
    assert output == "cannot read none.pem: no such file or directory"


def test_fingerprints_match_between_users(ada: CliUser, add_user: UserFactory) -> None:
    grace = add_user("grace-f")
    screen = grace.run_ok("identity", "fingerprint")
    assert ada.run_ok("identity", "fingerprint", "grace-f") == screen
    assert ada.run_ok("identity", "fingerprint") != screen
    identity = Identity.from_seed(grace.identity.read_text().strip())
    groups = fingerprint(identity.user, identity.sealing.public)
    assert screen.splitlines() == [" ".join(groups[start : start + 4]) for start in (0, 4, 8)]
    assert grace.run_json("identity", "fingerprint") == [{"user": identity.user, "fingerprint": " ".join(groups)}]


def test_fingerprint_of_unknown_user(ada: CliUser) -> None:
    assert ada.run_error("identity", "fingerprint", "nobody") == "there is no user 'nobody': see unibus user list"
