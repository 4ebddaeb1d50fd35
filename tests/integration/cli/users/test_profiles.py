"""Profiles, global options and invites with a CA, on a daemon that uses a private CA."""

import asyncio
import json
import shutil
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.serialization import Encoding

import unibus
from tests.support.advice import follow
from tests.support.bus import run_bus_sync
from tests.support.cli import CliUser
from tests.support.pki import LocalCA
from unibus._errors import WrongBusError
from unibus.crypto.invites import DecodedToken, read_token

pytestmark = pytest.mark.changes_bus


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> LocalCA:
    return LocalCA(tmp_path_factory.mktemp("pki"))


@pytest.fixture(scope="module")
def admin(authority: LocalCA, tmp_path_factory: pytest.TempPathFactory) -> Iterator[CliUser]:
    """An admin without any UNIBUS_ variables, whose CA file also contains a private key."""
    chain, key = authority.server()
    admin = CliUser(tmp_path_factory.mktemp("admin"))
    admin.write("ca.pem", authority.ca.read_bytes() + key.read_bytes())
    with run_bus_sync(admin.home, f"--tls-cert={chain}", f"--tls-key={key}") as daemon:
        admin.run_ok("init", "root", "--url", daemon.url.replace("http:", "https:"), "--ca", "ca.pem")
        yield admin


def invite(admin: CliUser, handle: str, *options: str) -> DecodedToken:
    return read_token(admin.run_json("user", "invite", "--handle", handle, *options)[0]["token"])


def whoami(user: CliUser, *options: str) -> str:
    return str(json.loads(user.run_ok("whoami", "--json", *options))["handle"])


def test_one_pasted_command_is_enough(admin: CliUser, authority: LocalCA, tmp_path: Path) -> None:
    token, user = invite(admin, "cyd"), CliUser(tmp_path)
    assert token.ca == (authority.certificate.public_bytes(Encoding.DER),)
    assert user.run_ok("join", token.text).endswith("  next      unibus room list\n")
    user.run_ok("room", "create", "notes")
    user.run_ok("send", "notes", "over TLS")
    assert user.run_ok("whoami").startswith("handle    cyd\nrole      member\n")


def test_invite_without_the_right_ca_saves_nothing(admin: CliUser, tmp_path: Path) -> None:
    token, user = invite(admin, "dan", "--no-ca"), CliUser(tmp_path)
    other = LocalCA(tmp_path / "pki", "other").certificate.public_bytes(Encoding.DER)
    assert "is not trusted" in user.run_error("join", token.text)
    assert "is not trusted" in user.run_error("join", replace(token, ca=(other,)).text)
    assert "truncated" in user.run_error("join", replace(token, ca=(other[:-9],)).text)
    assert not (user.identity.parent / "profiles").exists()


def test_second_bus_needs_its_own_profile(admin: CliUser, ada: CliUser, tmp_path: Path) -> None:
    user, second = CliUser(tmp_path), invite(ada, "eve-at-work").text
    user.run_ok("join", invite(admin, "eve").text)
    assert "a new --profile NAME" in user.run_error("join", second)
    assert user.run_ok("join", second, "--profile", "work").endswith("unibus --profile work room list\n")
    assert whoami(user) == "eve"
    user.run_ok("profile", "use", "work")
    assert (whoami(user), whoami(user, "--profile", "default")) == ("eve-at-work", "eve")
    default, work = user.run_json("profile", "list")
    assert (default["current"], work["current"], work["ca"]) == (False, True, None)
    user.run_ok("profile", "remove", "work")
    assert Path(work["identity"]).exists()
    assert user.run_error("profile", "use", "work").startswith("there is no profile named work")


def test_another_identity_uses_the_profiles_bus(admin: CliUser) -> None:
    admin.run_ok("user", "add", "bob", unibus.profiles.new_identity(admin.home / "bob.nk").card())
    assert whoami(admin, "--identity", "bob.nk") == "bob"
    assert (admin.home / "bob.nk.state").exists()
    assert "uses another identity" in admin.run_error("profile", "save", "default", "--identity", "bob.nk")
    admin.run_ok("profile", "--identity", "bob.nk", "save", "bob")
    assert (whoami(admin, "--profile", "bob"), whoami(admin)) == ("bob", "root")


def test_save_updates_the_profile_in_use(admin: CliUser, tmp_path: Path) -> None:
    user = CliUser(tmp_path)
    url = user.run_json("join", invite(admin, "max").text, "--profile", "work")[0]["url"]
    new_url = f"{url},https://127.0.0.1:1"
    user.run_ok("profile", "save", "--url", new_url)
    assert [(profile["name"], profile["url"]) for profile in user.run_json("profile", "list")] == [("work", new_url)]


