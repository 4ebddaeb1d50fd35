"""`unibus work`: run a command for each job of a queue."""

import shutil
from contextlib import closing
from datetime import UTC, datetime
from functools import partial

import click

from unibus._util.durations import parse_duration
from unibus.cli.context import CliContext, pass_cli, run
from unibus.cli.output import examples, print_note
from unibus.cli.rooms.job_process import Watchdogs, run_job
from unibus.cli.rooms.queue import queue_options
from unibus.cli.rooms.tail.command import parse_since
from unibus.cli.text_arguments import VERBATIM, TextCommand
from unibus.errors import InvalidInputError
lazy from unibus.client.worker_process import work_until_signal

INVALID_DATA_STATUS = 65  # EX_DATAERR of sysexits.h


@click.command(
    "work",
    cls=TextCommand,
    epilog=examples(
        "unibus work jobs --queue upper -- tr a-z A-Z",
        "unibus work builds --queue ci --concurrency 4 --allow alice -- ./build.sh",
        """unibus work photos --queue sizes -- sh -c 'wc -c < "$UNIBUS_JOB_FILE"'""",
    ),
)
@click.argument("room")
@click.argument("arguments", type=VERBATIM, nargs=-1, required=True, metavar="-- COMMAND...")
@queue_options
@click.option("--concurrency", type=click.IntRange(1, 1000), default=1, show_default=True, help="Jobs to run at once.")
@click.option("--ordered", is_flag=True, help="Start a job only when all earlier jobs have ended, on any worker.")
@click.option(
    "--attempts", type=click.IntRange(min=1), help="Attempts per job. Defaults to 5, or no limit with --ordered."
)
@click.option(
    "--backoff",
    type=click.FloatRange(0, 86_400),
    default=1.0,
    show_default=True,
    help="Seconds before the second attempt. The delay then doubles.",
)
@click.option(
    "--lease",
    type=click.FloatRange(1, 86_400),
    default=30.0,
    show_default=True,
    help="Seconds until another worker takes over if this one dies.",
)
@click.option(
    "--timeout",
    type=click.FloatRange(min=0, min_open=True),
    help="Seconds until COMMAND is stopped and the attempt fails. By default there is no limit.",
)
@click.option(
    "--shutdown-timeout",
    type=click.FloatRange(0, 604_800),
    default=300.0,
    show_default=True,
    help="Seconds that running jobs get to finish after Ctrl-C or SIGTERM.",
)
@click.option(
    "--since",
    help="Where a new queue begins, as for `unibus tail`. Defaults to start if no job is more than an hour old.",
)
@click.option(
    "--allow",
    multiple=True,
    metavar="HANDLE",
    help="Run the jobs that this user sent, and fail all other jobs. Use role:owner for room owners. Repeatable. "
    "All workers of a queue need the same list.",
)
@click.option("--max-age", metavar="DURATION", help="Fail jobs older than this, such as 1h, plus 5m for clock skew.")
@pass_cli
def command(
    cli: CliContext,
    room: str,
    arguments: tuple[str, ...],
    *,
    queue: str,
    workers: tuple[str, ...],
    concurrency: int,
    ordered: bool,
    attempts: int | None,
    backoff: float,
    lease: float,
    timeout: float | None,
    shutdown_timeout: float,
    since: str | None,
    allow: tuple[str, ...],
    max_age: str | None,
) -> None:
    """Run COMMAND for each message of ROOM that is not a reply, sharing these jobs with the queue's other workers.

    Jobs that were submitted to another queue are skipped.

    COMMAND gets the message on standard input, and UNIBUS_JOB_ID and UNIBUS_JOB_SENDER in its environment. Its output,
    if any, is sent as the reply. If its exit status is not 0, the job is retried. A job can run more than once.

    With --ordered, a retry holds up all later jobs. After exit status 65, the job is marked as failed instead.

    UNIBUS_JOB_ATTEMPT is the attempt's number, and UNIBUS_JOB_LOOKUP_ID the id for `unibus queue show`. To report
    progress, COMMAND writes a line such as "unibus-progress: 40 of 120" to standard error.

    If the message has an attachment, UNIBUS_JOB_FILE is the path of a copy, which is deleted when COMMAND ends.

    The worker waits while the bus is unreachable. After Ctrl-C or SIGTERM the worker takes no more jobs. After
    --shutdown-timeout or a second signal, running commands get SIGTERM, then SIGKILL, and their jobs go back into the
    queue.
    """
    if shutil.which(arguments[0]) is None:
        raise InvalidInputError(f"cannot run {arguments[0]!r}: there is no such executable")
    watchdogs = Watchdogs()
    work = work_until_signal(
        partial(cli.connect, bot=True),
        room,
        queue,
        partial(run_job, arguments, watchdogs, final_status=INVALID_DATA_STATUS if ordered else None),
        workers=workers,
        shutdown_timeout=shutdown_timeout,
        note=print_note,
        concurrency=concurrency,
        ordered=ordered,
        attempts=attempts,
        backoff=backoff,
        lease=lease,
        handler_timeout=timeout,
        since=None if since is None else parse_since(since, datetime.now(UTC)),
        allow=allow or None,
        max_age=None if max_age is None else parse_duration(max_age),
    )
    with closing(watchdogs):
        run(work)
