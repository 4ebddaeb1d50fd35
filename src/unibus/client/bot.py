"""`Bot`: runs handlers for the messages and requests in an identity's accepted rooms."""

import asyncio
import inspect
import logging
import re
import signal
import sys
import threading
import time
from collections.abc import Awaitable, Callable, Coroutine, Iterator, Sequence
from contextlib import aclosing, contextmanager, nullcontext, suppress
from datetime import UTC, datetime
from difflib import get_close_matches
from functools import partial
from hashlib import sha256
from pathlib import Path
from typing import Any, Unpack

from unibus._errors import (
    NodeOutdatedError,
    UnreachableError,
)
from unibus._machine.profile_files import ProfileFile
from unibus._machine.sd_notify import extend_stop_timeout
from unibus._machine.working_directory import WorkingDirectory
from unibus._util.tasks import BackgroundTasks, backoff_delays, running_loop, wait_first
from unibus._util.versions import FileFormat
from unibus.client._bots.chains import DEFAULT_MAX_DEPTH, BotChains
from unibus.client._bots.handlers import call_handler, is_last_attempt, working_directory
from unibus.client._bots.main_loop import handle_signals, is_child_importing_main
from unibus.client._bots.policy import (
    DEFAULT_HANDLER_TIMEOUT,
    AllowList,
    explain_command_age,
    explain_earlier,
    explain_refusal,
)
from unibus.client._config.profiles import Profile, ProfileSettings, resolve_profile
from unibus.client._logs.invitations import RoomInvitation
from unibus.client._logs.replica import LogReplica
from unibus.client._queues.queue import Queue, check_queue_name, ignore_declarations, screen_jobs
from unibus.client._queues.verdicts import Run, Skip, Verdict, run_unless
from unibus.client._signals.requests import Request
from unibus.client._state.cursors import cursor_path
from unibus.client.client import Client, connect
from unibus.client.messages import Message, SignalPayload, bookmark_after, issued_at
from unibus.client.outages import find_outage, outage_log, retry_outages
from unibus.client.room import Room
from unibus.errors import (
    CursorInUseError,
    ForbiddenError,
    InvalidInputError,
    JobError,
    NotFoundError,
    RollbackError,
    UnavailableError,
    UnibusError,
    UnknownUserError,
    UpgradeRequiredError,
    VerificationError,
    WrongUrlError,
)
from unibus.model.names import HANDLE

RECOVERY_SECONDS = 5.0
"""A room that failed counts as served again once a retry has run for this long."""
_FATAL_ERRORS = (UnknownUserError, CursorInUseError)
_FIRST_RUN = FileFormat("first-run file", "the bot skips the commands that were sent while it was stopped")

_Handler = Callable[..., Coroutine[Any, Any, Any]]
_RoomTask = Callable[[Room], Coroutine[Any, Any, None]]

log = logging.getLogger("unibus.bot")


