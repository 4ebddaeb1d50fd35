"""Runs the Python guide's Django view under gunicorn, and its worker, with PostgreSQL. Needs root."""

import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
import requests

from tests.support.cli import CliUser
from tests.support.paths import ROOT
from tests.support.polling import wait_until
from unibus import profiles
from unibus.deploy.ports import free_ports
from unibus.testing import TemporaryBus

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]

TIMEOUT = 60
PROJECT = {
    "settings.py": """
import sys

SECRET_KEY = "test"
ALLOWED_HOSTS = ["*"]
ROOT_URLCONF = "urls"
INSTALLED_APPS = ["shop"]
DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", "NAME": "postgres", "USER": "postgres"}}
# The worker must log although Django disables its loggers. Gunicorn would log nothing.
LOGGING = {"version": 1, "disable_existing_loggers": "pack" in sys.argv}
""",
    "urls.py": """
from django.urls import path
from shop.views import place_order

urlpatterns = [path("orders/<int:order_id>", place_order)]
""",
    "wsgi.py": """
from django.core.wsgi import get_wsgi_application
from shop.views import bus

application = get_wsgi_application()
bus.room("shop")  # gunicorn forks after this
""",
    "shop/__init__.py": "",
    "shop/models.py": """
from django.db import models

class Parcel(models.Model):
    order = models.IntegerField(unique=True)
""",
}


class Database:
    """A PostgreSQL server that listens only on a socket in `directory`."""

    def __init__(self, directory: str) -> None:
        self.directory = directory
        shutil.chown(directory, "postgres")
        self.control("initdb", "-o", "--no-sync")

    def control(self, *arguments: str) -> None:
        pg_ctl = max(Path("/usr/lib/postgresql").glob("*/bin/pg_ctl"))
        command = [str(pg_ctl), "-D", f"{self.directory}/data", "-l", f"{self.directory}/log", *arguments]
        subprocess.run(command, check=True, user="postgres", cwd=self.directory)


@pytest.fixture
def database() -> Iterator[Database]:
    with TemporaryDirectory() as directory:
        database = Database(directory)
        database.control("start", "-o", f"-k {directory} -h ''")
        yield database
        database.control("stop")


@pytest.fixture
def developer(tmp_path: Path, database: Database) -> CliUser:
    """A user whose home directory is a Django project with the guide's files."""
    user = CliUser(tmp_path / "project", program=Path(sys.executable))
    user.environment |= {"DJANGO_SETTINGS_MODULE": "settings", "PGHOST": database.directory}
    guide = (ROOT / "docs/how-to/python.md").read_text()
    files = dict(re.findall(r"```python\n# (shop/\S+)\n(.+?)```", guide, re.DOTALL))
    (user.home / "shop/management/commands").mkdir(parents=True)
    for name, content in (PROJECT | files).items():
        user.write(name, content)
    user.run_ok("-m", "django", "migrate", "--run-syncdb")
    return user


def test_view_and_worker_survive_restarts_of_the_bus_and_the_database(
    tmp_path: Path, developer: CliUser, database: Database, monkeypatch: pytest.MonkeyPatch
) -> None:
    (port,) = free_ports(1)

    def place(order: int) -> requests.Response:
        return requests.post(f"http://127.0.0.1:{port}/orders/{order}", timeout=25)

    def try_to_place(order: int) -> str | None:
        with suppress(requests.ConnectionError):
            response = place(order)
            assert response.status_code in {200, 503}
            return response.text if response.ok else None
        return None

    def pack(order: int) -> None:
        job_id = wait_until(lambda: try_to_place(order), f"order {order}", TIMEOUT)
        wait_until(lambda: queue.job(job_id).state == "done", f"parcel {order}", TIMEOUT)

    monkeypatch.setenv("XDG_CONFIG_HOME", str(developer.home / ".config"))
    with TemporaryBus(tmp_path, ["alice", "web", "packer"], "shop") as bus:
        for handle in ("web", "packer"):
            profiles.save_profile(bus.profile(handle))
        queue = bus.room.queue("orders", workers=["packer"])
        options = [f"--bind=127.0.0.1:{port}", "--preload", "--workers=2", "--threads=20"]
        site = developer.start("-m", "gunicorn", *options, "wsgi")
        worker = developer.start("-m", "django", "pack")
        with ThreadPoolExecutor(40) as threads:
            list(threads.map(pack, range(40)))
        connections = bus.room.client.admin.connections().connections
        assert [connection.handle for connection in connections].count("web") in {1, 2}

        database.control("restart")
        pack(40)
        bus.stop()
        assert place(41).status_code == 503
        bus.start()
        pack(41)

        for process, progress in ((site, "Listening at"), (worker, "working on queue orders")):
            process.terminate()
            result = developer.finish(process)
            assert result.status == 0
            assert "Traceback" not in result.err
            assert progress in result.err
