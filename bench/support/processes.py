"""Start and inspect child processes. They listen on loopback and exit when the benchmark does."""

import asyncio
import contextlib
import json
import os
import re
import resource
import sys
import sysconfig
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

import aiohttp
import nats
import structlog
from nats.aio.client import Client
from nats.js.api import StreamConfig

from bench.support import http_reference
from unibus._errors import StartupError
from unibus.server.broker.process import binary, launch
from unibus.server.broker.process.listeners import reserve_port
from unibus.server.broker.process.nats_process import NatsProcess

STREAM, SUBJECTS = "PLAIN", "plain.>"
POLL_INTERVAL = 0.005  # seconds
START_TIMEOUT = 20.0
STOP_TIMEOUT = 10.0


@asynccontextmanager
async def run_until_ready(arguments: Sequence[str], marker: str, log_file: Path) -> AsyncIterator[str]:
    """Run a program until the context exits. Yield the rest of its first line that starts with `marker`."""
    async with run_process(arguments, log_file) as process:
        assert process.stdout is not None
        output = await _read_marker(process.stdout, marker)
        if output is None:
            raise StartupError(f"{log_file.stem} did not start: {_last_line(log_file)}")
        yield output


@asynccontextmanager
async def run_process(
    arguments: Sequence[str], log_file: Path, cwd: Path | None = None, env: Mapping[str, str] | None = None
) -> AsyncIterator[asyncio.subprocess.Process]:
    with log_file.open("wb") as stderr:
        process = await asyncio.create_subprocess_exec(
            *(sys.executable, "-I", "-S", launch.__file__, str(os.getpid()), *arguments),
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=stderr,
            cwd=cwd,
            env=env or {},  # ignore any UNIBUS_* settings of the caller
        )
    try:
        yield process
    finally:
        await _terminate(process)


@asynccontextmanager
async def run_server(
    command: list[str], port: int, log_file: Path, env: Mapping[str, str] | None = None
) -> AsyncIterator[int]:
    """Run a program until the context exits. Yield its process id once it listens on `port`."""
    async with run_process(command, log_file, env=env) as process:
        await asyncio.wait_for(wait_listening(port), START_TIMEOUT)
        yield process.pid


async def _read_marker(output: asyncio.StreamReader, marker: str) -> str | None:
    try:
        async with asyncio.timeout(START_TIMEOUT):
            async for line in output:
                name, _, rest = line.decode().strip().partition(" ")
                if name == marker:
                    return rest.strip()
    except TimeoutError:
        pass
    return None


def _last_line(file: Path) -> str:
    lines = file.read_text(errors="replace").split("\n")
    return next((line for line in reversed(lines) if line), "no error output")


async def _terminate(process: asyncio.subprocess.Process) -> None:
    if process.returncode is None:
        process.terminate()
    try:
        await asyncio.wait_for(process.wait(), STOP_TIMEOUT)
    except TimeoutError:
        process.kill()
        await process.wait()


def daemon_command(data: Path, *flags: str) -> list[str]:
    """Build a daemon command line with free ports and no HTTP rate limits."""
    script = str(Path(sysconfig.get_path("scripts")) / "unibus-membershipd")
    binds = ("--http-bind", "127.0.0.1:0", "--nats-bind", "127.0.0.1:0")
    unlimited = ("--http-rate-per-user", "0", "--write-rate-per-user", "0", "--record-quota-count", "1000000")
    return [sys.executable, script, "--data-dir", str(data), *binds, *unlimited, *flags]


@asynccontextmanager
async def daemon(directory: Path, *flags: str) -> AsyncIterator[tuple[str, Path]]:
    """Run a daemon and yield its URL and data directory."""
    data = directory / "unibus"
    async with run_until_ready(daemon_command(data, *flags), "http", directory / "daemon.log") as address:
        yield f"http://{address}", data


def daemon_pid(data: Path) -> int:
    return int((data / "lock").read_text())


def make_directory(directory: Path) -> Path:
    directory.mkdir(exist_ok=True)
    return directory


