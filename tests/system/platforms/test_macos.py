"""Runs a node on a Linux Python that pretends to be macOS, without `/proc`. Needs root."""

import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.support.paths import ROOT
from tests.support.polling import wait_until

pytestmark = [pytest.mark.desktop, pytest.mark.timeout(600)]

PYTHON_SCRIPT = f"""\
#!/bin/sh
export PRETENDED_PYTHON=$0 PYTHONPATH={Path(__file__).with_name("pretended_mac")}:${{PYTHONPATH:-/none}}
[ "$1 $2" = "-I -S" ] && shift 2 && set -- -P "$@"  # these options would skip sitecustomize
exec {sys.executable} "$@"
"""
ENTER_SCRIPT = 'mount -t tmpfs tmpfs /proc && ulimit -S -n 256 && exec "$@"'
ON_LOOPBACK = ("--http-bind", "127.0.0.1:0", "--nats-bind", "127.0.0.1:0")
BOT_TEST = """\
import unibus

pytest_plugins = ["unibus.testing"]


def test_restart(unibus_bus, tmp_path):
    bot = unibus.Bot("echo", rooms=["ops"])

    @bot.on_request
    async def echo(request):
        return request.data

    with unibus_bus.run_bot(bot):
        assert unibus_bus.room.request("bob", b"ping") == b"ping"
    (tmp_path / "large").write_bytes(bytes(9_000_000))  # two parts, so that the node saves the upload's progress
    unibus_bus.room.put_blob(tmp_path / "large", "large")
    unibus_bus.stop()
    unibus_bus.start()
    unibus_bus.room.send("after the restart")
"""


class Mac:
    def __init__(self, home: Path) -> None:
        self.home = home
        programs = home / "bin"
        programs.mkdir()
        (programs / "python").write_text(PYTHON_SCRIPT)
        for name in ("unibus", "unibus-membershipd"):
            (programs / name).write_text(
                f'#!/bin/sh\nexec {programs}/python {Path(sys.executable).with_name(name)} "$@"\n'
            )
        for program in programs.iterdir():
            program.chmod(0o755)
        self._environment = {"HOME": str(home), "PATH": f"{programs}:{os.defpath}", "LANG": "C.UTF-8"}

    @contextmanager
    def start(self, *command: str | Path) -> Iterator[subprocess.Popen[bytes]]:
        arguments = ["/usr/bin/unshare", "--mount", "sh", "-c", ENTER_SCRIPT, "mac", *command]
        with (self.home / "output").open("wb") as log:
            process = subprocess.Popen(arguments, cwd=self.home, env=self._environment, stdout=log, stderr=log)
        try:
            yield process
        finally:
            process.kill()
            process.wait()

    def run(self, *command: str | Path, status: int = 0) -> str:
        with self.start(*command) as process:
            assert process.wait() == status, self.read_output()
        return self.read_output()

    def read_output(self) -> str:
        return (self.home / "output").read_text()

    def wait_for_output(self, process: subprocess.Popen[bytes], text: str) -> str:
        wait_until(lambda: text in self.read_output() or process.poll() is not None, text, 120)
        assert process.returncode is None, self.read_output()
        return self.read_output()


@pytest.fixture
def mac(tmp_path: Path) -> Mac:
    return Mac(tmp_path)


def list_descendants(pid: int) -> list[int]:
    children = [int(word) for path in Path(f"/proc/{pid}/task").glob("*/children") for word in path.read_text().split()]
    return [*children, *(descendant for child in children for descendant in list_descendants(child))]


def is_running(pid: int) -> bool:
    try:
        return bool(Path(f"/proc/{pid}/cmdline").read_bytes())  # a zombie has none
    except OSError:
        return False


def test_demo(mac: Mac) -> None:
    assert "a daemon is running" in mac.run("unibus", "demo")


def test_killed_web_demo_leaves_no_process(mac: Mac) -> None:
    with mac.start("env", f"TMPDIR={mac.home}", "unibus", "ui", "--demo", "--no-browser") as demo:
        mac.wait_for_output(demo, "curl ")
        descendants = list_descendants(demo.pid)
        assert "nats-server\n" in {Path(f"/proc/{pid}/comm").read_text() for pid in descendants}
    wait_until(lambda: not any(map(is_running, descendants)), "the end of the daemon and nats-server", 60)


def test_node_says_that_it_is_for_trials(mac: Mac) -> None:
    with mac.start("unibus-membershipd", *ON_LOOPBACK) as node:
        assert "only for trials" in mac.wait_for_output(node, "init YOUR-HANDLE")
        node.send_signal(signal.SIGTERM)
        assert node.wait() == 0


def test_tutorials(mac: Mac) -> None:
    pages = [ROOT / f"docs/start/{name}.md" for name in ("services", "bot", "jobs")]
    mac.run(sys.executable, ROOT / "scripts/tutorial.py", *pages)


def test_pytest_plugin(mac: Mac) -> None:
    (mac.home / "test_bot.py").write_text(BOT_TEST)
    assert "1 passed" in mac.run("python", "-m", "pytest", "test_bot.py")


@pytest.mark.parametrize(
    "command",
    [
        "unibus-membershipd --tls auto",
        "unibus-membershipd --tls-cert node.crt --tls-key node.key",
        "unibus-membershipd --store kv",
        "unibus-membershipd --cluster-name trial",
        "unibus cluster demo",
        "unibus cluster up",
        "unibus serve",
        "unibus service install",
        "unibus service install bot idle -- sleep 1",
    ],
)
def test_what_needs_linux_is_refused_in_one_line(mac: Mac, command: str) -> None:
    status = os.EX_CONFIG if command.startswith("unibus-membershipd") else 1
    assert re.fullmatch(r".* needs? 64-bit Linux.*\n", mac.run(*command.split(), status=status))
