"""`unibus rollback`: continue after the bus was restored to an earlier state."""

import sys
from collections.abc import Iterator, Sequence
from dataclasses import asdict

import click

import unibus
from unibus.cli.context import CliContext, pass_cli, run
from unibus.cli.output import examples, format_table, print_line, print_note, sanitize, with_global_options
from unibus.cli.start import exit_on_interrupt
from unibus.cli.users.other_profiles import find_other_profiles, skip_on_error
from unibus.errors import InvalidInputError, UnibusError
lazy from unibus import Profile
lazy from unibus.apps.pager.phones.pairing import hosted_profiles
lazy from unibus.model.directory.node_ca import ROTATION_GUIDE
lazy from unibus.model.directory.state import RECOVERY_NAME
lazy from unibus.profiles import RolledBackLog, UndoneChange, UndoneDeletion


@click.group("rollback")
def command() -> None:
    """Trust the bus again after it was restored to an earlier state.

    Members run this command on their own machines. The command changes no software. To take a server back to its
    previous release, use `unibus service rollback`.
    """


@command.command("accept", epilog=examples("unibus rollback accept", "unibus --identity bot.nk rollback accept --yes"))
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@pass_cli
def accept(cli: CliContext, *, yes: bool) -> None:
    """Show what the node has lost, and trust it again if you confirm.

    A malicious node can fake a restore to undo a removal, so first ask the operator over another channel. Run this
    command once on each machine. Running programs continue without a restart.

    Each restored room that you can write to gets a new key, unless the key would go to someone whom the command lists
    as having regained access.

    The command covers every saved profile for the same bus, such as a server's gateway, and the users that those
    profiles host. With --identity or --state, the command covers only that identity and its hosted users.
    """
    confirm = _Confirmation(cli, yes=yes)
    failures: list[UnibusError] = []
    accepted = run(unibus.profiles.accept_rollback(confirm, cli.profile, timeout=cli.timeout))
    for profile in _find_other_identities(cli, failures):
        with skip_on_error(str(profile.identity), failures):
            accepted += run(unibus.profiles.accept_rollback(confirm, profile, timeout=cli.timeout))
    result = {"accepted": bool(accepted), "logs": [_format_json(log) for log in accepted or confirm.shown]}
    if confirm.declined:
        cli.print_result(result)
        raise InvalidInputError("the rollback was not accepted; confirm it on a terminal, or pass --yes")
    if accepted:
        cli.print_result(result, "accepted the rollback", *dict.fromkeys(_format_rotations(accepted)))
    elif not failures:
        cli.print_result(result, "nothing was rolled back")
    if failures:
        raise failures[-1]


def _find_other_identities(cli: CliContext, failures: list[UnibusError]) -> list[Profile]:
    """Return the identities besides `cli.profile` that must accept the rollback, with options such as --url applied."""
    identities = hosted_profiles(cli.profile)
    for profile in find_other_profiles(cli, failures):
        resolved = unibus.profiles.resolve_profile(profile, **cli.overrides)
        identities += [resolved, *hosted_profiles(resolved)]
    return identities


class _Confirmation:
    """Asks the user to confirm each loss only once, although a machine's identities share most of their rooms."""

    def __init__(self, cli: CliContext, *, yes: bool) -> None:
        self.shown: list[RolledBackLog] = []
        self.declined = False
        self._json = cli.json
        self._yes = yes

    async def __call__(self, logs: Sequence[RolledBackLog]) -> bool:
        known = set(map(_list_losses, self.shown))
        if new := [log for log in logs if _list_losses(log) not in known]:
            self.shown += new
            self.declined = self.declined or not self._ask(new)
        return not self.declined

    def _ask(self, logs: Sequence[RolledBackLog]) -> bool:
        if not self._json:
            _print_logs(logs)
        if self._yes or self._json or not sys.stdin.isatty():
            return self._yes
        with exit_on_interrupt():  # nothing else runs on the event loop, and this identity has not changed yet
            return click.confirm("Has the operator confirmed a restore, and do you accept it?", err=True)


def _list_losses(log: RolledBackLog) -> tuple[object, ...]:
    return log.room_id, log.undone, log.could_return, log.undeleted, log.old_node_key


