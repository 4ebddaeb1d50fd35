"""Rendering of the status page."""

import re

from unibus.model.api.health import ClusterStatus, Health, NodeStatus, StreamStatus
from unibus.server.http.routes.status import render_status


def test_degraded_cluster_is_described_and_escaped() -> None:
    name = "<script>"
    cluster = ClusterStatus(
        name=name,
        streams={name: StreamStatus(replicas=3, leader=None, behind=(name,), lag=1, quorum=True)},
        nodes=[NodeStatus(name=name, alive=False, last_seen_seconds=130, version=None, draining=None)],
    )
    page = render_status(Health(status="degraded", reasons=[name], node=name, cluster=cluster))
    for text in ("This node is degraded", "<li>&lt;script&gt;", "Behind: &lt;", "Down for 2 minutes", "unibus init"):
        assert text in page
    assert name not in page


def test_page_is_passive_and_links_are_relative() -> None:
    page = render_status(Health(status="ok", initialized=True))
    assert "unibus join" in page
    assert not re.search("<(script|form|input)", page)
    assert set(re.findall('(?:href|src)="(.*?)"', page)) == {"data:,", "openapi.json", "healthz"}
