"""Every command and option that src/ names exists, and a test runs every command that a message advises."""

import ast
import re
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cache
from pathlib import Path

import click

from tests.support.paths import ROOT
from unibus.cli.main import group
from unibus.server.daemon.main import command as daemon

SOURCE = ROOT / "src" / "unibus"
FOLLOWED_BY = {
    "test_no_identity_leads_to_join": ["join"],
    "test_schedule_history_and_pause_commands": ["gateway token expect", "gateway token pause"],
    "test_node_reports_an_unconfirmed_key_and_logs_the_command": ["node-key confirm"],
    "test_token_is_single_use": ["whoami"],
    "test_no_identity_leads_to_recovery": ["recovery new", "recovery use"],
    "test_new_bus_moves_from_a_private_ca_to_a_public_one": ["init", "profile save"],
    "test_wrong_names_lead_to_lists": [
        *("blob list", "device list", "profile list", "room list", "room show", "user list"),
    ],
    "test_direct_room_and_wrong_position": ["send", "tail"],
    "test_from_the_list_to_an_empty_one": ["pending", "ui unpair"],
    "test_invitation_to_a_room": ["room accept", "room invitations", "room leave"],
    "test_reserved_handle": ["user invites", "user withdraw"],
    "test_admin_purges_abandoned_room": ["room purge"],
    "test_an_administrator_raises_a_budget": ["gateway token budget"],
    "test_gateway_setup": ["gateway token add", "gateway token list"],
    "test_commands_refuse_what_is_unsafe": ["ui phones"],
    "test_reset_cuts_off_a_thief": ["ui hosted list"],
    "test_sqlite_node_is_converted_for_the_kv_store": ["migrate-to-kv"],
    "test_suggested_command_keeps_identity_option": ["identity new"],
    "test_owner_hands_a_queue_over_to_another_user": ["queue workers"],
    "test_submit_cancel_purge_and_list": ["queue list", "queue purge", "work"],
    "test_work_show_and_retry": ["blob put", "queue retry", "queue show"],
    "test_member_can_take_over_ownerless_room": ["room role"],
    "test_commands_undo_a_go_between_and_retention": ["room remove", "room retention"],
    "test_commands_restore_the_swapped_room": ["room add"],
    "test_commands_undo_a_promotion_and_a_new_room": ["room archive", "user role"],
    "test_listed_commands_take_back_the_access_that_a_restore_returned": ["device revoke", "user revoke"],
    "test_rotation_recovers_from_a_poisoned_key": ["room rotate"],
    "test_allow_rejects_what_anyone_could_become": ["user invite"],
    "test_rejects_invalid_card": ["identity show"],
    "test_log_leads_a_stock_client_to_its_credentials": ["identity nats-seed"],
    "test_unconfigured_server_is_configured_as_advised": ["nats-config"],
    "test_backup_and_restore_round_trip": ["backup", "restore"],
    "test_advised_commands_do_what_the_gateway_cannot": ["blob get", "gateway token", "signal"],
    "test_one_instance_runs_and_is_replaced_by_another_version": ["ui"],
    "test_scaling_and_node_removal_rules": ["cluster scale"],
    "test_roll_after_a_late_renewal": ["cluster roll"],
    "test_settings_that_cannot_be_rolled_out": ["cluster up"],
    "test_lost_node_is_replaced_under_a_new_name": ["cluster remove"],
    # These commands only report, so the tests check that they name the cause.
    "test_reports_name_the_cause": ["doctor", "health", "verify"],
    "test_removal_deletes_consumers_of_a_paused_node": ["cluster posture"],
    # These type the command, instead of taking it from the message.
    "test_copied_identity_file_is_reported_until_confirmed": ["device confirm", "recovery check"],
    "test_node_that_cannot_start_ends_the_server": ["serve"],
    "test_delete_and_erase_later": ["delete"],
    "test_dry_run_then_idempotent_install": ["cluster certs", "cluster env"],
    "test_small_disk_and_failures": ["service install backup"],
    "test_install_refuses_and_warns": ["hook install"],
    "test_hook_test": ["hook test"],
    "test_story_in_chromium": ["ui hosted release"],
    "test_story_in_firefox": ["ui pair"],
    "test_eight_commands_then_restore_on_a_new_host": ["service status"],
    "test_backup_and_recovery_code_bring_back_the_files": ["service nightly", "service restore"],
    "test_one_command_then_reboot_upgrade_rollback_and_uninstall": ["service uninstall"],
    "test_no_service_silently_replaces_another": ["service install server"],
    "test_upgrade_is_killed_at_each_step": ["service upgrade"],
    "test_upgrade_go_back_and_replace_python": ["service install"],
    "test_revoked_machine_is_linked_again_as_advised": ["device link"],
    "test_rollback_error_explains_recovery": ["rollback accept"],
    "test_stolen_token_is_useless_and_withdrawn": ["device add"],
    "test_tokens_send_as_the_gateways_own_user": ["gateway", "gateway init"],
    "test_doctor_follows_the_gateway": ["profile remove"],
}
"""Tests that provoke a message and run the commands that it advises."""

