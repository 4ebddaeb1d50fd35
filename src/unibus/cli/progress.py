"""Progress bars on standard error, shown only on a terminal."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager

from unibus.cli.output import printable


@contextmanager
def stages(*, transfer: bool = False) -> Iterator[Callable[[str, int, int | None], None]]:
    """Display a progress bar for the current stage of an operation.

    Args:
        transfer: Treat the amounts as bytes and show the transfer speed.

    Yields:
        A callback that takes the stage's name, the amount completed and the total, if known.
    """
    from rich import progress
    from rich.console import Console

    console = Console(stderr=True)
    shown = (progress.TextColumn("{task.description}", markup=False), progress.BarColumn())
    how_far: tuple[progress.ProgressColumn, ...] = (progress.TaskProgressColumn(), progress.TimeElapsedColumn())
    if transfer:
        how_far = (
            progress.DownloadColumn(binary_units=True),
            progress.TransferSpeedColumn(),
            progress.TimeRemainingColumn(),
        )
    with progress.Progress(*shown, *how_far, console=console, disable=not console.is_terminal) as bar:
        tasks: dict[str, progress.TaskID] = {}

        def show(what: str, done: int, of: int | None) -> None:
            if what not in tasks:
                tasks[what] = bar.add_task(printable(what), total=of)
            for known, task in tasks.items():
                bar.update(task, visible=known == what)
            bar.update(tasks[what], completed=done)

        yield show
