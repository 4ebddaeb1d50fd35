"""Keeps one server for each profile, and finds it when it is running."""

import asyncio
import hashlib
import os
import secrets
import subprocess
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from pathlib import Path
from typing import Self

import aiohttp
import platformdirs
from filelock import FileLock, Timeout
from pydantic import BaseModel, ValidationError
from yarl import URL

from unibus._errors import StartupError, describe_os_error
from unibus._util.version import build_id
from unibus._util.versions import FileFormat
from unibus.apps._json_file import new_secret
from unibus.apps.ui.launch import Launch, Proof
from unibus.apps.ui.public.access import PublicOptions
from unibus.apps.ui.server import HOST, serve_ui
from unibus.apps.ui.session.account import Account
from unibus.errors import KeyStoreError
from unibus.profiles import current_profile_name

PORTS = range(20_000, 32_768)  # below those that systems give to outgoing connections
PORT_ATTEMPTS = 10
MAX_PROOF_BYTES = 1024
# In seconds.
POLL_INTERVAL = 0.1
PROBE_TIMEOUT = 3.0
START_STOP_TIMEOUT = 30.0
_FORMAT = FileFormat("web interface's address file", "a running interface is not found, and open pages need a new link")


class _Address(BaseModel):
    port: int
    resume_key: str
    build: str = ""

    @property
    def origin(self) -> str:
        return f"http://{HOST}:{self.port}"


class Instance:
    """The server for one profile. Its private `directory` holds the port, the resume key, a lock and a log."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self._path = directory / "address.json"
        self._lock = FileLock(directory / "lock", mode=0o600)

    @classmethod
    def of(cls, profile: str | None, overrides: Mapping[str, Path | str | None]) -> Self:
        """Return the instance for the command's options. The profile need not exist yet."""
        name = profile or current_profile_name() or "default"
        settings = {key: value.absolute() if isinstance(value, Path) else value for key, value in overrides.items()}
        description = " ".join([name, *(f"{key}={value}" for key, value in sorted(settings.items()) if value)])
        try:
            parent = platformdirs.user_config_path("unibus", appauthor=False, roaming=True).expanduser()
            directory = parent / "ui" / hashlib.sha256(os.fsencode(description)).hexdigest()[:16]
            for path in (parent, directory.parent, directory):
                path.mkdir(mode=0o700, parents=True, exist_ok=True)
        except RuntimeError as error:
            raise KeyStoreError("there is no home directory for the web interface's files: set HOME") from error
        except OSError as error:
            raise KeyStoreError(f"cannot create a directory: {describe_os_error(error)}") from error
        return cls(directory)

    @property
    def port(self) -> int | None:
        """The port of the current or the last launch."""
        address = self._load()
        return address.port if address else None

    @property
    def is_outdated(self) -> bool:
        """Whether the current or the last launch ran other code than this process."""
        address = self._load()
        return address is not None and address.build != build_id()

    async def find(self) -> str | None:
        """Return the secret link of the running server, or None if no server is running."""
        running = await self._probe()
        return running[1].link(running[0].origin) if running else None

    @asynccontextmanager
    async def serve(
        self,
        account: Account,
        port: int | None,
        on_stop: Callable[[], None],
        public: PublicOptions | None = None,
        ping_url: str | None = None,
    ) -> AsyncIterator[str]:
        """Like `serve_ui`. Without a `port`, or with 0, it uses a new one.

        Another local user may have served a page on the last port since, whose script would get this launch's token.

        Raises:
            StartupError: `port` is taken, or another process is serving this instance.
        """
        async with AsyncExitStack() as stack:
            if not self._try_lock():
                raise StartupError("unibus ui is already starting, stopping or not responding: try again")
            stack.callback(self._lock.release)
            last = self._load()
            candidates = _choose_ports(port, last.port if last else None)
            for candidate in candidates:
                key = last.resume_key if last and last.port == candidate else new_secret()
                serving = serve_ui(account, candidate, key, on_stop, public, ping_url, is_port_fixed=bool(port))
                try:
                    link = await stack.enter_async_context(serving)
                except StartupError:
                    if candidate == candidates[-1]:
                        raise
                else:
                    address = _Address(port=URL(link).port or candidate, resume_key=key, build=build_id())
                    if address != last:
                        _FORMAT.save(self._path, address.model_dump(), revokes=True)  # so also on a full disk
                    yield link
                    return

    async def start_detached(self, command: Sequence[str], variables: Mapping[str, str]) -> str:
        """Run `command`, which serves this instance, independently of the terminal. Return the link once it works.

        `variables` are added to its environment, which other users cannot read, unlike its command line.
        """
        log_path = self.directory / "log"
        with log_path.open("wb") as log:
            process = subprocess.Popen(  # noqa: ASYNC220, S603 - our own program, which must outlive the event loop
                command,
                env={**os.environ, **variables},
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                stderr=log,
                start_new_session=True,
                creationflags=getattr(subprocess, "DETACHED_PROCESS", 0),
            )
        with suppress(TimeoutError):
            async with asyncio.timeout(START_STOP_TIMEOUT):
                while process.poll() is None:
                    if link := await self.find():
                        return link
                    await asyncio.sleep(POLL_INTERVAL)
        process.kill()
        lines = log_path.read_text(errors="replace").splitlines() or ["it printed no error"]
        raise StartupError(f"unibus ui did not start: {lines[-1].removeprefix('unibus: ')}")

    async def stop(self) -> bool:
        """Stop the server and wait until it has finished. Return False if none was running."""
        if (running := await self._probe()) is None:
            return False
        address, launch = running
        with suppress(aiohttp.ClientError):  # it may close the connection first
            async with aiohttp.ClientSession(headers={"Authorization": f"Bearer {launch.token}"}) as http:
                await http.post(f"{address.origin}/api/stop")
        if not await asyncio.to_thread(self._wait_unlocked):
            raise StartupError(f"unibus ui on port {address.port} did not stop in {START_STOP_TIMEOUT:.0f} s")
        return True

    async def _probe(self) -> tuple[_Address, Launch] | None:
        """Challenge whatever listens on the port, as a page does, so that no link ever leads to another program."""
        if (address := self._load()) is None:
            return None
        nonce = new_secret()
        try:
            async with (
                aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(PROBE_TIMEOUT)) as http,
                http.get(f"{address.origin}/api/launch", params={"nonce": nonce}, allow_redirects=False) as response,
            ):
                answer = Proof.model_validate_json(await response.content.read(MAX_PROOF_BYTES))
        except aiohttp.ClientError, TimeoutError, ValidationError:
            return None
        launch = Launch(address.resume_key, answer.id)
        return (address, launch) if answer == launch.prove(address.origin, nonce) else None

    def _try_lock(self, timeout: float = 0) -> bool:
        try:
            self._lock.acquire(timeout)
        except Timeout:
            return False
        return True

    def _wait_unlocked(self) -> bool:
        if unlocked := self._try_lock(START_STOP_TIMEOUT):
            self._lock.release()
        return unlocked

    def _load(self) -> _Address | None:
        return _FORMAT.load(self._path, _Address.model_validate)


def _choose_ports(requested: int | None, last: int | None) -> list[int]:
    if requested:
        return [requested]
    return secrets.SystemRandom().sample([port for port in PORTS if port != last], PORT_ATTEMPTS)
