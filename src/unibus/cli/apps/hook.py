"""`unibus hook`: make a coding agent ask a person before it acts."""

import json
import os
import re
import socket
import sys
from collections.abc import Iterator
from contextlib import AbstractAsyncContextManager, redirect_stderr, suppress
from dataclasses import dataclass
lazy import asyncio

import click
lazy from yarl import URL

import unibus
from unibus._util.durations import format_duration
from unibus._util.platforms import WINDOWS
from unibus.apps._agent_errors import LocalError, describe_for_model, local_errors
from unibus.apps.hook import settings as hook_settings
from unibus.apps.hook.agents import (
    AGENTS,
    BLOCKING_STATUS,
    CLAUDE,
    CLAUDE_DIALOGS,
    CODEX,
    PERMISSION_REQUEST,
    PRE_TOOL_USE,
    Agent,
    encode_approval,
    encode_denial,
    encode_no_decision,
)
from unibus.apps.hook.calls import MAX_INPUT_BYTES, ToolCall, build_card, build_notice, parse_call
from unibus.apps.hook.prompts import Fallback, can_step_aside, find_fallback
from unibus.cli.context import CLUSTER_REQUEST_TIMEOUT, REQUEST_TIMEOUT, CliContext, pass_cli, run, run_with_cleanup
from unibus.cli.output import examples, format_table, note_hosts, print_line, print_note, sanitize
from unibus.cli.text_arguments import SECRET
from unibus.cli.users.join import redeem_invite
from unibus.errors import (
    CertificateRejectedError,
    ConstraintError,
    InvalidInputError,
    NotFoundError,
    UnibusError,
    WrongUrlError,
)
lazy from unibus import Client, Decision, Profile, Room, User
lazy from unibus.apps._sources.enrollment import enroll_user
lazy from unibus.apps.hook.checks import TERMINAL_ADVICE, can_codex_type, is_trusted_by_codex, try_command
lazy from unibus.apps.hook.transcript import watch_transcript
lazy from unibus.apps.hook.watchdog import start_watchdog
lazy from unibus.apps.pager.phones.pairing import hosted_profiles
lazy from unibus.client._attention.asker import may_be_refused
lazy from unibus.client._config.profiles import known_node_urls, resolve_profile
lazy from unibus.model.names import check_handle

MAX_TIMEOUT = 7 * 86_400  # seconds, as for any question
CONNECT_SECONDS = 90  # for connecting, sending and closing, beyond the time for an answer
ADD_TIMEOUT = 60  # seconds for the inviter to add a new user to the room
_PROBE_TIMEOUT = 1  # seconds
_STOPPED = "the approval hook was stopped before anyone decided"
_UNREAD_REPLIES = "This call is blocked, because unibus could not check whether someone has denied it."

agent_argument = click.argument("agent", type=click.Choice(list(AGENTS)), callback=lambda _, __, name: AGENTS[name])
room_option = click.option("--room", required=True, metavar="ROOM", help="The room in which the hook asks.")
approvers_option = click.option(
    "--from", "approvers", metavar="HANDLE", multiple=True, required=True, help="A member who may answer. Repeatable."
)
timeout_option = click.option(
    "--timeout",
    type=click.IntRange(1, MAX_TIMEOUT),
    default=600,
    show_default=True,
    help="Seconds to wait for an answer.",
)


@click.group("hook")
def command() -> None:
    """Make Claude Code, Codex or Gemini CLI ask a person before it acts."""
    if WINDOWS:
        raise InvalidInputError("the hook needs a POSIX shell: use WSL")


