"""The nats-server process: started, monitored by its log, ended.

Must never let it outlive the daemon. Strangers can cause log lines, so what is repeated of them is limited.
"""

import asyncio
import contextlib
import os
import re
import signal
import sys
from collections import defaultdict
from collections.abc import Collection
from pathlib import Path

from structlog.typing import FilteringBoundLogger

from unibus.bus.messages.disk import failed_write
from unibus.bus.server import launch
from unibus.bus.server.route_log import RouteLog
from unibus.errors import BusUnavailable, reason_of
from unibus.model.rates import address_key
from unibus.services.refusals import Refusals

_LINE = re.compile(r"\[\d+\] \[(DBG|TRC|INF|WRN|ERR|FTL)\] (.*)")
"""A log line. Only its beginning can be trusted: further on it may quote what a stranger sent."""
_NAME_TAKEN = re.compile(r"\S+ - rid:\d+ - Router connection closed: Duplicate Server Name")
_NO_PORT = re.compile(r"(.*)listen tcp (\S+): bind: ([^\"]*)\"?")
_CLIENT = re.compile(r"(?:\S*/)?\[?([^\s/\]]+)\]?:\d+ - [cw]id:\d+ ")
"""What a line about a client begins with, with its address."""
_LISTENS = re.compile(r"(?:Listening for|Starting) (client|websocket|http) \S+ on \S+:(\d+)")
_LONGEST_LINE = 8192
_SHOWN, _KIND = 500, 40
"""Characters of a line that are logged, and characters, without digits, that identify a kind of line."""


class Child:
    """A running nats-server, and what its log has told.

    `trouble` is its last fatal message, `failed_write` why it no longer stores messages.
    `name_taken` says that another server of the cluster has the same name. `routes` is told of all
    that the log says.
    """

    def __init__(self, process: asyncio.subprocess.Process, log: FilteringBoundLogger, routes: RouteLog) -> None:
        self._process = process
        self._log = log
        self._routes = routes
        self._ports: dict[str, asyncio.Future[int]] = defaultdict(asyncio.get_running_loop().create_future)
        self.trouble = ""
        self.failed_write = ""
        self.name_taken = False
        self._draining = False
        self._of_clients, self._own = Refusals(), Refusals()
        self.ended: asyncio.Task[str] = asyncio.create_task(self._listen(), name="nats-server output")

    @classmethod
    async def start(
        cls,
        binary: Path,
        config: Path,
        log: FilteringBoundLogger,
        descriptors: Collection[int] = (),
        routes: RouteLog | None = None,
    ) -> "Child":
        """Start `binary` with `config`, in which `logtime` is off; it inherits `descriptors`.

        Raises BusUnavailable if the machine cannot now.
        """
        try:
            process = await asyncio.create_subprocess_exec(
                sys.executable,
                *("-I", "-S", launch.__file__, str(os.getpid())),
                *(binary, "-c", config),
                stdin=asyncio.subprocess.DEVNULL,
                stdout=asyncio.subprocess.DEVNULL,
                stderr=asyncio.subprocess.PIPE,
                env={},
                pass_fds=descriptors,
                start_new_session=True,  # a terminal's ctrl-c is for the daemon, which then ends the server itself
            )
        except OSError as error:
            raise BusUnavailable(f"nats-server cannot be started: {reason_of(error)}") from error
        return cls(process, log, routes or RouteLog(()))

    @property
    def pid(self) -> int:
        return self._process.pid

    def reload(self) -> None:
        """Make the server load its configuration and certificates again; it does so soon."""
        if not self.ended.done():
            with contextlib.suppress(ProcessLookupError):
                self._process.send_signal(signal.SIGHUP)

    async def port(self, listener: str = "client") -> int:
        """The port of a listener (`client`, `websocket`, `http`), once it is open. Raises BusUnavailable.

        It is read from the log, because a ports file cannot be written on a full disk.
        """
        port = self._ports[listener]
        while not port.done():
            if self.ended.done():
                raise BusUnavailable(self.ended.result())
            await asyncio.wait((port, self.ended), return_when=asyncio.FIRST_COMPLETED)
        return port.result()

    def drain(self) -> None:
        """Make the server refuse new connections and ask its clients to leave (lame duck mode)."""
        if not self.ended.done():
            self._draining = True
            self._tell(signal.SIGUSR2)

    async def stop(self, grace: float) -> None:
        """End the server, politely first; by force after `grace` seconds."""
        try:
            if not self.ended.done():
                self._tell(signal.SIGINT if self._draining else signal.SIGTERM)  # who drains takes no SIGTERM
                await asyncio.wait([self.ended], timeout=grace)
        finally:
            await self.kill()

    async def kill(self) -> None:
        """End the server now, and return when it is gone."""
        if not self.ended.done():
            self._tell(signal.SIGKILL)
        await asyncio.wait([self.ended])

    def _tell(self, number: signal.Signals) -> None:
        """Send a signal to the server and everything it started: `binary` may be a wrapper script."""
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.pid, number)

    async def _listen(self) -> str:
        """Read the server's log until it ends; the reason why it ended."""
        assert self._process.stderr is not None  # noqa: S101 - asked for at the start; for the type checker
        rest = b""
        while chunk := await self._process.stderr.read(_LONGEST_LINE):
            *lines, rest = (rest + chunk).split(b"\n")
            for line in lines:
                self._heard(line.decode("utf-8", "replace"))
            rest = rest[:_LONGEST_LINE]
        status = await self._process.wait()
        how = f"was ended by signal {-status}" if status < 0 else f"ended with status {status}"
        return f"nats-server {how}" + (f": {self.trouble}" if self.trouble else "")

    def _heard(self, line: str) -> None:
        known = _LINE.fullmatch(line)
        level, text = known.groups() if known else ("FTL", line.removeprefix("nats-server: "))
        # ERR lines are mostly about clients, and clients choose words in them. Of many bare lines the first one tells.
        if level == "FTL" and (known or not self.trouble):
            self.trouble = _for_people(text[:_SHOWN])
        self.failed_write = self.failed_write or failed_write(text)
        if (listens := _LISTENS.fullmatch(text)) and not (port := self._ports[listens[1]]).done():
            port.set_result(int(listens[2]))
        self.name_taken = self.name_taken or _NAME_TAKEN.match(text) is not None
        if level in {"WRN", "ERR", "FTL"}:
            self._routes.note(text, asyncio.get_running_loop().time())
            self._repeat(text)
        else:
            self._log.debug("nats-server", line=text)

    def _repeat(self, text: str) -> None:
        """Log a line of the server, a limited number for each client address and for each kind of other lines.

        Errors that clients cause are ERR lines too, so none of them is logged as more than a warning.
        """
        now = asyncio.get_running_loop().time()
        if client := _CLIENT.match(text):
            left_out = self._of_clients.note(address_key(client[1]), now)
        else:
            left_out = self._own.note(re.sub(r"\d", "", text)[:_KIND], now)
        if left_out is not None:
            self._log.warning("nats-server", line=text[:_SHOWN], left_out=left_out)


def _for_people(fatal: str) -> str:
    """The server's last message. If it could not open a port, with the option of the daemon that sets that port."""
    found = _NO_PORT.fullmatch(fatal)
    if found is None:
        return fatal
    option = {"router": "--cluster-bind", "websocket": "--nats-ws-bind"}
    (flag, *_) = [flag for word, flag in option.items() if word in found[1]] or ["--nats-bind"]
    taken = "end what listens there, or " if "in use" in found[3] else ""
    return f"cannot listen on {flag} {found[2]}: {found[3]}; {taken}name another"
