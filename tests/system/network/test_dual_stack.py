"""A daemon that listens on all addresses, in a network namespace of its own."""

import asyncio
import subprocess
from pathlib import Path

from tests.support.daemon import Daemon, spawn

# With bindv6only, a socket accepts IPv4 only if the program asks for it.
_SETUP = 'ip link set lo up && echo 1 >/proc/sys/net/ipv6/bindv6only && exec "$@"'
ISOLATED = ("unshare", "--net", "sh", "-c", _SETUP, "sh")


async def test_ipv6_wildcard_accepts_both_families(tmp_path: Path) -> None:
    data_dir = tmp_path / "data"
    daemon = Daemon(await spawn(data_dir, "--http-bind", "[::]:8470", command_prefix=ISOLATED), data_dir)
    try:
        await daemon.wait_ready()
        curl = ["nsenter", "--target", str(daemon.process.pid), "--net", "curl", "--noproxy", "*", "--fail", "-sS"]
        for host in ("127.0.0.1", "[::1]"):
            await asyncio.to_thread(subprocess.run, [*curl, f"http://{host}:8470/livez"], check=True)
    finally:
        await daemon.stop()
