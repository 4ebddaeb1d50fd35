"""Tests for the generated `cluster.env`, secret and unit file."""

from pathlib import Path

import click
import pytest

from tests.support.builders import user
from tests.support.example_cluster import GOLDEN, NAMES, NODES, example_cluster, random_bytes
from tests.support.paths import ROOT
from unibus._util.files import write_new
from unibus.deploy.cluster.layout import UNIT
from unibus.deploy.cluster.nodes import DAEMON_SETTINGS, parse
from unibus.deploy.cluster.settings import generate_secret, render, render_unit
from unibus.errors import InvalidInputError
from unibus.server.daemon.config.flags import Flags, click_options
from unibus.server.daemon.config.options import resolve


@pytest.mark.parametrize("name", NAMES)
def test_matches_golden_file(name: str) -> None:
    cluster = example_cluster()
    (node,) = (node for node in cluster.nodes if node.name == name)
    assert render(cluster, node) == (GOLDEN / f"{name}.env").read_text()


def test_daemon_knows_every_variable() -> None:
    known = {option.envvar for option in click_options()}
    cluster = example_cluster()
    lines = render(cluster, cluster.nodes[0]).splitlines()[1:]
    assert {line.partition("=")[0] for line in lines} - known == set()


def test_routes_exclude_credentials_and_self() -> None:
    cluster = example_cluster()
    for node in cluster.nodes:
        values = dict(line.split("=", 1) for line in render(cluster, node).splitlines()[1:])
        routes = values["UNIBUS_ROUTES"].split(",")
        assert len(routes) == 2
        assert not any("@" in route for route in routes)
        assert values["UNIBUS_CLUSTER_BIND"] not in {route.removeprefix("nats://") for route in routes}


def test_secret_has_256_random_bits() -> None:
    first, second = generate_secret(random_bytes(1)), generate_secret(random_bytes(2))
    assert first != second
    assert len(bytes.fromhex(first.decode())) == 32


def test_unit_differs_only_in_path() -> None:
    cluster = example_cluster()
    magnus, homer, datardos = cluster.nodes
    template = (ROOT / "deploy" / UNIT).read_text()
    assert render_unit(cluster, magnus, template) == render_unit(cluster, datardos, template) == template
    assert "EnvironmentFile=/srv/unibus/node-2/cluster.env\n" in render_unit(cluster, homer, template)
    assert "/opt/unibus" not in render_unit(cluster, homer, template)


def test_privileged_port_gets_the_capability() -> None:
    cluster = parse(NODES.replace("HTTP_PORT=8470", "HTTP_PORT=443"))
    unit = render_unit(cluster, cluster.nodes[0], (ROOT / "deploy" / UNIT).read_text())
    settings = dict(line.split("=", 1) for line in unit.splitlines() if "=" in line)
    assert settings["AmbientCapabilities"] == settings["CapabilityBoundingSet"] == "CAP_NET_BIND_SERVICE"
    assert settings["PrivateUsers"] == "no"


def test_daemon_accepts_operators_and_public_routes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    operators = (user("ada"), user("bob"))
    cluster = parse(f"{NODES.replace('10.9.0.3', '-')}NATS_OPERATOR={' '.join(operators)}")
    for line in render(cluster, cluster.nodes[0]).splitlines()[1:]:
        name, _, value = line.partition("=")
        monkeypatch.setenv(name, value)
    write_new(tmp_path / "secret", generate_secret(random_bytes()))
    command = click.Command("daemon", params=click_options())
    context = command.make_context("daemon", ["--cluster-pass-file", str(tmp_path / "secret")])
    options = resolve(Flags.model_validate(context.params))
    assert options.nats_operators == operators
    assert options.cluster is not None
    assert options.cluster.peers == (("homer.example.org", 6250), ("2001:db8::3", 6250))
    assert options.cluster.bind == (options.http_host, 6250)
    assert options.cluster.tls is not None


def test_daemon_settings_reach_the_daemon() -> None:
    assert {name.lower() for name in DAEMON_SETTINGS} <= set(Flags.model_fields)
    assert all(f"`{name}`" in (ROOT / "deploy/cluster/README.md").read_text() for name in DAEMON_SETTINGS)
    cluster = parse(NODES + "BLOB_QUOTA_PER_USER=50G\n")
    assert "\nUNIBUS_BLOB_QUOTA_PER_USER=50G\n" in render(cluster, cluster.nodes[0])
    with pytest.raises(InvalidInputError, match="not a valid value"):
        parse(NODES + 'BLOB_QUOTA_PER_USER="$SIZE"\n')
