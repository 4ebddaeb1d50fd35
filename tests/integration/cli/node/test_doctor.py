"""`unibus doctor` fails where the state file would make other commands fail, and warns of a large store."""

import asyncio
import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from tests.integration.cli.conftest import UserFactory
from tests.support.cli import COMMAND_TIMEOUT, UNIBUS, CliUser
from tests.support.polling import wait_until
from unibus._util.version import full_version
from unibus.client._config.identity_file import state_path
from unibus.client._state.trust_store import TrustStore
from unibus.client.setup.doctor import check_broker, check_storage
from unibus.crypto.heads import Head
from unibus.model.api.health import BrokerStatus, ClusterStatus, Health, IndexStatus
from unibus.model.records import DIRECTORY, room_log


def failures(output: str) -> dict[str, str]:
    return {row["check"]: row["detail"] for row in map(json.loads, output.splitlines()) if row["status"] == "fail"}


def run_unprivileged(user: CliUser, *arguments: str) -> subprocess.CompletedProcess[str]:
    # Root ignores file modes unless it drops its capabilities.
    drop_privileges = () if os.geteuid() else ("setpriv", "--bounding-set=-all", "--inh-caps=-all")
    command = [*drop_privileges, str(UNIBUS), "--json", *arguments]
    return subprocess.run(
        command, env=user.environment, capture_output=True, text=True, check=False, timeout=COMMAND_TIMEOUT
    )


def test_doctor_shows_both_versions(ada: CliUser) -> None:
    rows = ada.run_json("doctor")
    assert [row["check"] for row in rows if full_version() in row["detail"]] == ["client", "http"]


def test_bundled_nats_server_causes_no_warning(ada: CliUser) -> None:
    assert [row["status"] for row in ada.run_json("doctor") if row["check"] == "broker"] == ["ok"]


def test_nats_server_of_an_older_node_is_not_approved() -> None:
    assert check_broker(BrokerStatus(up=True, version="2.12.6")).status == "skip"


def test_doctor_creates_no_state(ada: CliUser, tmp_path: Path) -> None:
    rows = ada.run_json("doctor", "--state", str(tmp_path / "new" / "state"))
    assert [row["status"] for row in rows if row["check"] == "state"] == ["ok"]
    assert list(tmp_path.iterdir()) == []


@pytest.mark.slow
@pytest.mark.parametrize(
    ("state", "restricted", "mode"),
    [("state", ".", 0o500), ("new/state", ".", 0o500), ("state", ".", 0), ("state", "state.lock", 0o400)],
)
def test_inaccessible_state(ada: CliUser, tmp_path: Path, state: str, restricted: str, mode: int) -> None:
    (tmp_path / "state.lock").touch()
    (tmp_path / restricted).chmod(mode)
    doctor = run_unprivileged(ada, "doctor", "--state", str(tmp_path / state))
    send = run_unprivileged(ada, "send", "ops", "hello", "--state", str(tmp_path / state))
    tmp_path.chmod(0o700)
    message = json.loads(send.stderr.splitlines()[-1])["message"]
    assert "permission denied; give this user access" in message
    assert "--state or UNIBUS_STATE" in message
    assert (doctor.returncode, failures(doctor.stdout)) == (1, {"state": message})


@pytest.mark.changes_bus
def test_newer_files_are_reported(add_user: UserFactory, tmp_path: Path) -> None:
    user = add_user("newer-files")
    user.run_ok("profile", "save", "default")
    state, profile = tmp_path / "state", user.identity.parent / "profiles" / "next.json"
    for path in (state, profile):
        path.write_text('{"version": 99}')
    assert (
        f"{state} was written by a newer" in failures(user.run("--json", "doctor", "--state", str(state)).out)["state"]
    )
    listing = user.run("profile", "list")
    assert (listing.status, "default" in listing.out) == (0, True)
    assert f"{profile} was written by a newer unibus" in listing.err


@pytest.mark.changes_bus
def test_rollback_is_detected(add_user: UserFactory, tmp_path: Path) -> None:
    user = add_user("rolled-back")
    room = user.run_json("room", "create", "rolled-back")[0]["room"]
    path = tmp_path / "state"
    for log in (DIRECTORY, room_log(room)):
        path.write_bytes(state_path(user.identity).read_bytes())
        trust_store = TrustStore(path)
        head = trust_store.heads[log]
        trust_store.record_head(log, Head(head.sequence + 1, head.digest))
        asyncio.run(trust_store.save())
        message = user.run_error("send", room, "hello", "--state", str(path))
        assert f"{log} log ends at {head.sequence}" in message
        result = user.run("--json", "doctor", "--state", str(path))
        assert (result.status, failures(result.out)) == (1, {"state": message})