@command.command(
    epilog=examples(
        "unibus hook install claude --room agents --from alice",
        "unibus hook install codex --room agents --from alice --always --invite unibus1.…",
    )
)
@agent_argument
@room_option
@approvers_option
@click.option("--always", is_flag=True, help="Ask before every command and file change, even in an unattended mode.")
@timeout_option
@click.option(
    "--invite",
    type=SECRET,
    metavar="TOKEN",
    help="Join the bus with this invite. Use - to read the invite from standard input.",
)
@click.option("--name", metavar="NAME", help="The agent's user and profile.  [default: AGENT-HOSTNAME]")
@pass_cli
def install(
    cli: CliContext,
    agent: Agent,
    *,
    room: str,
    approvers: tuple[str, ...],
    always: bool,
    timeout: int,
    invite: str | None,
    name: str | None,
) -> None:
    """Add the hook to an agent's settings. The agent also gets a user of its own.

    The hook is a gate for an unattended agent. By default, the hook asks in the room whenever the agent would have
    asked in its terminal. If nobody answers, the decision is left to the terminal.

    With --always, and in Gemini CLI, the hook asks before every command and file change. If nobody answers, the action
    is blocked.

    Without --invite, you must be an admin the first time. Run the command again to change the options.
    """
    path = agent.settings_path()
    hook_settings.read_settings(path)  # fail on invalid settings before an invite is used up
    profile = _ensure_profile(cli, name or _default_name(agent), room, invite)

    async def inspect() -> tuple[str, str, list[User]]:
        async with unibus.connect(profile=profile) as client:
            target = await _wait_for_room(client, room, ADD_TIMEOUT if invite else 0)
            users = await _find_approvers(client, target, approvers)
            note_hosts(target)
            for warning in _find_exposed_keys(cli, client, users):
                print_note(sanitize(warning))
            return client.user.handle, target.id, users

    handle, room_id, users = run(inspect())
    options = [f"--name={profile.name}", f"--room={room_id}", f"--timeout={timeout}"]
    options += [f"--from={user.id}" for user in users]
    events = agent.always_events if always else agent.events
    settings = hook_settings.read_settings(path)
    commands = {event: hook_settings.build_command(agent, event, options) for event in events}
    hook_settings.set_entries(agent, settings, commands)
    hook_settings.write_settings(path, settings)

    fingerprints = {user.handle: user.fingerprint for user in users}
    when = "before every command and file change" if events == agent.always_events else "whenever it needs permission"
    cli.print_result(
        {"settings": str(path), "profile": profile.name, "handle": handle, "room": room_id, "approvers": fingerprints},
        sanitize(f"installed in {path}"),
        sanitize(f"{agent.title} asks in {room} as {handle}, {when}"),
        *format_table(["approver", "fingerprint"], fingerprints.items()),
    )
    for problem in hook_settings.find_problems(agent, settings):
        print_note(f"warning: {problem}")
    if agent is CODEX and always:
        print_note(f"next: {TERMINAL_ADVICE}")
    print_note(f"next: {agent.advice}")
    print_note(f"then check it: unibus hook test {agent.name}")


def _machine_name() -> str:
    return socket.gethostname().partition(".")[0]


def _default_name(agent: Agent) -> str:
    return re.sub(r"[^a-z0-9]+", "-", f"{agent.name}-{_machine_name().lower()}")[:32]


def _ensure_profile(cli: CliContext, name: str, room: str, invite: str | None) -> Profile:
    check_handle(name)
    if invite is not None:
        try:
            return redeem_invite(cli, invite, name)
        except ConstraintError as error:  # the error's own advice names options that do not apply here
            reason = re.split("[:;] ", error.message)[0]
            raise ConstraintError(
                f"{reason}: omit --invite to keep this machine's user, or add a new --name"
            ) from error
    with suppress(NotFoundError):
        return unibus.profiles.load_profile(name)
    advice = "the agent needs a user of its own: ask an admin for an invite, and add --invite TOKEN"
    if not cli.identity_path.exists():
        raise InvalidInputError(advice)

    async def create(client: Client) -> Profile:
        if client.user.role != "admin":
            raise InvalidInputError(advice)
        profile, _ = await enroll_user(client, cli.profile, name, [room])
        return profile

    return cli.run_with_client(create)


async def _wait_for_room(client: Client, name: str, seconds: int) -> Room:
    for attempt in range(seconds):
        with suppress(NotFoundError):
            return await client.room(name)
        if attempt == 1:
            print_note(sanitize(f"waiting for the inviter to add {client.user.handle} to {name}"))
        await asyncio.sleep(1)
    try:
        return await client.room(name)
    except NotFoundError as error:
        handle = client.user.handle
        raise NotFoundError(
            f"{handle} is not in {name!r}: have an admin who owns the room add {handle}, and repeat this command"
        ) from error


async def _find_approvers(client: Client, room: Room, handles: tuple[str, ...]) -> list[User]:
    members = {user.handle: user for user in await client.users() if room.may_write(user.id)}
    if client.user.handle not in members:
        raise ConstraintError(
            f"{client.user.handle} cannot write in {room.name!r}: have a room owner make them a member"
        )
    approvers = []
    for handle in dict.fromkeys(handle.removeprefix("@") for handle in handles):
        if handle == client.user.handle:
            raise InvalidInputError(f"{handle} is the agent, which cannot answer its own questions: name a person")
        if handle not in members:
            raise NotFoundError(f"{handle!r} cannot write in {room.name!r}, and so cannot answer: add them first")
        approvers.append(members[handle])
    return approvers


