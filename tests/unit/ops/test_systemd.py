"""Units, settings and Caddy's configuration for `unibus service`, and the list of services."""

import json
import time
from dataclasses import asdict
from pathlib import Path

import pytest
from click.testing import CliRunner

from unibus._errors import StartupError
from unibus.cli.main import group
from unibus.deploy import release
from unibus.errors import ConstraintError, InvalidInputError, UpgradeRequiredError
from unibus.ops.systemd import caddy, host
from unibus.ops.systemd.host import UnitState
from unibus.ops.systemd.installation import Installation
from unibus.ops.systemd.manager import ServiceManager
from unibus.ops.systemd.settings import configure, find_missing_network_variables, read_setting
from unibus.ops.systemd.units import HARDENING, ROOT, Service, backup_script, check_path, render_sandbox, render_units

SETTINGS = Path("membershipd.env")


@pytest.mark.parametrize(
    ("words", "line"),
    [
        (("python", "a b.py"), '%h/.local/share/unibus/current/bin/python "a b.py"'),
        (("./run", '5% "$x"\nUser=root'), r'"./run" "5%% \x22$$x\x22\x0aUser=root"'),
    ],
)
def test_bot_command_is_passed_verbatim(words: tuple[str, ...], line: str) -> None:
    lines = render_units(Service("echo", "bot", "echo", words), "")["unibus-echo.service"].splitlines()
    start = """ExecStart=/bin/sh -c 'cd -- "$$0" && exec "$$@"' "." """
    assert {start + line, "KillMode=mixed", "NotifyAccess=all"} <= set(lines)


@pytest.mark.parametrize("path", ["/a:b", "/a\nb", '/a"b', "/a%h"])
def test_path_that_a_unit_cannot_name(path: str) -> None:
    with pytest.raises(InvalidInputError, match="cannot use"):
        check_path(Path(path))


def test_sandbox_shows_each_private_python_and_hides_the_checkout() -> None:
    pythons = map(Path, ["/usr", "/opt/py", "/opt/py"])
    assert render_sandbox("", Path("/r"), Path("/srv/c/local_files"), pythons).splitlines() == [
        'BindReadOnlyPaths="/r"',
        'BindPaths="/srv/c/local_files"',
        'BindReadOnlyPaths="-/opt/py"',
        'TemporaryFileSystem="/srv/c:ro"',
    ]


def test_domain_keeps_other_settings_and_is_idempotent() -> None:
    text = configure("# UNIBUS_TLS=auto\nUNIBUS_HTTP_BIND=:1\nUNIBUS_NATS_URL=nats://a", SETTINGS, "a.org", tls=False)
    assert text.splitlines() == [
        *("# UNIBUS_TLS=auto", "UNIBUS_NATS_URL=nats://a", "UNIBUS_HTTP_BIND=127.0.0.1:8470"),
        *("UNIBUS_PUBLIC_URL=https://a.org", "UNIBUS_TRUSTED_PROXY=127.0.0.1"),
    ]
    assert configure(text, SETTINGS, "a.org", tls=False) == text


@pytest.mark.parametrize(
    ("text", "domain", "tls", "message"),
    [
        ("UNIBUS_TLS=auto", "a.org", False, "remove UNIBUS_TLS from"),
        ("UNIBUS_MEMBERSHIPD_FLAGS=--http-bind :1", "a.org", False, "remove --http-bind from"),
        ("UNIBUS_TLS_KEY=a", "", True, "remove UNIBUS_TLS_KEY from"),
        ("", "a.org", True, "Caddy handles TLS for this node"),
    ],
)
def test_conflicting_settings(text: str, domain: str, tls: bool, message: str) -> None:
    with pytest.raises(InvalidInputError, match=message):
        configure(text, SETTINGS, domain, tls=tls)


@pytest.mark.parametrize("text", ["{\n\tlog {\n\t}\n\tservers :443 {\n\t}\n}\n", "{\nimport mine\n}", "import all/*"])
def test_limits_are_not_added_beside_unknown_server_options(text: str) -> None:
    with pytest.raises(InvalidInputError, match="max_header_size"):
        caddy.plan_imports(text, Path("site"), has_limits=False)
    assert len(caddy.plan_imports(text, Path("site"), has_limits=True)) == 1