# Words that follow the product's name in a sentence.
_PROSE = {"accepts", "and", "control", "errors", "exception", "is", "job", "manages", "modules", "needs", "never"}
_PROSE |= {"could", "for", "log", "notifications", "on", "private", "run", "source", "to", "wrote"}
# Files that also name the options of other programs, or style variables.
_FOREIGN_OPTIONS = re.compile(
    r"server/backup/age|apps/(_sources/kinds|hook/agents)|apps/ui/static/common/components|ops/(serve/(checks|components)|systemd)"
    r"|deploy/(cluster/(bundle|host_facts|workspace)|hosts/(deployment|remote)|node_installer|pins|release)"
    r"|apps/ui/static/pages/people"
)
_OPTION = re.compile(r"(?<![\w-])--[a-z][a-z0-9-]*\*?")
_INVOCATION = re.compile(
    r"(?<![\w./-])(?<!newer )(?<!\b[Aa] )(?<![Tt]his )(?<![Tt]he )"  # not the product as a noun
    r"unibus((?: --json| --[a-z-]+ \S+)*) ([a-z][^`<,;:()|&\"\n]*)"
)
# Calls that expect a command to fail, or that only search its output.
_NOT_A_RUN = re.compile(r"\b(run_error|fail|fail_as_alice|startswith|endswith|r?partition|re\.\w+)$")
_KEY_LABEL = re.compile(r"unibus [\w ]+ v\d")


@dataclass(frozen=True)
class Text:
    """A string in a source file. It is not a message if it is a docstring or help."""

    path: Path
    value: str
    is_message: bool


def _python_texts(path: Path) -> Iterator[Text]:
    def visit(node: ast.AST, *, is_message: bool) -> Iterator[Text]:
        match node:
            case ast.Constant(str(value)):
                yield Text(path, value, is_message)
                return
            case ast.JoinedStr(parts):
                words = (str(part.value) if isinstance(part, ast.Constant) else "VALUE" for part in parts)
                yield Text(path, "".join(words), is_message)
                node = ast.Tuple([part for part in parts if not isinstance(part, ast.Constant)])
            case ast.Expr(ast.Constant()) | ast.keyword("help" | "epilog"):
                is_message = False
        for child in ast.iter_child_nodes(node):
            yield from visit(child, is_message=is_message)

    return visit(ast.parse(path.read_text()), is_message=True)


@cache
def texts() -> list[Text]:
    python = (text for path in SOURCE.rglob("*.py") for text in _python_texts(path))
    pages = (path for suffix in ("js", "html") for path in SOURCE.rglob(f"*.{suffix}") if "vendor" not in path.parts)
    return [
        *(text for text in python if not _KEY_LABEL.fullmatch(text.value)),
        *(Text(path, re.sub(r"(?s)<style.*?</style>", "", path.read_text()), is_message=True) for path in pages),
    ]


@cache
def command_tree() -> dict[str, click.Command]:
    def walk(command: click.Command, *path: str) -> Iterator[tuple[str, click.Command]]:
        yield " ".join(path), command
        if isinstance(command, click.Group):
            context = click.Context(command)
            for name in command.list_commands(context):
                subcommand = command.get_command(context, name)
                assert subcommand is not None
                yield from walk(subcommand, *path, name)

    return dict(walk(group))


def flags(*commands: click.Command) -> set[str]:
    params = [param for command in commands for param in command.params]
    return {"--help", *(flag for param in params for flag in (*param.opts, *param.secondary_opts))}


