"""Runs examples/shop.py under `uvicorn --workers 2`, as a worker, and under its own tests."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from http.client import HTTPConnection
from pathlib import Path
from typing import Any
from uuid import UUID

import pytest

from tests.support.cli import CliUser
from tests.support.paths import ROOT
from tests.support.polling import wait_until
from unibus import profiles
from unibus.deploy.ports import free_ports
from unibus.testing import TemporaryBus

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]

TIMEOUT = 90
RESPONSE_TIMEOUT = 45  # less than the minute after which the library's own send gives up
APP_WITH_PID = """\
import os

from shop import app

app.get("/pid")(lambda: os.getpid())
"""


@pytest.fixture
def bus(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[TemporaryBus]:
    """The guide's users and their profiles. Only packer is in the room yet."""
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    with TemporaryBus(tmp_path, ["alice", "packer"], "shop") as bus:
        profiles.save_profile(bus.add_user("web"))
        profiles.save_profile(bus.profile("packer"))
        yield bus


def create_user(home: Path) -> CliUser:
    user = CliUser(home, program=Path(sys.executable))
    user.environment["XDG_CONFIG_HOME"] = os.environ["XDG_CONFIG_HOME"]
    return user


@contextmanager
def run_shop(home: Path) -> Iterator[list[HTTPConnection]]:
    """Yield an open connection to each of the two workers."""
    user = create_user(home)
    user.write("shop_with_pid.py", APP_WITH_PID)
    user.environment["PYTHONPATH"] = str(ROOT / "examples")
    (port,) = free_ports(1)
    command = [sys.executable, "-m", "uvicorn", "shop_with_pid:app", "--workers=2", f"--port={port}"]
    command += ["--timeout-keep-alive=300", "--timeout-worker-healthcheck=300"]
    workers: dict[bytes, HTTPConnection] = {}

    def reach_both_workers() -> bool:
        connection = stack.enter_context(closing(HTTPConnection("127.0.0.1", port, timeout=RESPONSE_TIMEOUT)))
        with suppress(ConnectionError):
            connection.request("GET", "/pid")
            if workers.setdefault(connection.getresponse().read(), connection) is not connection:
                connection.close()
        return len(workers) == 2

    with subprocess.Popen(command, cwd=home, env=user.environment) as server, ExitStack() as stack:
        stack.callback(server.terminate)
        wait_until(reach_both_workers, "both workers", TIMEOUT)
        yield list(workers.values())


def call(worker: HTTPConnection, path: str, number: int | None = None) -> tuple[int, Any]:
    """Get a page, or post the order with this number. Return the status and the body."""
    if number is None:
        worker.request("GET", path)
    else:
        order = {"id": str(UUID(int=number)), "item": f"item {number}"}
        worker.request("POST", path, json.dumps(order), {"Content-Type": "application/json"})
    response = worker.getresponse()
    body = response.read()
    if response.status == 500:
        worker.close()  # as uvicorn does
        return 500, body
    return response.status, json.loads(body)


def post_order(worker: HTTPConnection, number: int) -> int:
    status, body = call(worker, "/orders", number)
    assert status in {200, 503}, body
    return status


def store_order(worker: HTTPConnection, number: int) -> None:
    wait_until(lambda: post_order(worker, number) == 200, f"order {number}", TIMEOUT)


def test_orders_are_stored_once_across_workers_and_outages(
    bus: TemporaryBus, tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    bus.room.add("web")
    bus.stop()
    with run_shop(tmp_path / "shop") as workers:
        assert post_order(workers[0], 0) == 503
        bus.start()
        for number in range(20):
            workers.reverse()
            for worker in workers:
                store_order(worker, number)
        url = call(workers[0], "/orders", 0)[1]["url"]

        bus.stop()
        assert post_order(workers[1], 20) == 503
        assert call(workers[1], url)[0] == 503
        bus.start()
        for worker in workers:
            store_order(worker, 20)
    items = [message.json()["item"] for message in bus.room.history()]
    assert items == [f"item {number}" for number in range(21)]
    assert "Traceback" not in capfd.readouterr().err


def test_order_is_followed_until_a_stopping_worker_has_packed_it(bus: TemporaryBus, tmp_path: Path) -> None:
    bus.room.add("web")
    with run_shop(tmp_path / "shop") as (first, second):
        store_order(first, 1)
        url = call(first, "/orders", 1)[1]["url"]
        wait_until(lambda: call(second, url)[1] == {"state": "waiting", "result": None}, "the order", TIMEOUT)
        assert call(second, "/orders/unknown")[0] == 404

        user = create_user(tmp_path / "packer")
        packer = user.start(str(ROOT / "examples" / "shop.py"))
        wait_until(lambda: call(second, url)[1].get("state") in {"running", "done"}, "the worker", TIMEOUT)
        packer.terminate()
        result = user.finish(packer)
        assert result.status == 0
        assert all(" INFO " in line for line in result.err.splitlines()), result.err
        assert call(first, url) == (200, {"state": "done", "result": "packed item 1"})


def test_application_recovers_once_its_user_is_in_the_room(bus: TemporaryBus, tmp_path: Path) -> None:
    with run_shop(tmp_path / "shop") as workers:
        assert [call(worker, "/orders", 1)[0] for worker in workers] == [500, 500]
        bus.room.add("web")
        assert [call(worker, "/orders", 1)[0] for worker in workers] == [200, 200]


def test_guide_shows_the_examples_own_test() -> None:
    guide = (ROOT / "docs/how-to/python.md").read_text()
    excerpt = guide.partition("### Test the application")[2].split("```")[1].removeprefix("python\n")
    assert excerpt in (ROOT / "examples/test_shop.py").read_text()
    subprocess.run([sys.executable, "-m", "pytest", ROOT / "examples/test_shop.py"], check=True)
