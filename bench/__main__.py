"""Run the benchmarks. A run fails on errors, never on a missed target."""

import asyncio
import logging
import signal
import tempfile
import time
from contextlib import aclosing
from importlib import import_module
from pathlib import Path

import click
import nats.errors
import structlog
import uvloop

from bench.harness import measure_case, summarize
from bench.plan import QUICK, Plan
from bench.report import RowReport, format_table, save_row
from bench.rows import ROWS, SLOW_ROWS
from bench.support.machine import describe_machine
from bench.support.processes import raise_open_file_limit
from bench.testbed import start_testbed
from unibus.errors import UnibusError


@click.command(context_settings={"help_option_names": ["-h", "--help"]})
@click.option("--rows", metavar="1,2,3", help="Rows to run. Default: all.")
@click.option("--quick", is_flag=True, help="Use small workloads and skip slow rows.")
@click.option("--json", "output", type=click.Path(path_type=Path, dir_okay=False), help="Merge results into this file.")
@click.option(
    "--directory",
    type=click.Path(path_type=Path, file_okay=False, exists=True, resolve_path=True),
    help="Directory for temporary data, on the disk to measure.",
)
def main(*, rows: str | None, quick: bool, output: Path | None, directory: Path | None) -> None:
    """Compare unibus with reference systems."""
    numbers = _parse_rows(rows) if rows else [number for number in ROWS if not (quick and number in SLOW_ROWS)]
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.ERROR))
    signal.signal(signal.SIGTERM, lambda *_: signal.raise_signal(signal.SIGINT))
    raise_open_file_limit()
    failures = []
    for number in numbers:
        started = time.monotonic()
        try:
            with tempfile.TemporaryDirectory(prefix="unibus-bench-", dir=directory) as name:
                report = uvloop.run(_run_row(number, Path(name), quick=quick))
            click.echo(format_table({number: report}))
            click.echo(f"row {number} took {time.monotonic() - started:.0f} s\n")
            if output:
                save_row(output, number, report)
        except (UnibusError, OSError, nats.errors.Error) as error:
            click.echo(f"row {number} failed: {error}", err=True)
            failures.append(str(number))
    if failures:
        raise click.ClickException("failed rows: " + ", ".join(failures))


def _parse_rows(text: str) -> list[int]:
    choice = click.Choice([str(number) for number in ROWS])
    return [int(choice.convert(part.strip(), None, None)) for part in text.split(",")]


async def _run_row(number: int, directory: Path, *, quick: bool) -> RowReport:
    plan, results = QUICK if quick else Plan(), []
    machine = await describe_machine(directory)
    try:
        async with start_testbed(directory) as testbed:
            for module in ROWS[number]:
                async with aclosing(import_module(f"bench.rows.{module}").cases(testbed, plan)) as cases:
                    async for case in cases:
                        click.echo(f"measuring {case.metrics[0].name}", err=True)
                        results += summarize(case, await measure_case(case, plan.rounds))
    finally:
        if (task := asyncio.current_task()) and task.cancelling():  # nats-py can swallow a cancellation
            raise asyncio.CancelledError
    return RowReport({**machine, "workload": "quick" if quick else "full"}, results)


if __name__ == "__main__":
    main()