@pytest.mark.changes_bus
def test_profile_of_another_bus_is_detected(add_user: UserFactory) -> None:
    user = add_user("other-bus")
    user.run_ok("profile", "save", "default")
    path = user.identity.parent / "profiles" / "default.json"
    path.write_text(json.dumps(json.loads(path.read_text()) | {"bus": "A" * 43}))
    assert f"not {'A' * 43}" in failures(user.run("--json", "doctor").out)["identity"]


def test_many_users_are_only_a_warning_for_admins(ada: CliUser, add_user: UserFactory) -> None:
    def run_doctor(user: CliUser, limit: int) -> Any:
        program = (
            f"from unibus.client.setup import doctor; doctor.MAX_ADVISED_USERS = {limit}; "
            "from unibus.cli.start import command; command()"
        )
        python = CliUser(user.home, user.environment["UNIBUS_URL"], program=Path(sys.executable))
        rows = python.run_ok("-c", program, "--json", "doctor").splitlines()
        return next(row for row in map(json.loads, rows) if row["check"] == "users")

    member = add_user("counted")
    add_user("retired")
    count = len(ada.run_json("user", "list"))
    ada.run_ok("user", "revoke", "retired")
    assert run_doctor(ada, count + 100)["status"] == "ok"
    assert run_doctor(ada, count - 1)["status"] == "warn"
    assert run_doctor(member, count - 1)["status"] == "skip"


@pytest.mark.changes_bus
def test_an_admin_is_warned_until_the_first_backup(ada: CliUser, add_user: UserFactory) -> None:
    def find_status(user: CliUser) -> str:
        return next(row["status"] for row in user.run_json("doctor") if row["check"] == "backup")

    assert (find_status(ada), find_status(add_user("not-an-admin"))) == ("warn", "skip")
    ada.run_ok("backup", "first.backup")
    assert find_status(ada) == "ok"


def test_large_store_is_only_a_warning(ada: CliUser, room: str) -> None:
    def run_doctor() -> Any:
        """Return the result for storage, with a threshold of 100 kB."""
        program = (
            "from unibus.client.setup import doctor; doctor.LARGE_STORE_BYTES = 100_000; "
            "from unibus.cli.start import command; command()"
        )
        rows = python.run_ok("-c", program, "--json", "doctor").splitlines()
        return next(row for row in map(json.loads, rows) if row["check"] == "storage")

    python = CliUser(ada.home, ada.environment["UNIBUS_URL"], program=Path(sys.executable))
    assert run_doctor()["status"] == "ok"
    ada.run_ok("send", room, os.urandom(50_000).hex())
    wait_until(lambda: run_doctor()["status"] == "warn", run_doctor)
    for advice in ("unibus room list --all", "age limit", "separate bus"):
        assert advice in run_doctor()["detail"]
    ada.run_ok("health")


@pytest.mark.parametrize(("size", "status"), [(None, "skip"), (0, "ok"), (2 * 10**9, "ok"), (2 * 10**9 + 1, "warn")])
def test_store_is_large_above_two_gigabytes(size: int | None, status: str) -> None:
    assert check_storage(Health(status="ok", broker=BrokerStatus(stored_bytes=size))).status == status


@pytest.mark.parametrize(
    ("gigabytes", "indexes", "cluster", "status"),
    [
        (23, IndexStatus(), None, "ok"),
        (23, IndexStatus(loading=True), None, "ok"),
        (26, IndexStatus(), None, "warn"),
        (10, IndexStatus(), ClusterStatus(name="trio"), "ok"),
        (11, IndexStatus(), ClusterStatus(name="trio"), "warn"),
        (3, None, ClusterStatus(name="trio"), "warn"),
        (1, IndexStatus(problem="the indexes would need more memory"), None, "warn"),
    ],
)
def test_bus_that_keeps_its_indexes_may_store_as_much_as_was_tested(
    gigabytes: int, indexes: IndexStatus | None, cluster: ClusterStatus | None, status: str
) -> None:
    broker = BrokerStatus(stored_bytes=gigabytes * 10**9, indexes=indexes)
    assert check_storage(Health(status="ok", broker=broker, cluster=cluster)).status == status