def test_new_address_or_ca_covers_the_other_identities(admin: CliUser, authority: LocalCA, tmp_path: Path) -> None:
    user = CliUser(tmp_path)
    url = user.run_json("join", invite(admin, "owner").text)[0]["url"]
    for name in ("damaged", "helper", "revoked"):
        user.run_ok("join", invite(admin, name).text, "--profile", name)
    admin.run_ok("user", "revoke", "revoked")
    directory = user.identity.parent / "profiles"
    elsewhere = json.loads((directory / "helper.json").read_text()) | {"bus": "A" * 43, "identity": "/missing.nk"}
    (directory / "elsewhere.json").write_text(json.dumps(elsewhere))

    def list_names(field: str, value: str) -> list[str]:
        return [profile["name"] for profile in user.run_json("profile", "list") if profile[field] == value]

    user.run_ok("profile", "save", "copy", "--url", f"{url},https://127.0.0.1:2")
    user.run_ok("profile", "save", "--identity", str(user.identity), "--url", f"{url},https://127.0.0.1:2")
    assert list_names("url", url) == ["damaged", "elsewhere", "helper", "revoked"]

    user.run_ok("profile", "save", "--identity", str(user.identity), "--url", url)
    new_url = f"{url},https://127.0.0.1:1"
    (directory / "damaged.nk").rename(tmp_path / "away.nk")
    result = user.run("profile", "save", "--url", new_url)
    assert result.status == 1
    assert "skipped the profile damaged" in result.err
    assert list_names("url", new_url) == ["default", "helper"]
    (tmp_path / "away.nk").rename(directory / "damaged.nk")
    unreachable = json.loads((directory / "damaged.json").read_text()) | {"url": "https://127.0.0.1:3"}
    (directory / "damaged.json").write_text(json.dumps(unreachable))
    assert user.run_json("profile", "save", "--url", new_url)[0]["also_saved"] == ["damaged"]

    user.run_ok("profile", "save", "--ca", str(authority.ca))
    assert list_names("ca", str(authority.ca)) == ["damaged", "default", "helper"]


def test_other_profiles_keep_their_own_address_and_ca(admin: CliUser, tmp_path: Path) -> None:
    user = CliUser(tmp_path)
    url = user.run_json("join", invite(admin, "mover").text)[0]["url"]
    user.run_ok("join", invite(admin, "direct").text, "--profile", "direct", "--url", f"{url},https://127.0.0.1:2")
    user.run_ok("join", invite(admin, "follower").text, "--profile", "follower")
    _, direct, follower = user.run_json("profile", "list")
    new_url = f"{url},https://127.0.0.1:1"
    result = user.run("profile", "save", "--url", new_url)
    assert user.run_json("profile", "list")[1:] == [direct, follower | {"url": new_url}]
    assert "kept the profile direct" in result.err


def test_moved_home_and_identity(admin: CliUser, tmp_path: Path) -> None:
    old = CliUser(tmp_path / "old")
    old.run_ok("join", invite(admin, "kim").text)  # saves the CA too
    user = CliUser(old.home.rename(tmp_path / "new"))
    assert whoami(user) == "kim"

    state = user.identity.with_name("identity.nk.state")
    state.unlink()
    result = user.run("whoami")
    assert (result.status, result.err.count(f"profile default was moved without {state}: ")) == (0, 1)

    user.identity.rename(user.home / "kim.nk")
    error = user.run_error("identity", "show")
    assert "a rollback can go undetected" in follow(user, error, "profile save", NAME="default", FILE="kim.nk")
    shutil.copy(user.home / "kim.nk", user.home / "copy.nk")
    shutil.copy(user.home / "kim.nk.state", user.home / "copy.nk.state")
    user.run_ok("profile", "save", "--identity", "copy.nk")
    assert whoami(user) == "kim"
    assert not old.home.exists()


def test_join_succeeds_if_the_profile_cannot_be_saved(admin: CliUser, tmp_path: Path) -> None:
    user = CliUser(tmp_path)
    user.write(".config", "not a directory")
    result = user.run("join", invite(admin, "fay").text, "--identity", "fay.nk")
    assert result.status == 0
    assert result.err.startswith("the profile was not saved: cannot write ")
    assert f"--identity {tmp_path}/fay.nk room list" in result.out


def test_connect_without_arguments(admin: CliUser, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    profile = asyncio.run(unibus.profiles.join_profile(f"unibus join {invite(admin, 'gus').text}\n")).profile

    async def connect() -> str:
        profile.state_path.unlink()
        async with unibus.connect() as client:
            return client.find_user(client.user_id).handle

    assert asyncio.run(connect()) == "gus"
    assert profile.pinned_bus() == profile.bus
    unibus.profiles.save_profile(replace(profile, bus="A" * 43))
    with pytest.raises(WrongBusError):
        asyncio.run(connect())
    assert profile.pinned_bus() is None


def test_url_flag_overrides_the_invite(admin: CliUser, tmp_path: Path) -> None:
    token = invite(admin, "hal")
    CliUser(tmp_path).run_ok("--url", token.url, "join", replace(token, url="https://127.0.0.1:1").text)