def test_the_node_has_the_hardening_of_the_other_services() -> None:
    """The previous release's installer finds these settings by their comment, when it upgrades to this release."""
    unit = (Path(__file__).parents[3] / "deploy/unibus-membershipd.service").read_text()
    block = unit.partition("\n# Hardening")[2].partition("\n\n")[0].splitlines()[1:]
    assert tuple(line for line in block if not line.startswith("#")) == HARDENING
    assert set(HARDENING) <= set(render_units(Service("ui", "ui", "default"), "")["unibus-ui.service"].splitlines())


@pytest.mark.parametrize(
    ("status", "errno", "healthy", "serving"),
    [
        ("http a, nats b", "0", True, True),
        ("http a, nats b; the disk is nearly full", "0", False, True),
        ("http a, nats b; the broker is slow", "0", False, True),
        ("http a, nats b; starting", "11", False, False),
        ("http a, nats b; nats-server has exited", "11", False, False),
        ("", "0", False, False),
    ],
)
def test_readiness(status: str, errno: str, healthy: bool, serving: bool) -> None:
    state = UnitState("active", status, errno=errno)
    assert (state.is_ready(degraded=False), state.is_ready(degraded=True)) == (healthy, serving)


@pytest.mark.parametrize(
    ("state", "restarts", "age", "failing"),
    [
        ("active", "0", 1, False),
        ("active", "", 1, False),  # a timer
        ("active", "3", 1, True),
        ("active", "3", 100, False),
        ("activating", "3", 100, True),
        ("inactive", "3", 1, False),
    ],
)
def test_crash_loop_counts_as_failing(state: str, restarts: str, age: int, failing: bool) -> None:
    started_at = f"{(time.monotonic() - age) * 1e6:.0f}"
    assert UnitState(state, restarts=restarts, started_at=started_at).is_failing() == failing


@pytest.mark.parametrize(
    "arguments",
    [
        *(["--domain", name] for name in ("https://a.org", "192.0.2.1", "localhost", "a.org {", "a.org\nb.org", "")),
        ["--tls=auto", "--domain=a.org"],
        ["--domain=a.org", "gateway"],
    ],
)
def test_invalid_options(arguments: list[str]) -> None:
    assert CliRunner().invoke(group, ["service", "install", *arguments]).exit_code == 2