def _format_json(log: RolledBackLog) -> dict[str, object]:
    undeleted = [asdict(deletion) | {"position": str(deletion.position)} for deletion in log.undeleted]
    return asdict(log) | {"undeleted": undeleted}


def _format_rotations(logs: Sequence[RolledBackLog]) -> Iterator[str]:
    for log in logs:
        if log.rotated:
            yield f"rotated the key of {sanitize(_label(log))}"
        elif log.not_rotated:
            yield sanitize(f"did not rotate the key of {_label(log)}: {log.not_rotated}")


def _print_logs(logs: Sequence[RolledBackLog]) -> None:
    rows = [(_label(log), str(log.verified_records), str(log.server_records or "gone")) for log in logs]
    for line in format_table(("ROLLED BACK", "RECORDS BEFORE", "RECORDS NOW"), rows):
        print_line(line)
    undone = [
        (change.handle, _label(log), change.role, with_global_options(_repeat_command(log, change)))
        for log in logs
        for change in log.undone
    ]
    if undone:
        _print_section(("REGAINED ACCESS", "TO", "AS", "REPEAT WITH"), undone)
        print_note("until an admin or the room's owner repeats these changes, those users can read and send again")
    could_return = [(handle, _label(log)) for log in logs for handle in log.could_return]
    if could_return:
        _print_section(("COULD REGAIN ACCESS", "TO"), could_return)
        print_note(
            "the node lost both the joining and the removal of these users and devices. "
            "a malicious node could bring back the joining without the removal, so each room that still exists "
            "needs a new key. accepting the rollback creates those keys where possible"
        )
    forgotten = [(name, with_global_options(_add_command(name))) for log in logs for name in log.forgotten]
    if forgotten:
        _print_section(("NO LONGER WORKS", "REPLACE WITH"), forgotten)
    if any(log.old_node_key for log in logs):
        _print_section(("WORKS AGAIN", "ROTATE AS IN"), [("the node's replaced key", ROTATION_GUIDE)])
    _print_deletions(logs)
    print_note(
        "queues are back at the time of the backup: jobs that finished or were cancelled since then run again, and "
        "jobs that were submitted since then are gone. this machine's workers continue as soon as you accept, so stop "
        "them first if a job must not run"
    )


def _print_deletions(logs: Sequence[RolledBackLog]) -> None:
    rows = [
        (str(deletion.position), _label(log), with_global_options(_delete_command(log, deletion)))
        for log in logs
        for deletion in log.undeleted
    ]
    if rows:
        _print_section(("NO LONGER DELETED", "IN", "REPEAT WITH"), rows)
        print_note("deleting a job cancels it. a message that was sent after the backup is gone, and needs no deletion")
    for log in logs:
        if log.unlisted_deletions:
            print_note(
                sanitize(f"earlier deletions in {_label(log)} were undone too: at least {log.unlisted_deletions}")
            )


def _delete_command(log: RolledBackLog, deletion: UndoneDeletion) -> str:
    command = f"unibus delete {log.room_id} {deletion.position}"
    return f"{command} --whole-frame" if deletion.whole_frame else command


def _print_section(header: Sequence[str], rows: Sequence[Sequence[str]]) -> None:
    for line in ("", *format_table(header, rows)):
        print_line(line)


def _label(log: RolledBackLog) -> str:
    return "the bus" if log.room_id is None else f"room {log.name or log.room_id}"


def _add_command(name: str) -> str:
    return "unibus recovery new" if name == RECOVERY_NAME else f"unibus device add {name}"


def _repeat_command(log: RolledBackLog, change: UndoneChange) -> str:
    if change.device_name == RECOVERY_NAME:
        return f"unibus recovery new  # as {change.handle}, with the code that had been replaced"
    if change.device_name is not None:
        return f"unibus device revoke {change.device_name}  # as {change.handle}"
    if log.room_id is None:
        if change.previous_role is None:
            return f"unibus user revoke {change.handle}"
        return f"unibus user role {change.handle} {change.previous_role}"
    if change.previous_role is None:
        return f"unibus room remove {log.room_id} {change.handle}"
    return f"unibus room role {log.room_id} {change.handle} {change.previous_role}"