def _find_exposed_keys(cli: CliContext, client: Client, approvers: list[User]) -> Iterator[str]:
    """Yield a warning for each approver whose identity the agent could read from this Unix account's profiles."""
    handles = {user.id: user.handle for user in approvers}
    owners = [*unibus.profiles.list_profiles(), resolve_profile()]
    paths = {profile.identity for owner in owners for profile in (owner, *hosted_profiles(owner))}
    paths.add(cli.identity_path)
    for path in sorted(path for path in paths if path.is_file()):
        with suppress(UnibusError):
            device = client.admin.directory.devices.get(unibus.profiles.load_identity(path).device_id)
            if device and device.revoked_at is None and device.user_id in handles:
                yield (
                    f"warning: the agent can read {path}, and so approve as {handles[device.user_id]}: "
                    "run it under another account or in a container"
                )


@command.command("test")
@agent_argument
@pass_cli
def check(cli: CliContext, agent: Agent) -> None:
    """Ask a real question through an agent's hook. The agent's settings are checked first.

    The exit status is 0 only if all is well and the question is approved.
    """
    path = agent.settings_path()
    settings = hook_settings.read_settings(path)
    commands = {event: handler["command"] for event, _, handler in hook_settings.find_entries(settings)}
    if not commands:
        raise NotFoundError(f"the hook is not installed in {path}: see unibus hook install --help")
    if problems := list(hook_settings.find_problems(agent, settings)):
        raise ConstraintError(f"in {path}, {'; '.join(problems)}")
    if agent.needs_trust and not run(is_trusted_by_codex(list(commands.values()))):
        raise ConstraintError(f"the hook is not trusted, or is turned off: {agent.advice}")
    if agent is CODEX and PRE_TOOL_USE in commands and run(can_codex_type()):
        raise ConstraintError(f"--always is not enforced yet: {TERMINAL_ADVICE}")
    print_note("the settings are right; now approve the test question")
    event = next(iter(commands))
    if reason := run(try_command(agent, event, commands[event])):
        raise ConstraintError(f"{agent.title} would get no approval: {reason}")
    cli.print_result({"approved": True}, f"approved: {agent.title} would go ahead")


@command.command()
@agent_argument
@pass_cli
def uninstall(cli: CliContext, agent: Agent) -> None:
    """Remove the hook from an agent's settings.

    The agent's user stays on the bus until an admin revokes it.
    """
    path = agent.settings_path()
    settings = hook_settings.read_settings(path)
    is_installed = any(hook_settings.find_entries(settings))
    if is_installed:
        hook_settings.set_entries(agent, settings, {})
        hook_settings.write_settings(path, settings)
    text = f"removed the hook from {path}" if is_installed else f"the hook is not installed in {path}"
    cli.print_result({"settings": str(path), "removed": is_installed}, sanitize(text))


@command.command("run", hidden=True)
@agent_argument
@click.argument("event")
@click.option("--name", required=True)
@room_option
@approvers_option
@timeout_option
def run_hook(agent: Agent, event: str, *, name: str, room: str, approvers: tuple[str, ...], timeout: int) -> None:
    """Decide the tool call on standard input. Installed hooks run this, so its arguments must stay compatible."""
    # Agents pass standard error to the model, and a log line or a traceback may quote the node.
    sys.stderr = open(os.devnull, "w", encoding="utf-8", errors="replace")  # noqa: PTH123, SIM115 - never closed
    hook = _Hook(agent, event, name, room, approvers, timeout)
    start_watchdog(timeout + CONNECT_SECONDS)
    call = None
    try:
        with local_errors():
            call = parse_call(sys.stdin.buffer.read(MAX_INPUT_BYTES + 1))
        if call.tool in agent.skipped_tools.get(event, ()):
            print_line("{}")
            return
        if hook.is_dialog(call):
            run_with_cleanup(hook.announce(call))
            print_line("{}")
            return
        if agent is CLAUDE and event == PERMISSION_REQUEST:
            watch_transcript(call)
        decision = run_with_cleanup(hook.ask(call))
    except click.exceptions.Exit, KeyboardInterrupt:
        hook.give_up(call, _STOPPED)
    except _NetworkChangedError:
        hook.deny(call, _UNREAD_REPLIES)
    except Exception as error:  # noqa: BLE001 - the model needs a reason, not a traceback
        cause = f"unibus could not ask for approval: {describe_for_model(error)}"
        if not isinstance(error, LocalError):
            cause += f". For details, the user can run `unibus --profile {name} doctor`"
        hook.give_up(call, cause)
    else:
        hook.report(call, decision)


