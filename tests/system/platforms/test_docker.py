"""A household's server under real Docker, in 512 MB and behind TLS, and the previous release's volume."""

import json
import os
import re
import shutil
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.frozen.archives import read_releases
from tests.support.cli import CliUser
from tests.support.household import Deployment, walk_through
from tests.support.paths import ROOT
from tests.support.polling import wait_until
from tests.support.push_service import PushService
from tests.system.compat.releases import PREVIOUS
from tests.system.platforms.docker import CONTAINER, Project, build_image, import_base_image, run

pytestmark = [pytest.mark.container, pytest.mark.timeout(1800)]

LAN_URL = "http://192.0.2.1:8470"  # not loopback, so clients encrypt the line; see with-docker
DOMAIN = "home.localhost"  # Caddy's own CA signs this
AUTHORITY = "/data/.local/share/unibus/serve/caddy/pki/authorities/local/root.crt"
MEMORY_LIMIT = {"mem_limit": "512m", "memswap_limit": "512m"}


@pytest.fixture(scope="module", autouse=True)
def image() -> None:
    build_image()


@pytest.fixture(autouse=True)
def volumes(tmp_path: Path) -> Iterator[None]:
    Project(tmp_path, "compose.yaml", {}).compose("down", "--volumes")
    yield
    project = Project(tmp_path, "compose.yaml", {})
    print(project.read_log())  # noqa: T201 - shown on failure
    project.compose("down", "--volumes")


class Container(Deployment):
    origin = f"https://{DOMAIN}"
    outside_address = "192.0.2.1"  # see with-docker
    shares_disk = True
    copy_command = "docker compose cp unibus:/backups/. unibus-backups"
    _project: Project

    def __init__(self, directory: Path) -> None:
        self.authority = directory / "authority.pem"
        self._directory = directory

    def start(self, push_service: PushService, ping_url: str) -> str:
        push_service.ca.chmod(0o644)
        overrides = MEMORY_LIMIT | {
            "environment": {"UNIBUS_UI_FLAGS": f"--push-service={push_service.url}", "SSL_CERT_FILE": "/push.pem"},
            "volumes": [f"{push_service.ca}:/push.pem:ro"],
        }
        variables = {"UNIBUS_DOMAIN": DOMAIN, "UNIBUS_PING_URL": ping_url}
        self._project = Project(self._directory, "compose.yaml", overrides, **variables)
        self._project.start()
        self._trust_server()
        assert self.execute("id", "-u") == "10001\n"
        (link,) = re.findall(r"\S+#setup=\S+", self.read_log())
        return str(link)

    def execute(self, *command: str) -> str:
        return self._project.execute(*command)

    def read_log(self) -> str:
        return self._project.read_log()

    def is_healthy(self) -> bool:
        return self._project.is_healthy()

    def list_processes(self) -> str:
        return run("docker", "top", CONTAINER, "-eww", "-o", "pid,args")

    def send_signal(self, pid: int, number: int) -> None:
        os.kill(pid, number)

    def restart_machine(self) -> None:
        run("docker", "restart", "--time=0", CONTAINER)

    def lose_disk_and_restore(self, recovery_code: str) -> None:
        project = self._project
        project.compose("stop")
        assert json.loads(run("docker", "inspect", CONTAINER))[0]["State"]["ExitCode"] == 0
        project.compose("down")
        run("docker", "volume", "rm", "test_data")
        restore = ("unibus", "service", "restore", "/backups", "--yes")
        project.compose("run", "--rm", "--no-TTY", "unibus", *restore, stdin=recovery_code)
        project.start()
        wait_until(lambda: "ready at" in self.read_log(), self.read_log)
        time.sleep(30)  # a restored node rejects requests for a minute
        self._trust_server()

    def _trust_server(self) -> None:
        wait_until(self.is_healthy, self.read_log)
        wait_until(self._project.has_no_warning, self.read_log)
        self.authority.write_text(self.execute("cat", AUTHORITY))


@pytest.mark.parametrize("file", ["compose.yaml", "compose.node.yaml"])
def test_volumes_never_depend_on_the_folder(file: str, tmp_path: Path) -> None:
    command = ["docker-compose", f"--file={shutil.copy(ROOT / file, tmp_path)}", "config", "--format=json"]
    refusal = subprocess.run(command, capture_output=True, text=True, check=False)
    assert refusal.returncode != 0
    assert "before _data in `docker volume ls`" in refusal.stderr

    (tmp_path / ".env").write_text("COMPOSE_PROJECT_NAME=old-folder\n")
    assert json.loads(run(*command))["volumes"]["data"]["name"] == "old-folder_data"


async def test_household(tmp_path: Path) -> None:
    await walk_through(Container(tmp_path), tmp_path)


