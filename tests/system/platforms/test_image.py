"""The image's defaults under real Docker, without our Compose files. The recipes come from the guides."""

import json
import re
import socket
import ssl
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.browser import launch_chromium
from tests.support.paths import ROOT
from tests.support.polling import wait_until
from tests.system.platforms.clean_root import TOOLS
from tests.system.platforms.docker import BASE_IMAGE, IMAGE, build_image, run

pytestmark = [pytest.mark.container, pytest.mark.timeout(1800)]

DOMAIN = "nas.local"  # Caddy's own CA signs this
ORIGIN = f"https://{DOMAIN}"


@pytest.fixture(scope="module", autouse=True)
def image() -> None:
    build_image()
    run("docker", "tag", IMAGE, "unibus")


@pytest.fixture(autouse=True)
def empty_engine() -> Iterator[None]:
    def clear() -> None:
        for container in run("docker", "ps", "--all", "--quiet").split():
            print(read_log(container))  # noqa: T201 - shown on failure
            run("docker", "rm", "--force", "--volumes", container)
        run("docker", "volume", "rm", "--force", "unibus-data", "unibus-backups")
        run("docker", "network", "prune", "--force")

    clear()
    yield
    clear()


def read_recipe(guide: str, text: str) -> str:
    """Return the guide's block of code that contains `text`."""
    page = (ROOT / "docs" / guide).read_text()
    blocks: list[str] = re.findall(r"```\w+\n(.*?)```", page, re.DOTALL)
    (recipe,) = (block for block in blocks if text in block)
    return recipe.replace("home.example.org", DOMAIN)


def start(*options: str) -> None:
    run("docker", "run", "--detach", "--name=unibus", "--volume=unibus-data:/data", *options)


def remove() -> None:
    run("docker", "stop", "unibus")
    run("docker", "rm", "--volumes", "unibus")


def execute(*command: str) -> str:
    return run("docker", "exec", "unibus", *command)


def read_log(container: str = "unibus") -> str:
    return run("sh", "-c", f"docker logs {container} 2>&1")


def wait_for_log(text: str) -> None:
    wait_until(lambda: text in read_log(), read_log)


def fetch(path: str, *options: str) -> str:
    """Return the response from the public address, or "" for a failure."""
    command = ["curl", "-fsk", "--noproxy", "*", "--resolve", f"{DOMAIN}:443:127.0.0.1", *options, ORIGIN + path]
    return subprocess.run(command, capture_output=True, text=True, check=False).stdout


def create_bus() -> None:
    execute("unibus", "init", "ada")
    execute("unibus", "recovery", "new", "--file", "recovery-code")


def copy_backups(directory: Path) -> list[Path]:
    """Pair a browser and copy the backups, both with the commands that the web interface prints."""
    (program,) = re.findall(r'data-command="(.*?)"', fetch("/"))
    code = json.loads(run("sh", "-c", f"{program} --json ui pair laptop --admin"))["code"]
    cookies = directory / "cookies"
    browser = (f"-b{cookies}", f"-c{cookies}", "-HX-Requested-With: unibus", f"-HOrigin: {ORIGIN}")
    fetch("/api/pair", *browser, "-XPOST", f"-HX-Pairing-Code: {code}")
    wait_until(lambda: fetch("/api/backups", *browser), read_log)
    command = json.loads(fetch("/api/backups", *browser))["copy_command"]
    run("env", "-C", directory, "sh", "-c", command)
    return list(directory.glob("unibus-backups/bus-*/*.age"))


def test_docker_run_starts_a_whole_server(tmp_path: Path) -> None:
    recipe = read_recipe("how-to/server.md", "docker run --detach")
    run("sh", "-ec", recipe)
    wait_for_log(f"{ORIGIN}/#setup=")
    assert not execute("caddy", "version").startswith("2.6")
    create_bus()
    wait_for_log("wrote /data/backups/")

    remove()
    run("sh", "-ec", recipe)
    wait_until(lambda: fetch("/readyz"), read_log)
    assert copy_backups(tmp_path)
    assert "no longer in" not in read_log()
    run("env", "-C", tmp_path, "sh", "-c", read_recipe("reference/configuration.md", "root.crt"))
    assert fetch("/readyz", "--no-insecure", "--cacert", f"{tmp_path}/root.crt")

    remove()
    start(f"--env=UNIBUS_DOMAIN={DOMAIN}", "--volume=unibus-backups:/backups", "unibus")
    wait_for_log("wrote /backups/")