class _NetworkChangedError(Exception):
    """While a question was open, something other than the node responded at its address, such as a captive portal."""


@dataclass(frozen=True, slots=True)
class _Hook:
    """The arguments and the steps of `hook run`. `room` and `approvers` are ids."""

    agent: Agent
    event: str
    profile: str
    room: str
    approvers: tuple[str, ...]
    timeout: int

    def is_dialog(self, call: ToolCall | None) -> bool:
        return self.agent is CLAUDE and call is not None and call.tool in CLAUDE_DIALOGS

    async def ask(self, call: ToolCall) -> Decision:
        try:
            with local_errors():
                card = build_card(self.agent, self.event, _machine_name(), call)
            async with self._connect() as client:
                room = await client.room(self.room)
                try:
                    return await room.ask(
                        card.text, self.approvers, code=card.code, diff=card.diff, timeout=self.timeout
                    )
                except (CertificateRejectedError, WrongUrlError) as error:
                    raise _NetworkChangedError from error
        except InvalidInputError, LocalError:  # such as a call that is too long to show
            if can_step_aside(self.agent, self.event, call):
                # The agent signs this text, so the text must not quote the error, which may come from the node.
                await self.announce(call, "unibus could not ask here. The call may be too long to show.")
            raise

    async def announce(self, call: ToolCall, problem: str = "") -> None:
        """Tell the approvers that the agent is waiting in its terminal. Mentions notify them, as a question would."""
        notice = build_notice(self.agent, _machine_name(), call, problem)
        async with self._connect() as client:
            room = await client.room(self.room)
            mentions = [f"@{user.handle}" for user in await client.users() if user.id in self.approvers]
            await room.send(" ".join([*mentions, notice]))

    def report(self, call: ToolCall, decision: Decision) -> None:
        """Tell the agent how the question ended."""
        if decision:
            print_line(json.dumps(encode_approval(self.agent, self.event)))
        elif decision.reply is not None:
            denial = f"{decision.reply.handle} denied this call"
            self.deny(call, f"{denial}: {decision.reason}" if decision.reason else f"{denial}.")
        elif may_be_refused(decision):
            self.deny(call, _UNREAD_REPLIES)
        elif decision.status == "expired":
            self.give_up(call, f"nobody answered within {format_duration(self.timeout)}")
        else:
            self.give_up(call, "the request for approval was withdrawn")

    def give_up(self, call: ToolCall | None, cause: str) -> None:
        """Handle a call that nobody decided: leave the call to the agent's own prompt if possible, or else block it."""
        if not self.is_dialog(call) and not can_step_aside(self.agent, self.event, call):
            self.deny(call, f"This call is blocked, because {cause}.")
        elif self.agent is CLAUDE and cause == _STOPPED:  # the user has usually answered in the terminal
            print_line("{}")
        else:
            message = sanitize(f"Answer in the terminal, because {cause}.")
            print_line(json.dumps(encode_no_decision(self.agent, message)))

    def deny(self, call: ToolCall | None, reason: str) -> None:
        """Block a call, and tell the model why."""
        print_line(json.dumps(encode_denial(self.event, reason)))
        # Agents ignore the denial above if anything else has written to standard output, such as the shell's startup
        # file. The call is then undecided, and only the exit status can block it.
        if find_fallback(self.agent, self.event, call) is Fallback.MAY_RUN:
            with redirect_stderr(sys.__stderr__):
                print_note(reason)
            raise click.exceptions.Exit(BLOCKING_STATUS)

    def _connect(self) -> AbstractAsyncContextManager[Client]:
        with local_errors():
            # A loaded profile ignores the agent's UNIBUS_* variables.
            profile = unibus.profiles.load_profile(self.profile)
        urls = known_node_urls(profile)
        may_be_electing = len(urls) > 1 and not all(map(_refuses_connections, urls))
        request_timeout = CLUSTER_REQUEST_TIMEOUT if may_be_electing else REQUEST_TIMEOUT
        return unibus.connect(profile=profile, bot=True, timeout=request_timeout)


def _refuses_connections(url: str) -> bool:
    node = URL(url)
    try:
        socket.create_connection((node.host, node.port or 0), _PROBE_TIMEOUT).close()
    except OSError as error:
        return isinstance(error, ConnectionRefusedError)
    return False
