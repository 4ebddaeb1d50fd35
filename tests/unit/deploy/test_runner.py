"""A rollout waits for as long as a node advances."""

from collections.abc import Iterable
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.support.example_cluster import example_cluster
from unibus._errors import UnreachableError
from unibus.deploy.hosts import runner
from unibus.deploy.hosts.health import HealthCheckResult
from unibus.deploy.hosts.remote import Ssh
from unibus.model.api.health import HistoryStatus

TIMEOUT = 5


def wait_for_loading(monkeypatch: pytest.MonkeyPatch, megabytes: Iterable[int]) -> list[str]:
    """Wait for a node that reports these amounts as loaded, one each second. Return the notes."""
    reports = [HistoryStatus(stage="loading", done=done << 20, total=100 << 20) for done in megabytes]
    notes: list[str] = []
    seconds = 0

    def sleep(_: float) -> None:
        nonlocal seconds
        seconds += 1

    def fetch_node_health(_cluster: object, node: SimpleNamespace, _ca: Path) -> HealthCheckResult:
        is_loading = node.name == "homer" and seconds < len(reports)
        return HealthCheckResult(history=reports[seconds] if is_loading else HistoryStatus(served=True))

    def get_reason() -> str:
        return "" if cluster.fetch_health()["homer"].history == HistoryStatus(served=True) else "homer is not healthy"

    monkeypatch.setattr(runner, "time", SimpleNamespace(monotonic=lambda: seconds, sleep=sleep))
    monkeypatch.setattr(runner, "fetch_node_health", fetch_node_health)
    cluster = runner.ClusterRunner(
        Path(), example_cluster(), Ssh(None), apply=True, on_step=lambda *_: None, on_note=notes.append, timeout=TIMEOUT
    )
    cluster.wait(get_reason)
    return notes


def test_wait_outlasts_its_timeout_and_shows_the_progress(monkeypatch: pytest.MonkeyPatch) -> None:
    assert wait_for_loading(monkeypatch, range(1, 16)) == [
        "waiting: homer is not healthy",
        "homer: loading, 1 MiB of 100 MiB",
        "homer: loading, 11 MiB of 100 MiB",
    ]


@pytest.mark.parametrize("megabytes", [[1] * 20, [1, 2] * 10], ids=["stuck", "starts over"])
def test_wait_gives_up_without_progress(monkeypatch: pytest.MonkeyPatch, megabytes: list[int]) -> None:
    with pytest.raises(UnreachableError, match="gave up after 5 s"):
        wait_for_loading(monkeypatch, megabytes)