class Bot:
    """A program that reacts to messages and requests. Register handlers with the decorators, then call `run`.

        bot = unibus.Bot(rooms=["ops"])


        @bot.command("echo")
        async def echo(message, text):
            await message.reply(text)


        if __name__ == "__main__":
            bot.run()

    The bot serves only the rooms that `Client.rooms` lists, and not rooms to which it is merely invited. Each room's
    messages are handled in order and at least once, starting from the bot's first run or from when it joined the room,
    whichever is later. In a direct room, the bot also handles what was sent before it accepted the invitation.
    Invitations are logged, and so are skipped messages, with the reason.

    A failing handler is logged and skipped, unless it failed because the bus was down: then the message is handled
    again. A failing room is logged and retried while the others are served. If the node's logs were rolled back, the
    bot logs an error every few seconds until `unibus rollback accept` is run for its identity.

    Args:
        name: Names the saved cursors. Bots that share an identity need different names.
        rooms: The names or ids of the only rooms to serve. Defaults to all accepted rooms.
        allow: Whose messages, commands and requests to handle: handles, and minimum room roles such as "role:owner".
            Defaults to everyone in the room.
        accept_direct: Accept and serve direct rooms, in addition to `rooms`. The bot accepts direct rooms from the
            handles in `allow`, or from every user if there is no `allow`.
        max_command_age: Skip a command that was written more than this many seconds ago, plus 300 for clock skew. None
            means no limit, which suits commands that are queued jobs. The limit does not apply to `on_message`.
        prefix: What commands start with.
        handler_timeout: Seconds until a handler is cancelled, or None for no limit.
        shutdown_timeout: Seconds that running handlers get to finish when the bot stops. Docker allows a container ten
            seconds to stop.
        include_bots: Also handle messages from bots and AI agents; see `Message.bot`.
        max_bot_depth: With `include_bots`, the length at which a chain of bot replies is cut off.
        include_own: Also handle this identity's own messages. Own messages that a bot sent need `include_bots` too.
        include_removed: Also handle messages whose sender is no longer in the room, or whose device was revoked since.
        queue: The name of a queue group, whose replicas share the messages and requests; see `Queue`. A handler that
            fails is then retried, and the order may change. Commands that are too old, and messages that `allow`
            excludes, are marked as failed.
        workers: With `queue`, the handles of all users who run replicas. Defaults to the bot's own handle.
        concurrency: How many requests of a room this process handles at once. With `queue`, it also handles that many
            messages at once.
        attempts: With `queue`, how often a message is tried before it is marked as failed.
    """

    def __init__(
        self,
        name: str = "bot",
        *,
        rooms: Sequence[str] | None = None,
        allow: Sequence[str] | None = None,
        accept_direct: bool = False,
        max_command_age: float | None = 3600.0,
        prefix: str = "/",
        handler_timeout: float | None = DEFAULT_HANDLER_TIMEOUT,
        shutdown_timeout: float = 8.0,
        include_bots: bool = False,
        max_bot_depth: int = DEFAULT_MAX_DEPTH,
        include_own: bool = False,
        include_removed: bool = False,
        queue: str | None = None,
        workers: Sequence[str] = (),
        concurrency: int = 1,
        attempts: int = 5,
    ) -> None:
        if not HANDLE.fullmatch(name):
            raise InvalidInputError(f"invalid bot name {name!r:.200}: use up to 32 characters of a-z 0-9 . _ -")
        if max_command_age is not None and not max_command_age >= 0:
            raise InvalidInputError(f"invalid max_command_age {max_command_age!r}: use a number of seconds, or None")
        if queue is None and workers:
            raise InvalidInputError("workers need a queue: pass queue= too")
        if concurrency < 1:
            raise InvalidInputError(f"concurrency must be at least 1, got {concurrency}")
        self._queue = None if queue is None else check_queue_name(queue)
        self._queue_workers = [workers] if isinstance(workers, str) else workers
        self._concurrency = concurrency
        self._attempts = attempts
        self._name = name
        self._allow = AllowList(allow)
        self._accept_direct = accept_direct
        self._max_command_age = max_command_age
        self._rooms = [rooms] if isinstance(rooms, str) else rooms
        self._prefix = prefix
        self._handler_timeout = handler_timeout
        self._shutdown_timeout = shutdown_timeout
        self._include_bots = include_bots
        self._chains = BotChains(max_bot_depth)
        self._include_own = include_own
        self._has_explained_own = False
        self._include_removed = include_removed
        self._message_handlers: list[_Handler] = []
        self._commands: dict[str, tuple[_Handler, AllowList]] = {}
        self._request_handler: _Handler | None = None
        self._client: Client | None = None
        self._first_run = datetime.now(UTC)  # replaced by the saved time when the bot connects
        self._workers = _Workers()
        self._log_failed = asyncio.Event()

    @property
    def client(self) -> Client:
        """The running bot's connection, for use in handlers."""
        if self._client is None:
            raise InvalidInputError("the bot is not connected: use bot.client inside a handler")
        return self._client

    @property
    def _replica(self) -> LogReplica:
        return self.client._context.replica  # noqa: SLF001 - same package

    def on_message[M: Callable[[Message], Coroutine[Any, Any, object]]](self, handler: M) -> M:
        """Register `async def handler(message)` for every message that is not a registered command."""
        self._message_handlers.append(_check_async(handler))
        return handler

    def command[C: Callable[[Message, str], Coroutine[Any, Any, object]]](
        self, name: str, *, allow: Sequence[str] | None = None
    ) -> Callable[[C], C]:
        """Register `async def handler(message, text)` for messages of the form `/name text`.

        `/help` lists the commands that its sender may run, each with the first paragraph of its handler's docstring.
        Case is ignored, unless two commands differ only in case. A person is told if their command fails.

        Args:
            name: The command, with or without the prefix.
            allow: Who may run the command, in the same form as the bot's `allow`. The sender must match both lists.
        """
        if str(name).split() != [name]:  # also catches @bot.command without parentheses
            raise InvalidInputError('a command needs a one-word name, as in @bot.command("ping")')

        def register(handler: C) -> C:
            self._commands[self._prefix + name.removeprefix(self._prefix)] = _check_async(handler), AllowList(allow)
            return handler

        return register

    def on_request[R: Callable[[Request], Coroutine[Any, Any, SignalPayload | None]]](self, handler: R) -> R:
        """Register `async def handler(request)` for requests.

        The handler returns the reply, or None if it has already called `Request.reply` or `Request.decline`.
        """
        if self._request_handler is not None:
            raise InvalidInputError("a bot can have only one request handler")
        self._request_handler = _check_async(handler)
        return handler

    def run(self, profile: Profile | str | None = None, **settings: Unpack[ProfileSettings]) -> None:
        """Run `serve` until SIGTERM or Ctrl-C, logging to standard error unless logging is already configured.

        Args:
            profile: A profile or its name. Defaults to the environment and the current profile.
            **settings: Overrides, such as `identity="bot.nk"`; see `resolve_profile`.

        Raises:
            SystemExit: With a one-line message, if the bot cannot continue.
        """
        is_whole_program = threading.current_thread() is threading.main_thread()

        async def main() -> None:
            if is_whole_program:
                working_directory.set(WorkingDirectory())
            task = asyncio.create_task(self.serve(resolve_profile(profile, **settings)))

            def shut_down() -> None:
                extend_stop_timeout(self._shutdown_timeout)
                task.cancel()

            with handle_signals(shut_down, signal.SIGTERM) if is_whole_program else nullcontext():
                await task

        if is_child_importing_main():
            return
        if running_loop() is not None:
            raise InvalidInputError("an event loop is already running, as in a notebook: use await bot.serve()")
        logging.basicConfig(level=logging.INFO, format="%(asctime)s %(levelname)s %(message)s")
        try:
            with suppress(KeyboardInterrupt, asyncio.CancelledError):
                asyncio.run(main())
        except UnibusError as error:
            sys.exit(f"{self._name}: {error.message}")

    async def serve(
        self, profile: Profile | str | None = None, *, on_ready: Callable[[], object] = lambda: None
    ) -> None:
        """Serve until cancelled, waiting out any outage. Running handlers then get `shutdown_timeout` to finish.

        Args:
            profile: A profile or its name. Defaults to the environment and the current profile.
            on_ready: Called after connecting, once the bot will miss no message or request.

        Raises:
            UnknownUserError: The identity was revoked.
            CursorInUseError: A bot with the same name and identity is already running.
            KeyStoreError: The identity or state file is unusable.
            InvalidInputError: A handle in `allow` is neither a user nor reserved by an invite.
            VerificationError: The node's certificate or the directory is invalid.
            UnibusError: The bot has rooms and can serve none of them. The last room's error is raised.
        """
        if is_child_importing_main():
            return
        if self._client is not None:
            raise InvalidInputError("this bot is already running")
        if self._concurrency > 1 and self._queue is None and self._request_handler is None:
            raise InvalidInputError("without a queue, concurrency applies only to requests: pass queue= too")
        settings = resolve_profile(profile)
        started = datetime.now(UTC)
        has_connected = False

        async def connect_and_serve() -> None:
            nonlocal has_connected
            try:
                async with connect(profile=settings, bot=True) as self._client:
                    has_connected = True
                    for allow in (self._allow, *(allow for _, allow in self._commands.values())):
                        allow.check_handles(self._replica.directory)
                    self._first_run = await asyncio.to_thread(
                        _record_first_run, settings.state_path, self._name, started
                    )
                    await self._workers.run(self._follow_rooms(on_ready), self._shutdown_timeout)
            except WrongUrlError as error:
                if has_connected:  # some proxies respond with 404 while the node is stopped
                    raise UnreachableError(error.message) from error
                raise
            finally:
                self._client = None
                self._workers = _Workers()

        await retry_outages(connect_and_serve)

    async def _follow_rooms(self, on_ready: Callable[[], object]) -> None:
        self._log_failed = asyncio.Event()
        rooms = await self._start_workers()
        new_rooms = [room.name for room in rooms if self._lacks_cursor(room)]  # before a worker creates the cursor
        if self._request_handler is not None:
            # The workers report their own errors.
            await asyncio.gather(*(room.listen() for room in rooms), return_exceptions=True)
        handle = self.client.user.handle
        log.info("running as %s in %s", handle, ", ".join(room.name for room in rooms) or "no rooms yet")
        if new_rooms:
            start = f"{self._first_run.astimezone():%Y-%m-%d %H:%M:%S}"
            log.info("no saved position in %s: skipping what was sent before %s", ", ".join(new_rooms), start)
        on_ready()
        invited = asyncio.Event()
        await wait_first(self._follow_events(invited), self._answer_invitations(invited), self._retry_invalid_rooms())

    def _lacks_cursor(self, room: Room) -> bool:
        state_path = self.client._context.flusher.trust_store.path  # noqa: SLF001 - same package
        needs_cursor = self._queue is None and bool(self._message_handlers or self._commands)
        return needs_cursor and state_path is not None and not cursor_path(state_path, room.id, self._name).exists()

    async def _follow_events(self, invited: asyncio.Event) -> None:
        async with aclosing(
            self.client.events(invitations=True, on_invalid=lambda *_: self._log_failed.set())
        ) as events:
            async for event in events:
                if event.kind == "invited":
                    invited.set()
                elif event.user_id == self.client.user_id and event.kind not in {"deleted", "uninvited"}:
                    await self._start_workers()

    async def _answer_invitations(self, invited: asyncio.Event) -> None:
        seen: list[RoomInvitation] = []
        while await invited.wait():
            invited.clear()
            previous = set(seen)
            seen = await retry_outages(self.client.invitations)
            for invitation in (item for item in seen if item not in previous):
                inviter = invitation.inviter
                is_direct = invitation.name == f"@{invitation.inviter}"
                if not (is_direct and self._accept_direct and self._allow.permits(inviter, None)):
                    advice = f"run unibus room accept {invitation.room_id} as the bot's user"
                    advice += ", or see accept_direct and allow" if is_direct else ""
                    log.warning("%s has invited the bot to %r; to serve it, %s", inviter, invitation.name, advice)
                    continue
                try:
                    await retry_outages(partial(self.client.accept, invitation))
                    log.info("accepted the direct room of %s", inviter)
                except UnibusError as error:  # an inviter must not be able to stop the bot
                    log.warning("cannot accept the direct room of %s: %s", inviter, error.message)

    async def _retry_invalid_rooms(self) -> None:
        for delay in backoff_delays(0.5, 60.0):
            await self._log_failed.wait()
            await asyncio.sleep(delay)
            self._log_failed.clear()
            await self._start_workers()

    async def _start_workers(self) -> list[Room]:
        rooms = [room for room in await self._select_rooms() if not room.archived]
        for room in rooms:
            if self._message_handlers or self._commands:
                self._workers.ensure(self._read_messages, room)
            if self._request_handler is not None and room.writable:
                self._workers.ensure(self._read_requests, room)
        return rooms

    async def _select_rooms(self) -> list[Room]:
        errors: dict[str, UnibusError] = {}
        rooms = await self.client.rooms(on_invalid=errors.__setitem__)  # also the baseline for `events`
        if self._rooms is not None:
            direct = [room for room in rooms if room.is_direct and self._accept_direct]
            rooms, errors = await self._open_named_rooms(self._rooms)
            rooms += [room for room in direct if room not in rooms]
        for name, error in errors.items():
            log.error("cannot serve %s: %s", name, error.message)
            self._log_failed.set()
        if errors and all(room.archived for room in rooms):
            raise errors.popitem()[1]
        return rooms

    async def _open_named_rooms(self, names: Sequence[str]) -> tuple[list[Room], dict[str, UnibusError]]:
        rooms = []
        errors: dict[str, UnibusError] = {}
        for name in names:
            try:
                rooms.append(await self.client.room(name))
            except UnibusError as error:
                is_closed = isinstance(error, NodeOutdatedError) and "room" in error.extra  # not the whole bus
                if not is_closed and isinstance(
                    error, (*_FATAL_ERRORS, UnavailableError, WrongUrlError, RollbackError)
                ):
                    raise
                if is_closed or isinstance(error, VerificationError | UpgradeRequiredError) or error.code == "internal":
                    errors[name] = error
                else:
                    level = logging.WARNING if isinstance(error, NotFoundError) else logging.ERROR
                    log.log(level, "not serving %s: %s", name, error.message)
        return rooms, errors

    async def _read_messages(self, room: Room) -> None:
        # Every message in a direct room is meant for the bot, and nobody can rejoin such a room, so the time of joining
        # sets no limit.
        added_at = 0 if room.is_direct else self._replica.rooms[room.id].added_at[self.client.user_id]
        joined = datetime.fromtimestamp(min(added_at, time.time()), UTC)
        if self._queue is not None:
            await self._work(room, self._queue, joined)
            return
        async with aclosing(room.messages(max(joined, self._first_run), durable=self._name)) as messages:
            async for message in messages:
                if self._workers.stop.is_set():
                    return
                if not self._skip_own(message):
                    reason = _explain_earlier(message, self._first_run, joined)
                    with self._workers.busy(), self._chains.handling(message):
                        await self._dispatch(room, message, self._call, reason)

    def _skip_own(self, message: Message) -> bool:
        """Return whether to skip a message as the bot's own. Log the reason for the first that no bot has sent."""
        if self._include_own or message.sender_id != self.client.user_id:
            return False
        if not message.bot and not self._has_explained_own:
            self._has_explained_own = True
            log.warning(
                "skipping all messages from %s, because the bot runs as that user: "
                "pass include_own=True to Bot, or give the bot a user of its own",
                message.handle,
            )
        return True

    async def _work(self, room: Room, queue: str, joined: datetime) -> None:
        def screen(message: Message) -> Verdict:
            if self._skip_own(message):
                return Skip()
            words = message.text.split(maxsplit=1)
            word = words[0] if words else ""
            if command := self._find_command(word):
                return run_unless(self._explain_refusal(room, message, self._allow, command[1]))
            if self._looks_like_command(word) and not (message.bot or self._message_handlers):
                return Run()  # run an unknown command as a job, so that exactly one replica answers
            is_handled = self._message_handlers and (self._include_bots or not message.bot)
            return run_unless(self._explain_refusal(room, message, self._allow)) if is_handled else Skip()

        async def call(_label: str, handler: _Handler, *arguments: object) -> bool:
            await call_handler(partial(handler, *arguments), self._handler_timeout)
            return True

        async def run_job(message: Message) -> None:
            # A new replica must not skip the backlog, so its own first run does not count here.
            reason = None if len(self._queue_workers) > 1 else _explain_earlier(message, joined, joined)
            with self._chains.handling(message):
                await self._dispatch(room, message, call, reason)

        group = self._open_queue(room, queue)
        screen_jobs(group, screen)
        with self._workers.busy():
            await group.work(
                run_job,
                concurrency=self._concurrency,
                attempts=self._attempts,
                since=max(joined, self._first_run),
                include_replies=True,
                include_removed=self._include_removed,
                stop=self._workers.stop,
            )

    def _open_queue(self, room: Room, name: str) -> Queue:
        # Anyone can invite a bot to a room of their own, and could then declare themselves its fellow worker.
        return ignore_declarations(room.queue(name, workers=self._queue_workers))

    async def _dispatch(self, room: Room, message: Message, call: _Handler, reason: str | None) -> None:
        """Run a message's handlers through `call`, unless `reason` or the bot's policy says to skip the message."""
        label = f"message {message.position} from {message.handle} in {room.name}"
        word, *rest = message.text.split(maxsplit=1) or [""]
        if message.bot and not self._include_bots:
            reason = reason or "it is from a bot, and include_bots is not set"
        reason = reason or self._chains.explain_cutoff(message)
        if command := self._find_command(word):
            handler, allow = command
            if reason := reason or await self._refuse_command(room, message, word, allow):
                log.warning("skipped %s, %s: %s", word, label, reason)
            else:
                await self._run_command(room, message, word, call(label, handler, message, "".join(rest)))
        elif message.bot and not self._include_bots:  # too common for a warning
            log.debug("skipped %s: %s", label, reason)
        elif self._message_handlers or self._looks_like_command(word):
            if reason := reason or self._explain_refusal(room, message, self._allow):
                log.warning("skipped %s: %s", label, reason)
                return
            if self._looks_like_command(word):
                log.info("unknown command %s, %s", word, label)
                await self._answer_unknown(room, message, word)
            for handler in self._message_handlers:
                await call(label, handler, message)

    async def _refuse_command(self, room: Room, message: Message, word: str, allow: AllowList) -> str | None:
        if reason := self._explain_refusal(room, message, self._allow, allow):
            return reason  # no answer, because another bot may serve this sender
        if too_old := explain_command_age(issued_at(message), datetime.now(UTC), self._max_command_age):
            await self._send_notice(
                room, message, f"I did not run {word}: it is too old, or your clock is wrong. Send it again."
            )
            if self._queue is not None:  # skipping would count the job as done
                raise JobError(too_old, retry=False)
        return too_old

    async def _run_command(self, room: Room, message: Message, word: str, call: Awaitable[bool]) -> None:
        # The notice omits the error, which may contain secrets.
        notice = f"The command {word} failed or timed out. The bot's log has the details."
        try:
            if not await call:
                await self._send_notice(room, message, notice)
        except Exception as error:  # an outage, or a failure that the queue may retry
            if not find_outage(error) and (is_last_attempt.get() or (isinstance(error, JobError) and not error.retry)):
                await self._send_notice(room, message, notice)
            raise

    async def _answer_unknown(self, room: Room, message: Message, word: str) -> None:
        if self._message_handlers:  # these handlers may implement commands of their own
            return
        names = [name for name, (_, allow) in self._commands.items() if not self._explain_refusal(room, message, allow)]
        if matches := get_close_matches(word.casefold(), names, 1, cutoff=0.8):
            # In a shared room the command may be meant for another bot, so tell each sender only once an hour.
            subject = "" if room.is_direct else f"{message.sender_id} {word}"
            await self._send_notice(room, message, f"Unknown command {word}. Did you mean {matches[0]}?", subject)
        elif room.is_direct:
            await self._send_notice(room, message, f"Unknown command {word}. Send {self._prefix}help for a list.")

    async def _send_notice(self, room: Room, message: Message, text: str, subject: str = "") -> None:
        """Reply with a notice, at most once an hour for each `subject`. The default subject is the message's id.

        Only this client's own notices count. To find those of other processes, every bot in the room would read the
        room's last hour because of one message.
        """
        key = sha256(f"notice {self._name} {subject or message.id}".encode()).hexdigest()
        try:
            if not message.bot:  # two bots could complain about each other's messages forever
                await room.idempotent_sender().send(key, text, reply_to=message)
        except UnibusError as error:  # raising would run the command again
            log.warning("cannot answer message %s from %s: %s", message.position, message.handle, error.message)

    def _looks_like_command(self, word: str) -> bool:
        return bool(self._commands and self._prefix and re.fullmatch(rf"{re.escape(self._prefix)}\w[\w-]{{,63}}", word))

    def _find_command(self, word: str) -> tuple[_Handler, AllowList] | None:
        built_in = {f"{self._prefix}help": (self._send_help, AllowList(None))} if self._commands else {}
        commands = built_in | self._commands
        matches = [command for name, command in commands.items() if name.casefold() == word.casefold()]
        return matches[0] if len(matches) == 1 else commands.get(word)

    async def _send_help(self, message: Message, _text: str) -> None:
        room = await self.client.room(message.room_id)
        lines = []
        for word, (handler, allow) in sorted(self._commands.items()):
            if self._explain_refusal(room, message, allow) is None:
                summary = " ".join((inspect.getdoc(handler) or "").partition("\n\n")[0].split())
                lines.append(f"{word} - {summary}" if summary else word)
        await message.reply("\n".join(lines) or "you may not run any of this bot's commands")

    def _explain_refusal(self, room: Room, item: Message | Request, *allow_lists: AllowList) -> str | None:
        state = self._replica.rooms[room.id]
        directory = self._replica.directory
        return explain_refusal(item, state, directory, *allow_lists, include_removed=self._include_removed)

    async def _read_requests(self, room: Room) -> None:
        source = room if self._queue is None else self._open_queue(room, self._queue)
        running: set[asyncio.Task[None]] = set()
        try:
            async with aclosing(source.requests()) as requests:
                async for request in requests:
                    if self._workers.stop.is_set():
                        return
                    running.add(self._workers.spawn(self._answer(room, request), f"request in {room.id}"))
                    # Reading a request claims it, so a replica that is at its limit must not read the next request.
                    if len(running) >= self._concurrency:
                        _, running = await asyncio.wait(running, return_when=asyncio.FIRST_COMPLETED)
        finally:
            if running:  # wait, or the room's next reader would exceed `concurrency`
                await asyncio.wait(running)

    async def _answer(self, room: Room, request: Request) -> None:
        label = f"a request from {request.handle} in {room.name}"
        try:
            with self._workers.busy():
                if reason := self._explain_refusal(room, request, self._allow):
                    log.warning("declined %s: %s", label, reason)
                    await request.decline("you are not allowed to use this bot")
                elif not await self._call(label, self._respond, request):
                    await request.decline("the handler failed")  # the exception may contain secrets
        except RollbackError, UnknownUserError:  # these concern the whole bot
            raise
        except UnibusError as error:
            outage_log().warn(error, f"cannot answer {label}: {error.message}", log)

    async def _respond(self, request: Request) -> None:
        if self._request_handler is not None and (reply := await self._request_handler(request)) is not None:
            await request.reply(reply)

    async def _call(self, label: str, handler: _Handler, *arguments: object) -> bool:
        """Run a handler and return whether it succeeded."""
        try:
            await call_handler(partial(handler, *arguments), self._handler_timeout)
        except Exception as error:
            if (outage := find_outage(error)) is not None:  # not the handler's fault, so the caller may retry
                raise outage from None
            cause = f": {error}" if isinstance(error, JobError) else ""
            log.exception("the handler for %s failed%s", label, cause)
            return False
        return True