def test_public_port_stops_reading_oversized_headers() -> None:
    """Caddy 2.6.2 kept reading such headers over HTTP/2 (CVE-2023-45288)."""
    start(f"--env=UNIBUS_DOMAIN={DOMAIN}", "--publish=443:443", "--cap-drop=ALL", "unibus")
    wait_until(lambda: fetch("/"), read_log)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    context.set_alpn_protocols(["h2", "http/1.1"])
    header = b"X-Padding: " + b"x" * 1000 + b"\r\n"
    with context.wrap_socket(socket.create_connection(("127.0.0.1", 443), 60), server_hostname=DOMAIN) as connection:
        assert connection.selected_alpn_protocol() != "h2"
        with pytest.raises((ConnectionError, ssl.SSLEOFError)):
            connection.sendall(b"GET / HTTP/1.1\r\n" + header * 64_000)
    assert fetch("/")


def test_lone_node_with_an_address_stays_a_node() -> None:
    options = (f"--env=UNIBUS_PUBLIC_URL={ORIGIN}", "unibus")
    start(*options, "unibus-membershipd")  # the default command up to 0.3
    wait_for_log("init YOUR-HANDLE")
    create_bus()

    remove()
    start(f"--env=UNIBUS_DOMAIN={DOMAIN}", *options)
    wait_for_log("UNIBUS_DOMAIN is ignored")
    wait_until(lambda: run("docker", "ps", "--quiet", "--filter=health=healthy"), read_log)
    assert "unibus-membershipd" in execute("cat", "/proc/1/cmdline")
    assert "ada" in execute("unibus", "user", "list")


def test_behind_traefik_as_another_user_with_a_bind_mount(tmp_path: Path) -> None:
    run("docker", "network", "create", "--subnet=172.18.0.0/16", "proxy")
    options = ("--network=proxy", "--publish=443:443", "--volume=/run/test-docker.sock:/var/run/docker.sock")
    program = f"--volume={TOOLS}/traefik:/usr/bin/traefik:ro"
    traefik = ("traefik", "--providers.docker.exposedbydefault=false", "--entrypoints.websecure.address=:443")
    run("docker", "run", "--detach", *options, program, BASE_IMAGE, *traefik, "--global.checknewversion=false")

    compose_file = tmp_path / "compose.yaml"
    compose_file.write_text(read_recipe("how-to/proxy.md", "traefik.enable"))
    create_directory = read_recipe("how-to/proxy.md", "install -d").removeprefix("sudo ")
    run("env", "-C", tmp_path, "sh", "-c", create_directory)
    run("docker-compose", f"--file={compose_file}", "up", "--detach")
    wait_for_log("#setup=")
    create_bus()
    wait_for_log("wrote /data/backups/")
    wait_until(lambda: fetch("/readyz"), read_log)
    assert copy_backups(tmp_path)
    assert {path.stat().st_uid for path in tmp_path.glob("data/backups/*/*.age")} == {1000}


async def test_page_at_a_lan_address_says_what_works() -> None:
    start("--env=UNIBUS_PUBLIC_URL=http://localhost:8480", "--publish=8480:8480", "unibus")
    wait_for_log("#setup=")
    async with launch_chromium("--no-proxy-server") as browser:
        page = await browser.new_page()
        page.set_default_timeout(120_000)
        await page.goto("http://192.0.2.1:8480")  # see with-docker
        await page.get_by_text("ssh -L 8480:localhost:8480 192.0.2.1").wait_for()
        await page.goto("http://localhost:8480")
        await page.get_by_text("This server is not set up yet").wait_for()
