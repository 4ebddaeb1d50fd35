"""`unibus cluster local` prints the next steps and leaves no processes behind."""

import signal
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from tests.support.cli import CliUser
from tests.support.processes import all_exited
from unibus.deploy.ports import free_ports

pytestmark = pytest.mark.slow

WAIT = 50.0


@contextmanager
def run_local_cluster(person: CliUser, base: Path, port: int) -> Iterator[tuple[subprocess.Popen[bytes], list[str]]]:
    """Start the command and yield it with its startup output."""
    process = person.start("cluster", "local", "--dir", str(base), "--base-port", str(port))
    lines: list[str] = []
    try:
        assert process.stdout is not None
        while "UNIBUS_URL" not in "".join(lines[-1:]):
            line = process.stdout.readline().decode()
            assert line, process.communicate()[1].decode()
            lines.append(line)
        yield process, lines
    finally:
        process.kill()
        process.communicate()


@pytest.fixture
def port() -> int:
    """The first of 30 consecutive free ports."""
    while (ports := free_ports(30)) != [*range(ports[0], ports[0] + 30)]:
        pass
    return ports[0]


def test_start_stop_and_resume(tmp_path: Path, port: int) -> None:
    base, person = tmp_path / "cluster", CliUser(tmp_path / "home")
    with run_local_cluster(person, base, port) as (process, lines):
        assert [line.split()[0] for line in lines[:4]] == ["n1", "n2", "n3", "ca"]
        export = dict(part.split("=", 1) for part in lines[-1].split()[1:])
        person.environment |= export
        assert process.stdout is not None
        command = process.stdout.readline().decode().split()
        assert command[:2] == ["unibus", "init"]
        assert person.run("init", "ada", "--token-file", command[-1]).status == 0
        assert not person.identity.exists(), "the default identity may belong to another bus and must not be used"
        assert person.run("cluster", "posture", *export["UNIBUS_URL"].split(",")).status == 0
        process.send_signal(signal.SIGTERM)
        assert process.wait(WAIT) == 0
    assert all_exited(base)
    with run_local_cluster(person, base, port) as (process, lines):
        assert "ada" in person.run("user", "list").out
        process.kill()
        process.wait(WAIT)
        assert all_exited(base)


def test_port_conflict_stops_all_nodes(tmp_path: Path, port: int) -> None:
    with socket.create_server(("127.0.0.1", port + 10)):
        person = CliUser(tmp_path / "home")
        process = person.start("cluster", "local", "--dir", str(tmp_path / "cluster"), "--base-port", str(port))
        with suppress(subprocess.TimeoutExpired):  # a node binds its HTTP port only after the cluster has formed
            process.wait(WAIT)
        result = person.finish(process)
    assert result.status == 1
    assert "n2 exited with status 1" in result.err
    assert f"127.0.0.1:{port + 10}" in result.err
    assert all_exited(tmp_path / "cluster")
