"""Benchmark statistics, reporting and cleanup."""

import subprocess
import sys
from importlib import import_module
from pathlib import Path

import pytest
from bench import report
from bench.__main__ import main
from bench.fleet import slow_disk
from bench.fleet.machines import Report
from bench.fleet.soak import Received
from bench.harness import Case, Metric, Sample, Spread, Variant, measure_case, percentile, summarize
from bench.rows import ROWS
from click.testing import CliRunner


async def measure(*values: float) -> report.RowReport:
    pending = iter(values)

    async def sample() -> Sample:
        return (next(pending),)

    case = Case((Metric("publish", "messages/s"),), (Variant("unibus", sample), Variant("other", sample, (">= 7",))))
    return report.RowReport({}, summarize(case, await measure_case(case, len(values) // 2 - 1)))


async def test_ratios_are_per_round_and_exclude_the_warm_up() -> None:
    own, reference = (await measure(1, 1, 100, 10, 10, 1)).results
    assert (own.value, reference.ratio) == (Spread(55, 10, 100), Spread(10, 10, 10))


async def test_a_ratio_that_the_medians_contradict_is_shown_with_their_ratio() -> None:
    row = await measure(1, 1, 5, 5, 6, 4, 7, 8)
    assert "| 6 messages/s | other: 5 | 1 × (medians: 1.2 ×) |" in report.format_table({1: row})


def test_percentile() -> None:
    assert [percentile([3, 1, 2], fraction) for fraction in (0, 0.5, 1)] == [1, 2, 3]


async def test_runs_are_merged_and_rendered(tmp_path: Path) -> None:
    results, page = tmp_path / "results.json", tmp_path / "page.md"
    for number, value in ((1, 4), (2, 14), (1, 8)):
        report.save_row(results, number, await measure(1, 1, value, 2))
    page.write_text(f"before{report.START}stale{report.END}after")
    assert CliRunner().invoke(report.main, [str(results), str(page)], catch_exceptions=False).exit_code == 0
    missed, met = "| 1 | publish | 8 messages/s | other: 2 | 4 × |", "| 2 | publish | 14 messages/s | other: 2 | 7 × |"
    assert f"{missed} >= 7 **missed** |\n{met} >= 7 |" in page.read_text()
    assert "stale" not in page.read_text()
    assert "publish vs. other" in (tmp_path / report.CHART).read_text()


def test_the_chart_inverts_exactly_the_saved_ratios_in_which_less_is_better() -> None:
    reports = report.load_reports(Path(__file__).parents[2] / "docs/plots/results.json")
    results = [result for row in reports.values() for result in row.results if result.ratio]
    speeds = {(result.target[:2], report.relative_speed(result.metric, 2)) for result in results}
    assert {speed for comparison, speed in speeds if comparison == ">="} == {2}
    assert {speed for comparison, speed in speeds if comparison == "<="} == {0.5}


def test_every_row_can_be_imported() -> None:
    assert all(callable(import_module(f"bench.rows.{name}").cases) for names in ROWS.values() for name in names)


def test_unknown_row_is_rejected() -> None:
    assert "'99' is not one of" in CliRunner().invoke(main, ["--rows", "1,99"]).output


def test_the_slow_disk_counts_syncs_and_repeated_reads_of_its_own_files(tmp_path: Path) -> None:
    (tmp_path / "block").write_bytes(bytes(100_000))
    script = """
        dd if=block of=copy bs=1M conv=fsync
        dd if=block of=copy bs=1M oflag=sync
        dd if=/bin/sh of=copy bs=1M conv=fdatasync
    """
    subprocess.run([*slow_disk.command_prefix(tmp_path), "/bin/sh", "-ec", script], cwd=tmp_path, check=True)
    assert slow_disk.read_usage(tmp_path) == slow_disk.DiskUsage(syncs=3, bytes_read=200_000)


@pytest.mark.parametrize(("numbers", "problems"), [([1, 2], 0), ([1, 2, 3], 0), ([1], 1), ([2, 1], 1), ([1, 2, 2], 1)])
def test_the_fleet_run_finds_lost_reordered_and_repeated_reports(numbers: list[int], problems: int) -> None:
    received = Received()
    received.numbers["machine"] = numbers
    reports = [Report("machine", number, acknowledged=number < 3) for number in (1, 2, 3)]
    assert len(received.find_problems(reports)) == problems


@pytest.mark.slow
def test_sigterm_leaves_no_processes_or_files(tmp_path: Path) -> None:
    command = [sys.executable, "-m", "bench", "--rows", "2", "--directory", str(tmp_path)]
    with subprocess.Popen(command, stderr=subprocess.PIPE) as process:
        assert process.stderr is not None
        assert any(line.startswith(b"measuring") for line in process.stderr)  # after notes on missing references
        children = Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text().split()
        process.terminate()
        process.communicate()
    assert process.returncode == 1
    assert {Path(f"/proc/{pid}").exists() for pid in children} == {False}
    assert not list(tmp_path.iterdir())
