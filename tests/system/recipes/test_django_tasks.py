"""examples/unibus_tasks.py, set up as the Python guide says, runs Django's declared tasks and nothing else."""

import json
import re
import shutil
import sys
from pathlib import Path

import pytest

from tests.support.cli import CliUser
from tests.support.paths import ROOT
from unibus import profiles
from unibus.errors import JobError
from unibus.testing import TemporaryBus

PROJECT = {
    "shop/__init__.py": "",
    "shop/tasks.py": """
from django.tasks import task
from unibus.errors import JobError

@task
def add(a, b):
    return a + b

@task(takes_context=True)
async def succeed_later(context):
    if context.attempt == 1:
        raise JobError("not yet")
    return context.attempt

@task
def refuse():
    raise JobError("no address", retry=False)

def undeclared():
    open("ran", "w")
""",
    "intruder.py": "open('ran', 'w')",
    "site_.py": """
import json, time
from datetime import timedelta

import django, pytest
from django.tasks.exceptions import TaskResultDoesNotExist
from django.utils import timezone

django.setup()
from shop.tasks import add, refuse, succeed_later

delayed = add.using(run_after=timezone.now() + timedelta(days=1)).enqueue(0, 0)
results = [add.enqueue(19, b=23), succeed_later.enqueue(), refuse.enqueue()]
for result in results:
    while not result.is_finished:
        time.sleep(0.2)
        result.refresh()
for unknown in ("nonsense", "default:nonsense"):
    with pytest.raises(TaskResultDoesNotExist):
        add.get_result(unknown)
print(json.dumps([add.get_result(delayed.id).status, results[0].return_value, results[1].return_value]))
print(json.dumps([[item.status, item.attempts, [error.traceback for error in item.errors]] for item in results]))
""",
}


def test_declared_tasks_run_and_nothing_else(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    developer = CliUser(tmp_path / "project", program=Path(sys.executable))
    developer.environment["DJANGO_SETTINGS_MODULE"] = "settings"
    section = (ROOT / "docs/how-to/python.md").read_text().partition("### Use Django's tasks")[2].partition("\n## ")[0]
    files = dict(re.findall(r"```python\n# (\S+)\n(.+?)```", section, re.DOTALL))
    files["settings.py"] += "INSTALLED_APPS = ['shop']\n"
    (developer.home / "shop/management/commands").mkdir(parents=True)
    for name, content in (PROJECT | files).items():
        developer.write(name, content)
    shutil.copy(ROOT / "examples/unibus_tasks.py", developer.home)

    monkeypatch.setenv("XDG_CONFIG_HOME", str(developer.home / ".config"))
    with TemporaryBus(tmp_path, ["alice", "web", "packer"], "shop") as bus:
        for handle in ("web", "packer"):
            profiles.save_profile(bus.profile(handle))
        worker = developer.start("-m", "django", "work", "--profile", "packer")
        site = developer.finish(developer.start("site_.py"))
        assert site.status == 0, site
        values, states = map(json.loads, site.out.splitlines())
        assert values == ["READY", 42, 2]
        assert states == [["SUCCESSFUL", 1, []], ["SUCCESSFUL", 2, []], ["FAILED", 1, ["no address"]]]

        queue = bus.room.queue("default", workers=["packer"])
        for path in ("shop.tasks.undeclared", "intruder.run", "os.abort"):
            with pytest.raises(JobError, match="is not a declared task"):
                queue.submit({"task": path, "args": [], "kwargs": {}}, timeout=60)
        assert not (developer.home / "ran").exists()
        worker.terminate()
        assert developer.finish(worker).status == 0