async def wait_healthy(url: str, interval: float = POLL_INTERVAL) -> None:
    async with aiohttp.ClientSession() as session:
        while True:
            with contextlib.suppress(aiohttp.ClientConnectionError):
                async with session.get(url) as response:
                    if response.status == 200:
                        return
            await asyncio.sleep(interval)


async def wait_listening(port: int) -> None:
    while True:
        try:
            _, writer = await asyncio.open_connection("127.0.0.1", port)
        except ConnectionRefusedError:
            await asyncio.sleep(POLL_INTERVAL)
        else:
            writer.close()
            return


async def nats_port(url: str) -> int:
    async with aiohttp.ClientSession() as session, session.get(f"{url}/v1/bus") as response:
        return int((await response.json())["nats_port"])


async def bus_id(url: str) -> str:
    async with aiohttp.ClientSession() as session, session.get(f"{url}/v1/bus") as response:
        return str((await response.json())["bus"])


def nats_server_pid(data: Path) -> int:
    config = str(data / "run" / "nats-server.conf").encode()
    for entry in Path("/proc").glob("[0-9]*/cmdline"):
        with contextlib.suppress(OSError):
            arguments = entry.read_bytes().split(b"\0")
            if config in arguments and b"-t" not in arguments:
                return int(entry.parent.name)
    raise StartupError(f"no nats-server uses {data}")


@dataclass(frozen=True, slots=True)
class HttpReference:
    port: int
    pid: int


@asynccontextmanager
async def run_http_reference(directory: Path, public_key: str) -> AsyncIterator[HttpReference]:
    arguments = [sys.executable, http_reference.__file__, public_key, str(directory / "http_reference")]
    async with run_until_ready(arguments, "port", directory / "http_reference.log") as output:
        port, pid = output.split()
        yield HttpReference(int(port), int(pid))


@dataclass(frozen=True, slots=True)
class Server:
    url: str
    port: int
    monitor: int
    pid: int


@asynccontextmanager
async def run_nats(directory: Path, settings: Mapping[str, object], fixed_port: int = 0) -> AsyncIterator[Server]:
    file = make_directory(directory) / "nats.conf"
    with reserve_port("127.0.0.1", fixed_port) as port, reserve_port("127.0.0.1") as monitor:
        defaults = {"host": "127.0.0.1", "port": port, "http": f"127.0.0.1:{monitor}", "logtime": False}
        file.write_text(json.dumps({**defaults, **settings}))
        child = await NatsProcess.start(binary.find(None), file, structlog.get_logger("bench"))
        try:
            await child.wait_listening("127.0.0.1", port)
            yield Server(f"nats://127.0.0.1:{port}", port, monitor, child.pid)
        finally:
            await child.stop(STOP_TIMEOUT)


@asynccontextmanager
async def nats_client(url: str) -> AsyncIterator[Client]:
    client = await nats.connect(url, max_reconnect_attempts=1)
    try:
        yield client
    finally:
        await client.close()


@asynccontextmanager
async def plain_nats(directory: Path, *, synced: bool) -> AsyncIterator[Server]:
    """Run JetStream with one file stream. With `synced`, it calls fsync before each acknowledgement."""
    store = {"store_dir": str(directory), **({"sync_interval": "always"} if synced else {})}
    async with run_nats(directory, {"jetstream": store}) as server:
        async with nats_client(server.url) as client:
            await client.jetstream().add_stream(StreamConfig(name=STREAM, subjects=[SUBJECTS]))
        yield server


def resident_bytes(pid: int) -> int:
    pages = int(Path(f"/proc/{pid}/statm").read_text().split()[1])
    return pages * os.sysconf("SC_PAGE_SIZE")


def reset_peak_memory(pid: int) -> None:
    Path(f"/proc/{pid}/clear_refs").write_text("5")


def peak_memory_bytes(pid: int) -> int:
    match = re.search(r"VmHWM:\s+(\d+) kB", Path(f"/proc/{pid}/status").read_text())
    assert match is not None
    return int(match[1]) * 1024


def raise_open_file_limit() -> None:
    _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))