def read_tls_check(user: CliUser, *options: str) -> str:
    checks = map(json.loads, user.run(*options, "--json", "doctor").out.splitlines())
    return str(next(check["status"] for check in checks if check["check"] == "tls"))


def test_new_node_encrypts_the_line_and_keeps_its_key_in_the_volume(tmp_path: Path) -> None:
    node = Project(tmp_path, "compose.node.yaml", {})
    node.start()
    wait_until(node.is_healthy, node.read_log)
    token = node.execute("cat", "local_files/bootstrap-token")
    laptop = CliUser(tmp_path / "alice", LAN_URL)
    laptop.run_ok("init", "alice", "--token-file", "-", stdin=token.encode())
    laptop.run_ok("room", "create", "ops")
    assert read_tls_check(laptop) == "ok"

    node.compose("down")
    node.start()
    wait_until(node.is_healthy, node.read_log)
    laptop.run_ok("send", "ops", "to a new container")
    assert read_tls_check(laptop) == "ok"


def build_previous_node(directory: Path) -> Project:
    """Return the previous release's project for one node, with the image from that release's own Dockerfile."""
    checkout = directory / "previous"
    checkout.mkdir()
    archive = directory / "release.tar"
    run("git", "-C", ROOT, "archive", f"--output={archive}", read_releases()[PREVIOUS])
    run("tar", "-C", checkout, "-xf", archive)
    image = f"unibus-release:{PREVIOUS}"
    import_base_image(re.findall(r"FROM (\S+) AS base", (checkout / "Dockerfile").read_text())[0])
    run("docker", "build", "--tag", image, checkout)
    return Project(checkout, checkout / "compose.node.yaml", {"image": image})


def test_volume_of_the_previous_release_keeps_working_and_becomes_a_whole_server(tmp_path: Path) -> None:
    def check(project: Project, text: str, *options: str) -> None:
        """Send from outside, and read everything so far on both sides."""
        texts.append(text)
        assert laptop.run(*options, "send", "ops", text).status == 0
        tail = ("tail", "ops", "--since", "start", "--no-follow")
        for history in (laptop.run(*options, *tail).out, project.execute("unibus", *tail)):
            assert [text for text in texts if text not in history] == []

    texts: list[str] = []
    old = build_previous_node(tmp_path)
    old.start()
    wait_until(old.is_healthy, old.read_log)
    assert PREVIOUS in old.execute("unibus", "--version")
    old.execute("unibus", "init", "ada")
    invitation = json.loads(old.execute("unibus", "--json", "user", "invite", "--handle", "bob"))
    laptop = CliUser(tmp_path / "bob")
    laptop.run_ok("join", invitation["token"])
    old.execute("unibus", "room", "create", "ops")
    old.execute("unibus", "room", "add", "ops", "bob")
    check(old, "before the upgrade")

    unchanged = Project(tmp_path, "compose.yaml", {})
    unchanged.start()
    wait_until(lambda: "--file compose.node.yaml" in unchanged.read_log(), unchanged.read_log)

    node = Project(tmp_path, "compose.node.yaml", {})
    node.start()
    wait_until(node.is_healthy, node.read_log)
    check(node, "on the node alone")
    check(node, "on the encrypted line", "--url", LAN_URL)
    assert read_tls_check(laptop, "--url", LAN_URL) == "ok"

    old_address = {"ports": ["8470:8470"], "environment": {"UNIBUS_HTTP_BIND": "0.0.0.0:8470"}}
    server = Project(tmp_path, "compose.yaml", old_address, UNIBUS_PUBLIC_URL="http://localhost:8480")
    server.start()
    wait_until(lambda: "ready at" in server.read_log(), server.read_log)
    wait_until(server.is_healthy, server.read_log)
    wait_until(server.has_no_warning, server.read_log)
    assert "#setup=" not in server.read_log()
    check(server, "at the old address")
    check(server, "at the new address", "--url", "http://localhost:8480/bus")

    server.execute("unibus", "recovery", "new", "--file", "/tmp/code")  # noqa: S108 - the container's
    code = json.loads(server.execute("unibus", "--json", "ui", "pair", "laptop", "--admin"))["code"]
    headers = ["X-Requested-With: unibus", "Origin: http://localhost:8480", f"X-Pairing-Code: {code}"]
    browser = ["curl", "-fsS", *(f"-H{header}" for header in headers)]
    keep_session = ("-o", "/dev/null", "-w", "%header{unibus-session}")
    session = run(*browser, *keep_session, "-X", "POST", "http://localhost:8480/api/pair")
    browser.append(f"-HAuthorization: Bearer {session.strip()}")
    assert json.loads(run(*browser, "http://localhost:8480/api/session"))["admin"]
