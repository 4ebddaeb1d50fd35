"""`unibus ask`: ask people a question, and turn their signed answer into an exit status."""

import sys

import click

import unibus
from unibus._util.durations import format_duration
from unibus.cli.context import CliContext, pass_cli, run_with_cleanup
from unibus.cli.output import examples, print_json, print_line, print_note, sanitize
from unibus.cli.rooms.queue import FAILED_STATUS, TIMEOUT_STATUS
from unibus.cli.rooms.send import open_room
from unibus.cli.text_arguments import CONTENT, TextCommand


@click.command(
    "ask",
    cls=TextCommand,
    epilog=examples(
        'unibus ask ops "Deploy 2.14?" --from alice --from bob --timeout 600',
        'unibus ask @alice "Apply this?" --diff "$(git diff)"',
        'unibus ask @alice "Which size?" --choice small --choice large',
        'unibus ask @alice "Which region?" --text',
    ),
)
@click.argument("room")
@click.argument("question", type=CONTENT)
@click.option("--from", "approvers", metavar="HANDLE", multiple=True, help="A member who may answer. Repeatable.")
@click.option("--code", type=CONTENT, metavar="TEXT", help="A command or other code to show below the question.")
@click.option("--diff", type=CONTENT, metavar="TEXT", help="A change to show below the question, in place of --code.")
@click.option(
    "--choice",
    "choices",
    type=CONTENT,
    metavar="LABEL",
    multiple=True,
    help="An answer to offer in place of approve and deny. Give two to six choices.",
)
@click.option(
    "--text", "free", is_flag=True, help="Accept any text as the answer. A text answer does not count as an approval."
)
@click.option("--timeout", type=float, default=3600, show_default=True, help="Seconds to wait, at most seven days.")
@click.option("--allow-self", is_flag=True, help="Accept yourself in --from. Your own programs can then answer too.")
@pass_cli
def command(
    cli: CliContext,
    room: str,
    question: str,
    *,
    approvers: tuple[str, ...],
    code: str | None,
    diff: str | None,
    choices: tuple[str, ...],
    free: bool,
    timeout: float,
    allow_self: bool,
) -> None:
    """Ask QUESTION in ROOM, wait for an answer from someone in --from, and print it.

    @HANDLE is your direct room with that user, and needs no --from.

    The exit status is 0 for the first choice (approve, by default), 3 for any other choice, 124 without an answer, and
    1 after an error. With --text, the exit status is 0 for any answer. The command waits through outages of the bus.
    Ctrl-C and SIGTERM withdraw the question.

    A question has at most 1,700 characters and 22 lines. Together with --code or --diff, the limit is 20,000 characters
    and 500 lines. The reason for a refusal, as in "deny, use staging", goes to standard error.

    The question is stored in the room, for people to answer. To call a bot, use `unibus request`.
    """
    if free and choices:
        raise click.UsageError("--text accepts any answer, so it cannot be combined with --choice")
    if "-" in {question, code, diff}:
        raise click.UsageError('the question is not read from standard input: pass its text, such as "$(cat FILE)"')
    cli.wait_for_bus(max(cli.timeout, timeout))

    async def ask() -> unibus.Decision:
        async with cli.connect() as client:
            target = await open_room(client, room)
            labels = choices or ("approve", "deny")
            if free:
                labels = ()
            if sys.stderr.isatty():
                print_note(f"waiting for an answer for up to {format_duration(timeout)}")
            return await target.ask(
                question, approvers, code=code, diff=diff, choices=labels, timeout=timeout, allow_self=allow_self
            )

    decision = run_with_cleanup(ask())
    if cli.json:
        print_json(_to_json(decision))
    else:
        _print_decision(decision)
    if decision.status not in {"approved", "answered"}:
        raise click.exceptions.Exit(FAILED_STATUS if decision.status == "refused" else TIMEOUT_STATUS)


def _print_decision(decision: unibus.Decision) -> None:
    if decision.answer is None:
        outcome = "expired" if decision.status == "expired" else "was withdrawn"
        print_note(f"no answer: the question {outcome}")
    elif sys.stdout.isatty():
        print_line("\n".join(map(sanitize, decision.answer.split("\n"))))
    else:
        print_line(decision.answer)
    if decision.reason:
        print_note(f"reason: {sanitize(decision.reason)}")


def _to_json(decision: unibus.Decision) -> dict[str, object]:
    reply = decision.reply
    return {
        "id": decision.id,
        "question": decision.question.text,
        "status": decision.status,
        "answer": decision.answer,
        "reason": decision.reason,
        "handle": reply.handle if reply else None,
        "sender": reply.sender_id if reply else None,
        "answered_at": reply.sent_at.isoformat() if reply else None,
    }
