"""A bus whose client counts as another machine, with the node's CA, delayed jobs and a token for jobs over HTTP."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from yarl import URL

from tests.frozen import scenario
from tests.frozen.scenario import CURRENT, Home
from tests.support.impostor import NODE_HOST, REMOTE_HOST


@contextmanager
def run_node(base: Path) -> Iterator[Home]:
    """Like `scenario.run_node`, but the commands use the encrypted line."""
    with scenario.run_node(base, f"--http-bind={NODE_HOST}:0") as home:
        yield Home(home.path, str(URL(home.url).with_host(REMOTE_HOST)), [CURRENT])


def create(home: Home) -> None:
    home.run("init ada --token-file ../data/bootstrap-token")
    home.run("gateway init --room jobs")
    (token,) = home.run("gateway token add shop --queue jobs/mail --worker ada", "gateway")
    (reminder,) = home.run("queue submit jobs --queue mail --no-wait --delay 300d reminder")
    (job,) = home.run(f"queue show jobs --queue mail {reminder['job_id']}")
    home.run("queue submit jobs --queue mail --no-wait --delay 1s due")
    expected = {"token": token["token"], "id": reminder["job_id"], "due_at": job["due_at"]}
    (home.path / "expected.json").write_text(json.dumps(expected))
    home.run("backup bus.backup")


def check(home: Home) -> None:
    expected = json.loads((home.path / "expected.json").read_text())
    checks = {check["check"]: check["status"] for check in home.user().run("--json", "doctor").json}
    assert checks["tls"] == "ok"

    (job,) = home.run(f"queue show jobs --queue mail {expected['id']}")
    assert (job["text"], job["due_at"]) == ("reminder", expected["due_at"])
    with home.running("gateway", "gateway", "--port=0") as gateway:
        assert gateway.stdout is not None
        url = json.loads(gateway.stdout.readline())["url"]
        scenario.fetch(f"{url}/v1/jobs/jobs/mail", expected["token"], b"over HTTP")
    jobs = {job["text"]: job["state"] for job in home.run("queue show jobs --queue mail")}
    assert (jobs["due"], jobs["over HTTP"]) == ("waiting", "waiting")
