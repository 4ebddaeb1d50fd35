"""`unibus queue`: list and retry the jobs of a queue."""

from collections import Counter
from collections.abc import Callable
from typing import TYPE_CHECKING, TypeVar

import click

from unibus.cli.context import CliContext, pass_cli
from unibus.cli.output import examples, format_table, print_json, print_line, print_note, text_or_base64
from unibus.errors import NotFoundError

if TYPE_CHECKING:
    from unibus import Room
    from unibus.queues import Job

STATES = ("waiting", "running", "failed")
MAX_SHOWN = 20  # per state
_TEXT_WIDTH = 30
F = TypeVar("F", bound=Callable[..., None])


def queue_options(function: F) -> F:
    """Add the options that identify a queue."""
    name = click.option("--queue", required=True, metavar="NAME", help="The queue's name.")
    workers = click.option(
        "--worker",
        "workers",
        multiple=True,
        metavar="HANDLE",
        help="A user who runs the queue's workers. Only their claims count. Repeatable; defaults to you.",
    )
    return name(workers(function))


@click.group("queue")
def command() -> None:
    """List and retry the jobs of a queue. `unibus work` runs them."""


@command.command(
    epilog=examples(
        "unibus queue show jobs --queue upper", "unibus --json queue show builds --queue ci --worker builder"
    )
)
@click.argument("room")
@queue_options
@pass_cli
def show(cli: CliContext, room: str, queue: str, workers: tuple[str, ...]) -> None:
    """List the waiting, running and failed jobs in ROOM: the first 20 of each kind, or all with --json."""
    counts, rows = Counter[str](), []

    async def list_jobs(target: "Room") -> None:
        async for job in target.queue(queue, workers=workers).jobs():
            counts[job.state] += 1
            if cli.json:
                print_json(_describe(job))
            elif counts[job.state] <= MAX_SHOWN:
                rows.append(_format_row(job))

    cli.run_in_room(room, list_jobs)
    if not cli.json:
        for line in format_table(("POSITION", "STATE", "ATTEMPTS", "FROM", "MESSAGE", "DETAIL"), rows) if rows else ():
            print_line(line)
        print_line(", ".join(f"{counts[state]:,} {state}" for state in STATES))


@command.command(
    epilog=examples("unibus queue retry jobs --queue upper 17.0", "unibus queue retry jobs --queue upper --all")
)
@click.argument("room")
@click.argument("positions", nargs=-1, metavar="[POSITION]...")
@queue_options
@click.option("--all", "everything", is_flag=True, help="Retry every failed job.")
@pass_cli
def retry(
    cli: CliContext, room: str, positions: tuple[str, ...], *, queue: str, workers: tuple[str, ...], everything: bool
) -> None:
    """Give failed jobs a new set of attempts. A job's sender, the workers and the room's owners can.

    To drop a failed job instead, run `unibus delete ROOM POSITION`.
    """
    from unibus._facade import parse_position

    if bool(positions) == everything:
        raise click.UsageError("pass either the positions of failed jobs or --all")
    wanted = set(map(parse_position, positions))

    async def retry_jobs(target: "Room") -> "list[Job]":
        group = target.queue(queue, workers=workers)
        failed = {job.message.position: job async for job in group.jobs() if job.state == "failed"}
        if unknown := wanted - failed.keys():
            show = f"unibus queue show {target.id} --queue {queue}" + "".join(f" --worker {name}" for name in workers)
            raise NotFoundError(f"queue {queue} has no failed job at {min(unknown)}: see `{show}`")
        jobs = [job for position, job in failed.items() if everything or position in wanted]
        retried = await group.retry(*jobs)
        if left := len(jobs) - len(retried):
            print_note(f"not retried: {left:,}; run this again as a worker's user once the other jobs have finished")
        return retried

    jobs = cli.run_in_room(room, retry_jobs)
    summary = "retrying 1 job" if len(jobs) == 1 else f"retrying {len(jobs):,} jobs"
    cli.print_result({"room": room, "queue": queue, "retried": [job.message.id for job in jobs]}, summary)


def _describe(job: "Job") -> dict[str, object]:
    message = job.message
    return {
        "id": message.id,
        "position": str(message.position),
        "state": job.state,
        "attempts": job.attempts,
        "worker": job.worker,
        "error": job.error,
        "handle": message.handle,
        **text_or_base64(message.data),
    }


def _format_row(job: "Job") -> tuple[str, ...]:
    message, text = job.message, job.message.text
    text = text if len(text) <= _TEXT_WIDTH else f"{text[: _TEXT_WIDTH - 3]}..."
    detail = f"on {job.worker}" if job.worker else job.error or ""
    return str(message.position), job.state, str(job.attempts), message.handle, text, detail