@pytest.mark.parametrize(
    ("installed", "command", "message"),
    [
        (Service("ui", "ui", "ada"), "--profile bob service install ui", "runs as the profile ada"),
        (Service("gateway", "gateway", "gateway"), "--profile bob service install gateway", "profile gateway"),
        (Service("ui", "ui", "ada"), "--profile bob service install server --domain a.org", "runs as the profile ada"),
        (Service("server", "server", "ada"), "service install ui", "the ui already runs inside"),
        (Service("server", "server", "ada"), "service install", "the node already runs inside"),
        (Service("server", "bot", "ada"), "service install server --domain a.org", "server is taken by a bot"),
    ],
)
def test_no_service_silently_replaces_another(
    installed: Service, command: str, message: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setattr(host, "check_host", list)
    services = {installed.name: asdict(installed)}
    host.write_text(tmp_path / ROOT / "services.json", json.dumps({"version": 1, "services": services}))
    with pytest.raises(ConstraintError, match=message):
        CliRunner().invoke(group, command.split(), catch_exceptions=False)


def add_release(root: Path, version: str) -> Path:
    path = root / f"releases/{version}-0123456789ab-012345"
    path.mkdir(parents=True)
    (path / "complete").touch()
    return path


@pytest.fixture
def manager(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> ServiceManager:
    """A manager without services or systemd, which accepts the empty releases of `add_release`."""
    monkeypatch.setattr(host, "show", lambda _: UnitState("inactive", ""))
    monkeypatch.setattr(release, "runs", lambda _: True)
    return ServiceManager(tmp_path, print)


@pytest.mark.parametrize("version", ["0.1.0", "0.9.0"])
def test_going_back_too_far_is_refused(manager: ServiceManager, version: str, monkeypatch: pytest.MonkeyPatch) -> None:
    older = add_release(manager.root, version)
    release.set_link(manager.root, release.PREVIOUS, older)
    monkeypatch.setattr(manager, "_build", lambda _: older)
    message = f"cannot go back to {older.name}: this version goes back only as far as 0.10"
    with pytest.raises(ConstraintError, match=message):
        manager.rollback()
    with pytest.raises(ConstraintError, match=message):
        manager.upgrade(Path("older.whl"))


@pytest.mark.parametrize("version", ["0.10.0", "0.10.1.dev0", "0.11.0", "1.0.0"])
def test_rollback_to_a_supported_release(manager: ServiceManager, version: str) -> None:
    older = add_release(manager.root, version)
    release.set_link(manager.root, release.PREVIOUS, older)
    manager.rollback()
    assert release.find(manager.root) == older


@pytest.mark.parametrize("version", ["0.9.0", "0.10.0"])
def test_failed_upgrade_returns_to_any_release(
    manager: ServiceManager, version: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(**_: object) -> None:
        raise StartupError("the gateway has exited")

    older = add_release(manager.root, version)
    release.set_link(manager.root, release.CURRENT, older)
    monkeypatch.setattr(manager, "_build", lambda _: add_release(manager.root, "1.0.0"))
    monkeypatch.setattr(manager, "_watch", fail)
    with pytest.raises(StartupError, match=f"went back to {older.name}"):
        manager.upgrade(None)
    assert release.find(manager.root) == older


def test_list_of_services_from_a_newer_release(tmp_path: Path) -> None:
    services = {"echo": {"name": "echo", "kind": "bot", "later": 1}, "other": {"kind": "later"}}
    (tmp_path / "services.json").write_text(json.dumps({"version": 1, "services": services}))
    assert ServiceManager(tmp_path, print).services == {"echo": Service("echo", "bot")}
    (tmp_path / "services.json").write_text('{"version": 2}')
    with pytest.raises(UpgradeRequiredError):
        ServiceManager(tmp_path, print)


@pytest.mark.parametrize(
    "members",
    [{}, {"recipients": ["age1new", "/my keys"]}, {"recipients": ["age1stolen"]}],
    ids=["only the script", "both", "outdated recipients"],
)
def test_recipients_of_a_saved_backup(members: dict[str, object], tmp_path: Path) -> None:
    script = (
        "unibus backup \"bus-$(date -u +%Y%m%dT%H%M%SZ).backup.age\" --encrypt-to=age1new '--encrypt-to=/my keys'; "
        "ls -r bus-????????T??????Z.backup.age | tail -n +4 | xargs rm -f"
    )
    assert backup_script(["age1new", "/my keys"], 3) == script  # the saved form
    job = {"name": "backup", "kind": "backup", "arguments": [script], "keep": 3, **members}
    (tmp_path / "services.json").write_text(json.dumps({"version": 1, "services": {"backup": job}}))
    assert Installation(tmp_path).services["backup"].recipients == ("age1new", "/my keys")


def test_saved_backup_without_a_script_keeps_its_recipients(tmp_path: Path) -> None:
    job = {"name": "backup", "kind": "backup", "recipients": ["age1new"], "keep": 3}
    (tmp_path / "services.json").write_text(json.dumps({"version": 1, "services": {"backup": job}}))
    assert Installation(tmp_path).services["backup"].recipients == ("age1new",)


def test_network_variables_that_only_the_shell_has_are_found() -> None:
    shell = {"https_proxy": "proxy:3128", "HTTP_PROXY": "", "SSL_CERT_FILE": "/ca.pem", "HOME": "/home/ada"}
    assert find_missing_network_variables("# HTTPS_PROXY=old", shell) == ["HTTPS_PROXY", "SSL_CERT_FILE"]
    assert find_missing_network_variables("HTTPS_PROXY=other\nSSL_CERT_FILE=\n", shell) == []


def test_last_value_of_a_setting_counts() -> None:
    text = "UNIBUS_URL=http://old:8470\n#UNIBUS_URL=http://comment:8470\n UNIBUS_URL='http://new:8470'\n"
    assert read_setting(text, "UNIBUS_URL") == "http://new:8470"
