"""Tests for the output and exit status of `unibus cluster posture`."""

from pathlib import Path

from tests.support.bus import RunningBus
from tests.support.cli import CliUser


def test_reports_missing_tls_and_unreachable_node(outsider: CliUser, daemon: RunningBus) -> None:
    result = outsider.run("cluster", "posture", daemon.url, "http://127.0.0.1:9")
    assert result.status == 1
    header, reachable, unreachable, availability = result.out.splitlines()
    assert availability.startswith("not highly available: there is only one replica")
    assert header.split()[:5] == ["node", "status", "auth", "acl", "tls"]
    assert reachable.split()[:5] == ["unibus", "ok", "enforce", "yes", "no"]
    assert unreachable.split()[:2] == ["http://127.0.0.1:9", "unreachable"]
    errors = result.err.splitlines()
    assert errors[0] == "unibus: clients are not served over TLS"
    assert errors[1].startswith("http://127.0.0.1:9: ")
    assert len(errors) == 2


def test_json_output(outsider: CliUser, daemon: RunningBus) -> None:
    result = outsider.run("--json", "cluster", "posture")
    assert result.status == 1
    node, summary = result.json
    assert (node["url"], node["health"]["bus_auth"], node["error"]) == (daemon.url, "enforce", None)
    assert summary == {"faults": ["unibus: clients are not served over TLS"], "warnings": [], "highly_available": False}


def test_rejects_invalid_argument(outsider: CliUser, tmp_path: Path) -> None:
    (tmp_path / "nodes.env").write_text("NODE=a <A_PUBLIC> 10.0.0.1 root /opt/unibus\n")
    for argument, expected in (
        ("nowhere", "nowhere is neither a URL nor a readable nodes.env file: no such file or directory"),
        (
            str(tmp_path / "nodes.env"),
            f"{tmp_path / 'nodes.env'}: replace these placeholders with real values: <A_PUBLIC>",
        ),
    ):
        result = outsider.run("cluster", "posture", argument)
        assert (result.status, result.out) == (1, "")
        assert result.err.splitlines() == [f"unibus: {expected}"]
