"""The decisions of `unibus serve` that need no process."""

import asyncio
import json
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.internal_errors import fail_once
from tests.support.polling import eventually
from unibus import Profile, profiles
from unibus._errors import StartupError
from unibus._machine.server_layout import RECOVERY_TIMEOUT, ServerLayout
from unibus.errors import InvalidInputError
from unibus.ops.serve import checks, components, container, logs
from unibus.ops.serve.server import describe_start
from unibus.ops.serve.settings import Address, Settings, choose_address
from unibus.ops.serve.supervisor import Supervisor

OWN_NODE = "http://127.0.0.1:8470"


@pytest.fixture
def layout(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> ServerLayout:
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    return ServerLayout.load({"HOME": str(tmp_path)})


def add_bus(layout: ServerLayout) -> None:
    layout.data_dir.mkdir(parents=True)
    (layout.data_dir / "format-3").touch()


def test_data_is_where_separate_services_keep_it(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    assert ServerLayout.load({"HOME": "/h"}).data_dir == Path("/h/.local/share/unibus/local_files")
    assert ServerLayout.load({"HOME": "/h", "UNIBUS_CONTAINER": "1"}).data_dir == tmp_path / "local_files"
    assert ServerLayout.load({"HOME": "/h", "UNIBUS_DATA_DIR": "/d"}).data_dir == Path("/d")


async def test_a_components_log_is_copied_after_an_internal_error(monkeypatch: pytest.MonkeyPatch) -> None:
    program = "import sys, time\nwhile True: print('hello', file=sys.stderr); time.sleep(0.05)"
    with socket.create_server(("127.0.0.1", 0)) as silent:
        url = f"http://127.0.0.1:{silent.getsockname()[1]}"
        component = components.Component("gateway", (sys.executable, "-c", program), {}, url)
        lines: list[str] = []
        fail_once(monkeypatch, logs.RepeatFilter, "passes")
        running = asyncio.create_task(Supervisor(component, lambda _, line: lines.append(line)).run())
        try:
            await eventually(lambda: "hello" in lines)
        finally:
            running.cancel()
            await asyncio.wait([running])
    assert "RuntimeError: injected" in lines


def test_node_runs_unless_the_bus_is_elsewhere(layout: ServerLayout) -> None:
    elsewhere = ["https://bus.example.org", "https://127.0.0.1:8470", "http://127.0.0.1:8481"]
    assert layout.runs_node(None)
    assert layout.runs_node(OWN_NODE)
    assert not any(map(layout.runs_node, elsewhere))
    add_bus(layout)
    assert layout.runs_node("https://bus.example.org")  # its own earlier name
    layout.token_path.touch()  # an abandoned trial
    assert not layout.runs_node("https://bus.example.org")


def test_node_does_not_run_on_a_migrated_bus(layout: ServerLayout) -> None:
    add_bus(layout)
    (layout.data_dir / "migrated").touch()
    assert not layout.runs_node("https://n1.example:8470")
    assert layout.has_bus()  # or the server could offer its first run again


@pytest.mark.parametrize("variable", ["UNIBUS_DOMAIN", "UNIBUS_PUBLIC_URL"])
def test_image_starts_a_server_with_an_address_and_no_lone_node(layout: ServerLayout, variable: str) -> None:
    node = ["unibus-membershipd"]
    server = ["unibus", "serve"]
    environment = {variable: "an address"}
    assert container.choose_command({variable: ""}, layout) == node
    assert container.choose_command(environment, layout) == server
    add_bus(layout)
    assert container.choose_command(environment, layout) == node
    layout.token_path.touch()  # a first attempt without an address, which created no bus
    assert container.choose_command(environment, layout) == server
    layout.token_path.unlink()
    layout.serve_dir.mkdir()
    layout.origin_path.write_text("https://home.example.org")
    assert container.choose_command(environment, layout) == server


def test_three_kinds_of_address(layout: ServerLayout) -> None:
    assert choose_address(None, None, None, layout) == Address("http://localhost:8480", "", "127.0.0.1", 8480)
    assert choose_address("Home.Example.org", None, None, layout).origin == "https://home.example.org"
    proxied = choose_address(None, "https://Box.example:443/", "[::]:81", layout)
    assert (proxied.origin, proxied.local_url) == ("https://box.example", "http://[::1]:81")


@pytest.mark.parametrize(
    ("domain", "url", "listen", "message"),
    [
        ("a.example", "https://a.example", None, "use either"),
        ("a.example", None, "127.0.0.1:81", "omit --listen"),
        ("a.example {\n}", None, None, "invalid --domain"),
        ("192.0.2.1", None, None, "invalid --domain.*nas.local"),
        (None, "http://box.lan", None, "invalid --url.*nas.local.*ssh -L.*for phones, use Tailscale"),
        (None, "https://a.example/bus", None, "with no path"),
        (None, None, "8480", "invalid --listen"),
    ],
)
def test_invalid_address(
    layout: ServerLayout, domain: str | None, url: str | None, listen: str | None, message: str
) -> None:
    with pytest.raises(InvalidInputError, match=message):
        choose_address(domain, url, listen, layout)


def test_profiles_of_another_bus_are_refused(layout: ServerLayout, tmp_path: Path) -> None:
    owner = Profile("default", OWN_NODE, tmp_path / "a.nk", bus="one")
    with pytest.raises(StartupError, match="whose data is not in"):
        checks.check_profiles(owner, layout)
    profiles.save_profile(Profile("gateway", OWN_NODE, tmp_path / "g.nk", bus="two"))
    with pytest.raises(StartupError, match="belongs to another bus"):
        checks.check_profiles(None, layout)
    add_bus(layout)
    checks.check_profiles(None, layout)
    with pytest.raises(StartupError, match="belongs to another bus"):
        checks.check_profiles(owner, layout)


def test_start_warns_if_age_is_missing(layout: ServerLayout, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    settings = Settings(choose_address(None, None, None, layout), layout, "ada", True, (), None, {}, layout.root)
    monkeypatch.setenv("PATH", str(tmp_path))
    assert "age program is missing" in "\n".join(describe_start(settings))
    (tmp_path / "age").touch(0o700)
    assert "age program is missing" not in "\n".join(describe_start(settings))


def test_new_address_says_how_to_sign_in(layout: ServerLayout) -> None:
    def describe(domain: str | None) -> str:
        address = choose_address(domain, None, None, layout)
        return "\n".join(describe_start(Settings(address, layout, "ada", True, (), None, {}, layout.root)))

    add_bus(layout)
    assert "ui pair" not in describe("home.example.org")  # its first start
    layout.serve_dir.mkdir()
    layout.origin_path.write_text("http://localhost:8480")
    assert "ui pair" not in describe(None)
    assert "unibus --profile ada ui pair NAME --admin" in describe("home.example.org")


def test_log_has_only_warnings_and_no_requests() -> None:
    assert logs.condense_node(json.dumps({"event": "started", "level": "info"})) == ""
    assert logs.condense_node(json.dumps({"event": "full", "level": "error", "path": "a\nb"})) == r"full path=a\nb"
    assert logs.condense_node("unibus-membershipd: cannot start") == "cannot start"
    failure = {"level": "error", "msg": "failed", "error": "EOF", "request": {"uri": "/ops?auth=tk_secret"}}
    assert logs.condense_caddy(json.dumps(failure)) == "failed: EOF"
    news = {"level": "info", "msg": "certificate obtained successfully", "identifier": "a.example"}
    assert logs.condense_caddy(json.dumps(news)) == "certificate obtained successfully: a.example"


def test_repeated_line_is_logged_once_a_minute() -> None:
    repeats = logs.RepeatFilter()
    lines = [("retry in 9 s", 0), ("retry in 8 s", 1), ("retry in 7 s", 61), ("disk full", 62)]
    assert [repeats.passes(line, now) for line, now in lines] == [True, False, True, True]


def test_node_may_start_for_longer_than_its_store_may_recover(tmp_path: Path) -> None:
    layout = ServerLayout.load({"HOME": str(tmp_path)})
    settings = Settings(choose_address(None, None, None, layout), layout, "ada", True, (), None, {}, layout.root)
    assert components.describe_node(settings).start_timeout > RECOVERY_TIMEOUT


def test_supervisor_imports_neither_the_client_nor_the_pager() -> None:
    code = """
import sys, unibus.cli.serve, unibus.ops.serve.server, unibus.server.daemon.config.proxy
print(*sys.modules)
"""
    modules = set(subprocess.check_output([sys.executable, "-c", code], text=True).split())
    assert "unibus.ops.serve.backups" in modules
    assert not modules & {"unibus.client.client", "unibus.apps.pager", "markdown_it", "structlog"}
