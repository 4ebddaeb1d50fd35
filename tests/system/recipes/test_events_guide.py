"""The programs of "Publish and consume events" apply each event once and in order, whatever dies."""

import json
import os
import re
import signal
import sqlite3
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path
from tempfile import mkdtemp

import pytest
from examples.events import outbox

from tests.support.cli import UNIBUS, CliUser
from tests.support.paths import ROOT
from tests.support.polling import wait_until
from unibus import profiles
from unibus.testing import TemporaryBus

PROGRAMS = ROOT / "examples/events"
GUIDE = (ROOT / "docs/how-to/events.md").read_text()
USERS = ("shop", "billing", "warehouse")
TABLES = {"billing.db": "invoices", "warehouse.db": "picks"}


class Supervisor:
    """Restarts each program that has ended, as a service manager does, and always without a state file."""

    def __init__(self, user: CliUser) -> None:
        self._user = user
        self._processes: dict[str, subprocess.Popen[bytes]] = {}
        self.log = user.home / "programs.log"

    def start(self, name: str) -> None:
        """Start the program that is named by the first word."""
        environment = self._user.environment | {"UNIBUS_STATE": f"{mkdtemp(dir=self._user.home)}/state"}
        with self.log.open("ab") as log:
            command = [sys.executable, PROGRAMS / f"{name.split(maxsplit=1)[0]}.py"]
            self._processes[name] = subprocess.Popen(
                command, cwd=self._user.home, env=environment, stdout=log, stderr=log
            )

    def kill(self, name: str) -> None:
        self._processes[name].kill()
        self._processes[name].wait()

    def wait_until(self, condition: Callable[[], object]) -> None:
        def check() -> object:
            for name, process in self._processes.items():
                if process.poll() is not None:
                    self.start(name)
            return condition()

        wait_until(check, self.log.read_text)

    def close(self) -> None:
        for name in self._processes:
            self.kill(name)


@pytest.fixture
def developer(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> CliUser:
    user = CliUser(tmp_path / "project", program=Path("/bin/sh"))
    user.environment["PATH"] = f"{UNIBUS.parent}:/usr/bin:/bin"
    monkeypatch.setenv("XDG_CONFIG_HOME", str(user.home / ".config"))
    monkeypatch.chdir(user.home)
    return user


@pytest.fixture
def bus(developer: CliUser, tmp_path: Path) -> Iterator[TemporaryBus]:  # noqa: ARG001 - it sets the profiles' folder
    with TemporaryBus(tmp_path, USERS, "orders") as bus:
        for handle in USERS:
            profiles.save_profile(bus.profile(handle))
        bus.room.set_role("warehouse", "reader")
        yield bus


def query(database: str, statement: str) -> list[object]:
    """Return a statement's first column, or nothing while the table does not exist."""
    with suppress(sqlite3.OperationalError), closing(sqlite3.connect(database, autocommit=True)) as db:
        return [row[0] for row in db.execute(statement)]
    return []


@pytest.mark.timeout(400)
@pytest.mark.parametrize("count", [100, pytest.param(1000, marks=pytest.mark.slow)])
def test_each_event_is_applied_once_and_in_order(
    bus: TemporaryBus, developer: CliUser, tmp_path: Path, count: int
) -> None:
    numbers = iter(range(count))

    def list_applied(database: str = "warehouse.db") -> list[object]:
        return query(database, f"SELECT order_number FROM {TABLES[database]} ORDER BY rowid")  # noqa: S608 - our own name

    def place_orders() -> None:
        with closing(outbox.open_shop()) as db:
            for _ in range(count // 5):
                outbox.place_order(db, next(numbers), 250)

    def start_next_orders() -> None:
        """Return as soon as the warehouse has applied a further order."""
        applied = len(list_applied())
        place_orders()
        programs.wait_until(lambda: len(list_applied()) > applied)

    with closing(Supervisor(developer)) as programs:
        place_orders()
        for name in ("outbox", "warehouse", "billing", "billing standby"):
            programs.start(name)
        programs.wait_until(lambda: all(map(list_applied, TABLES)))
        programs.kill("outbox")

        start_next_orders()
        programs.kill("warehouse")
        programs.kill("billing")
        bus.room.send(bus.room.history(1)[0].data)  # a repeat after its key's hour
        bus.room.send("poison")

        start_next_orders()
        os.kill(int((tmp_path / "data/lock").read_text()), signal.SIGKILL)
        bus.stop()
        place_orders()
        bus.start()

        for database, table in TABLES.items():
            fault = f"WHEN new.order_number = {count - 3} BEGIN SELECT raise(FAIL, 'no {table}'); END"
            query(database, f"CREATE TRIGGER fault BEFORE INSERT ON {table} {fault}")
        place_orders()
        programs.wait_until(lambda: all(f"Error: no {table}" in programs.log.read_text() for table in TABLES.values()))
        for database in TABLES:
            query(database, "DROP TRIGGER fault")
        programs.wait_until(lambda: all(count - 1 in list_applied(database) for database in TABLES))

    assert list_applied("billing.db") == list_applied("warehouse.db") == list(range(count))
    (show,) = re.findall(r"unibus queue show .*", GUIDE)
    assert re.search(r"failed .* poison", developer.finish(developer.start("-c", show)).out)
    assert query("warehouse.db", "SELECT payload FROM rejected") == [b"poison"]
    assert sum(message.idempotency_key is not None for message in bus.room.history(2 * count)) == count


def test_replay_and_archive(bus: TemporaryBus, developer: CliUser) -> None:
    bus.room.send("earlier")
    since = datetime.now(UTC) + timedelta(milliseconds=1)  # the node rounds the time down
    wait_until(lambda: datetime.now(UTC) > since)
    bus.room.send("later")
    assert (
        developer.finish(developer.start("-c", f"python {PROGRAMS}/replay.py {since.isoformat()}")).out
        == "shop later\n"
    )

    (command,) = re.findall(r"unibus .* --exec .*", GUIDE)
    for _ in range(2):
        result = developer.finish(developer.start("-c", command.replace("--exec", "--no-follow --exec")))
        assert result.status == 0, result
    lines = (developer.home / "archive.jsonl").read_text().splitlines()
    assert [json.loads(line)["text"] for line in lines] == ["earlier", "later"]