def invocations(text: str) -> Iterator[tuple[str, set[str]]]:
    """Yield each command in `text`, which may not exist, with those of its options that do not exist."""
    tree = command_tree()
    for global_options, rest in _INVOCATION.findall(text):
        words = [word.rstrip(".?'") for word in re.split(r"\. | unibus ", rest)[0].split()]
        if words[0] in _PROSE:
            continue
        name, accepted = words[0], flags(group)
        for word in words[1:]:
            parent = tree.get(name)
            if not isinstance(parent, click.Group) or not word[:1].islower():
                break
            if parent.invoke_without_command and f"{name} {word}" not in tree:
                break
            name, accepted = f"{name} {word}", accepted | flags(parent)
        accepted |= flags(tree[name]) if name in tree else set()
        arguments = re.split(r" (?:or|and|with) ", " ".join(words))[0]
        yield name, set(_OPTION.findall(f"{global_options} {arguments}")) - accepted


def _passed_words(node: ast.AST, definitions: dict[str, ast.AST], *, is_passed: bool = False) -> Iterator[str]:
    """Yield the strings that code passes to calls or loops over, following the names in `definitions`."""
    match node:
        case ast.Constant(str(value)) if is_passed:
            yield value
        case ast.Name(name) if name in definitions:
            others = {key: value for key, value in definitions.items() if key != name}
            yield from _passed_words(definitions[name], others, is_passed=is_passed)
        case ast.Call(function) if _NOT_A_RUN.search(ast.unparse(function)):
            return
        case ast.Call(function, arguments):
            yield from _passed_words(function, definitions)
            for argument in arguments:
                yield from _passed_words(argument, definitions, is_passed=True)
            yield ";"  # a command does not continue in the next call
        case ast.For(iter=values, body=body):
            yield from _passed_words(values, definitions, is_passed=True)
            yield from _passed_words(ast.Module(body, []), definitions)
        case _:
            for child in ast.iter_child_nodes(node):
                yield from _passed_words(child, definitions, is_passed=is_passed)


@cache
def _definitions(path: Path) -> dict[str, ast.AST]:
    """Return the functions and constants of a module, and of the test modules that it imports from."""
    definitions: dict[str, ast.AST] = {}
    for node in ast.parse(path.read_text()).body:
        match node:
            case ast.ImportFrom(str(module)) if module.startswith("tests."):
                if (imported := ROOT / f"{module.replace('.', '/')}.py").exists():
                    definitions |= _definitions(imported)
            case ast.FunctionDef(name) | ast.AsyncFunctionDef(name) | ast.Assign([ast.Name(name)]):
                definitions[name] = node
    return definitions


def commands_run_by_tests() -> Iterator[tuple[str, str]]:
    """Yield each test in `FOLLOWED_BY` with those of its commands that its source runs."""
    for path in (ROOT / "tests").rglob("test_*.py"):
        for test in FOLLOWED_BY.keys() & set(re.findall(r"def (test_\w+)", path.read_text())):
            definitions = _definitions(path)
            words = " ".join(_passed_words(definitions[test], definitions)).split()
            yield from ((test, command) for command in FOLLOWED_BY[test] if f" {command} " in f" {' '.join(words)} ")


def test_named_commands_exist_and_accept_their_options() -> None:
    wrong = [
        f"{text.path.relative_to(SOURCE)}: unibus {name} {' '.join(unknown)}"
        for text in texts()
        for name, unknown in invocations(text.value)
        if unknown or name not in command_tree()
    ]
    assert not wrong, "\n".join(wrong)


def test_named_options_exist() -> None:
    known = flags(daemon, *command_tree().values())
    wrong = [
        f"{path}: {option}"
        for text in texts()
        for option in _OPTION.findall(text.value)
        if not _FOREIGN_OPTIONS.match(path := text.path.relative_to(SOURCE).as_posix())
        and option not in known
        and not (option.endswith(("*", "-")) and any(flag.startswith(option.rstrip("*")) for flag in known))
    ]
    assert not wrong, "\n".join(wrong)


def test_advised_commands_have_tests() -> None:
    advised = {name for text in texts() if text.is_message for name, _ in invocations(text.value)}
    assert advised == {name for names in FOLLOWED_BY.values() for name in names}
    followed = {(test, command) for test, commands in FOLLOWED_BY.items() for command in commands}
    assert followed - set(commands_run_by_tests()) == set()