class _Workers:
    """The room readers of one connection: restarts them after failures, and lets handlers finish at shutdown."""

    def __init__(self) -> None:
        self.stop = asyncio.Event()
        self._running: set[tuple[_RoomTask, Room]] = set()
        self._failing: set[tuple[_RoomTask, Room]] = set()
        self._wanted: set[tuple[_RoomTask, Room]] = set()  # to run (again) once the current attempt ends
        self._busy: set[asyncio.Future[None]] = set()
        self._errors: asyncio.Queue[Exception] = asyncio.Queue()
        self._tasks = BackgroundTasks(lambda _, error: self._errors.put_nowait(error))

    async def run(self, main: Coroutine[Any, Any, None], shutdown_timeout: float) -> None:
        self._tasks.spawn(main, "bot", endless=True)
        try:
            raise await self._errors.get()
        finally:
            self.stop.set()
            try:
                if self._busy:
                    log.info("stopping: running handlers get %g s to finish", shutdown_timeout)
                    if (await asyncio.wait(self._busy, timeout=shutdown_timeout))[1]:
                        log.warning("cancelling the handlers that are still running; their messages are handled again")
            finally:
                await self._tasks.close()

    def ensure(self, work: _RoomTask, room: Room) -> None:
        self._wanted.add((work, room))
        if (work, room) not in self._running and not self.stop.is_set():
            self._running.add((work, room))
            self._tasks.spawn(self._supervise(work, room), f"bot {room.id}")

    def spawn(self, work: Coroutine[Any, Any, None], name: str) -> asyncio.Task[None]:
        """Start a task that ends with the connection. If it fails, `run` raises its error."""
        return self._tasks.spawn(work, name)

    @contextmanager
    def busy(self) -> Iterator[None]:
        done: asyncio.Future[None] = asyncio.Future()
        self._busy.add(done)
        try:
            yield
        finally:
            self._busy.remove(done)
            done.set_result(None)

    async def _supervise(self, work: _RoomTask, room: Room) -> None:
        key = (work, room)
        delays = backoff_delays(0.5, 10.0)
        while key in self._wanted and not self.stop.is_set():
            self._wanted.remove(key)
            recovery = asyncio.get_running_loop().call_later(RECOVERY_SECONDS, self._failing.discard, key)
            try:
                await work(room)
                continue
            except _FATAL_ERRORS:
                raise
            except (NotFoundError, ForbiddenError) as error:  # stop until a change of membership calls `ensure`
                log.warning("stopped serving %s: %s", room.name, error.message)
                continue
            except Exception as error:  # a failure in one room must not stop the other rooms
                if isinstance(error, RollbackError):  # concerns the whole bus, so `serve` waits for it
                    raise
                if isinstance(error, UnavailableError | WrongUrlError):
                    self._failing.discard(key)
                    outage_log().warn(error, f"{room.name}: {error.message}; retrying", log)
                else:
                    self._failing.add(key)
                    traceback = not isinstance(error, UnibusError)
                    log.log(logging.ERROR, "cannot serve %s: %s", room.name, error, exc_info=traceback)
                    if self._failing >= self._running:
                        raise
            finally:
                recovery.cancel()
            self._wanted.add(key)
            await asyncio.sleep(next(delays))
        self._running.remove(key)
        self._failing.discard(key)


def _explain_earlier(message: Message, first_run: datetime, joined: datetime) -> str | None:
    return explain_earlier(message.sent_at, bookmark_after(message).checkpoint.stored_at / 1e6, first_run, joined)


def _check_async(handler: _Handler) -> _Handler:
    if not inspect.iscoroutinefunction(handler):
        raise InvalidInputError(f"{handler!r} must be defined with async def")
    return handler


def _record_first_run(state_path: Path, name: str, started: datetime) -> datetime:
    """Return when this bot first ran, so that a new bot does not execute old commands."""
    path = ProfileFile.FIRST_RUN.beside(state_path, name)
    if first_run := _FIRST_RUN.load(path, lambda members: datetime.fromisoformat(members["time"]).astimezone(UTC)):
        return first_run
    _FIRST_RUN.save(path, {"time": started.isoformat()})
    return started
