"""`watch.py`, `metrics.py` and `alerts.yml` in examples/fleet, as the guide "Watch a fleet" runs them."""

import json
import runpy
import subprocess
import time
from collections import deque
from collections.abc import Iterable
from pathlib import Path

import pytest
from prometheus_client.parser import text_string_to_metric_families

import unibus.sync
from tests.support.bus import run_bus_sync
from tests.support.cli import CliUser
from tests.support.server import send_request
from tests.system.serve.fleet import EXAMPLES, HOSTILE_REPORTS, enrol_programs, run_fleet, start_program, walk_through
from unibus.deploy.ports import free_ports


@pytest.mark.slow
@pytest.mark.timeout(900)
async def test_each_failure_pages_once(tmp_path: Path) -> None:
    async with run_fleet(tmp_path, size=6, interval=5) as fleet:
        await walk_through(fleet)


def scrape(port: int) -> dict[str, float]:
    """Return each sample's value, by its machine and then its field or "time"."""
    reply = send_request(port, "GET", "/metrics")
    assert reply.status == 200
    samples = [sample for family in text_string_to_metric_families(reply.body.decode()) for sample in family.samples]
    return {f"{sample.labels['machine']} {sample.labels.get('field', 'time')}": sample.value for sample in samples}


@pytest.mark.deadlines("long")
def test_silent_and_hostile_machines(tmp_path: Path) -> None:
    [port] = free_ports(1)
    with run_bus_sync(tmp_path) as bus:
        admin = CliUser(tmp_path, bus.url)
        admin.run_ok("init", "ada")
        admin.run_ok("room", "create", "fleet")
        enrol_programs(admin)
        for name in ("plug", "mute"):
            admin.run_ok("--profile", name, "join", admin.run_ok("user", "invite", "--handle", name).strip())
        admin.run_ok("room", "add", "fleet", "plug", "mute")
        admin.run_ok("--profile", "plug", "send", "fleet", '{"free_gb": true, "ENERGY": {"Power": 61}, "secret": 1}')

        watch = start_program(admin, "watch", "--interval=2")
        metrics = start_program(admin, "metrics", f"--port={port}")
        assert metrics.stdout is not None
        assert metrics.stdout.readline().startswith(b"serving http://127.0.0.1:")
        assert scrape(port) == {
            "plug time": pytest.approx(time.time(), abs=600),
            "plug free_gb": 1,
            "plug ENERGY.Power": 61,
            "mute time": 0,
        }
        (alert,) = admin.run_json("tail", "alerts", "--since=start", "--limit=1")
        (ping,) = admin.run_json("tail", "pings", "--since=start", "--limit=1")
        assert (alert["text"], alert["headers"]["title"]) == ("mute, plug", "2 of 2 machines silent in fleet")
        assert ping["headers"]["sequence-id"] == "fleet-watcher"
        assert admin.run_json("room", "show", "pings")[0]["retention"]["seconds"]

        with unibus.sync.connect(bus.url, admin.home / ".config/unibus/profiles/plug.nk") as plug:
            for report in HOSTILE_REPORTS:
                plug.room("fleet").send(report)
                assert scrape(port).keys() == {"plug time", "mute time"}

        admin.run_ok("user", "revoke", "watch")
        admin.run_ok("room", "remove", "fleet", "metrics")
        assert admin.finish(watch).status == 1
        assert send_request(port, "GET", "/metrics").status == 503


def test_only_a_further_silence_is_news(tmp_path: Path) -> None:
    watch = runpy.run_path(str(EXAMPLES / "watch.py"))
    machines = dict.fromkeys(f"web-{number}" for number in range(300))
    with run_bus_sync(tmp_path) as bus:
        admin = CliUser(tmp_path, bus.url)
        admin.run_ok("init", "ada")
        with unibus.sync.connect(bus.url, admin.identity) as client:

            def find_pages(name: str, *silent_numbers: Iterable[int]) -> list[int]:
                """Announce one verdict after another, and return the indexes of those that are news."""
                room = client.create_room(name)
                verdicts: deque[set[str]] = deque(maxlen=watch["UNSTEADY_POLLS"])
                announced = None
                pages = []
                for index, numbers in enumerate(silent_numbers):
                    verdicts.append({f"web-{number}" for number in numbers})
                    silent = watch["label_silent"](machines, verdicts)
                    if silent != announced:
                        receipt = room.send(watch["build_alert"]("fleet", silent, announced, len(machines)))
                        announced = silent
                        if any(state.news_id == receipt.id for state in room.open_items().alerts.values()):
                            pages.append(index)
                return pages

            assert find_pages("swap", range(150), range(1, 151), range(2, 151), range(2, 50)) == [0, 1]
            # A machine that comes and goes pages twice, beside a dead machine or alone. It delays no other page.
            assert find_pages("beside", *[[1, 2], [1]] * 40) == [0, 2]
            assert find_pages("alone", *[[1], []] * 5, [2]) == [0, 2, 10]
            assert find_pages("dies", [1], [], *[[1]] * 40) == [0, 2, 30]


def test_rules_ignore_old_reports_after_an_outage_but_not_a_clock_that_is_ahead(tmp_path: Path) -> None:
    reports = {
        "dead": "0x20",
        "ahead": "9000x20",
        "healthy": "0 stale _x8 0 0 660+60x8",  # the scrapes fail for nine minutes
    }
    series = [
        {"series": f'fleet_last_report_timestamp_seconds{{machine="{name}"}}', "values": values}
        for name, values in reports.items()
    ]
    silent = [
        {"exp_labels": {"severity": "critical", "machine": name}, "exp_annotations": {"summary": f"{name} is silent"}}
        for name in ("dead", "ahead")
    ]
    cases = [{"alertname": "FleetMachineSilent", "eval_time": f"{at}m", "exp_alerts": silent} for at in range(6, 20)]
    test = {"interval": "1m", "input_series": series, "alert_rule_test": cases}
    # Each scrape finds a report that is 75 s old, and the rules run 50 s after each scrape.
    late_values = " ".join(str(second - 75) if second % 60 == 10 else "_" for second in range(0, 600, 10))
    late_test = {
        "interval": "10s",
        "input_series": [{"series": 'fleet_last_report_timestamp_seconds{machine="late"}', "values": late_values}],
        "alert_rule_test": [{"alertname": "FleetMachineSilent", "eval_time": "9m", "exp_alerts": []}],
    }
    path = tmp_path / "test.yml"
    path.write_text(json.dumps({"rule_files": [str(EXAMPLES / "alerts.yml")], "tests": [test, late_test]}))
    command = ["promtool", "test", "rules", str(path)]
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stdout + result.stderr
