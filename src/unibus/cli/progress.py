"""Progress bars on standard error, shown only on a terminal."""

import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager

lazy from rich import progress
lazy from rich.console import Console

from unibus.cli.output import sanitize


@contextmanager
def progress_bar(*, transfer: bool = False) -> Iterator[Callable[[str, int, int | None], None]]:
    """Display a progress bar for the current stage of an operation.

    Args:
        transfer: Treat the amounts as bytes and show the transfer speed.

    Yields:
        A callback that takes the stage's name, the amount completed and the total, if known.
    """
    if not sys.stderr.isatty():
        yield lambda _stage, _completed, _total: None
        return

    base_columns = (progress.TextColumn("{task.description}", markup=False), progress.BarColumn())
    detail_columns: tuple[progress.ProgressColumn, ...] = (progress.TaskProgressColumn(), progress.TimeElapsedColumn())
    if transfer:
        detail_columns = (
            progress.DownloadColumn(binary_units=True),
            progress.TransferSpeedColumn(),
            progress.TimeRemainingColumn(),
        )
    with progress.Progress(*base_columns, *detail_columns, console=Console(stderr=True)) as bar:
        tasks: dict[str, progress.TaskID] = {}

        def update(stage: str, completed: int, total: int | None) -> None:
            if stage not in tasks:
                tasks[stage] = bar.add_task(sanitize(stage), total=total)
            for name, task in tasks.items():
                bar.update(task, visible=name == stage)
            bar.update(tasks[stage], completed=completed, total=total)

        yield update
