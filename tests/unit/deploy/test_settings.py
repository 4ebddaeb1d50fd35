"""Tests for the generated `cluster.env`, secret and unit file."""

import pytest

from tests.support.example_cluster import GOLDEN, NAMES, example_cluster, random_bytes
from tests.support.paths import ROOT
from unibus.deploy.layout import UNIT
from unibus.deploy.settings import generate_secret, render, render_unit
from unibus.server.daemon.config.flags import click_options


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
    magnus, homer, datardos = example_cluster().nodes
    template = (ROOT / "deploy" / UNIT).read_text()
    assert render_unit(magnus, template) == render_unit(datardos, template) == template
    assert "EnvironmentFile=/srv/unibus/node-2/cluster.env\n" in render_unit(homer, template)
    assert "/opt/unibus" not in render_unit(homer, template)
