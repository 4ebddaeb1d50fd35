"""The watchdog of the gateway and the web interface, under a real `systemd --user`."""

import shutil
import socket
import tempfile
from pathlib import Path

from tests.support.gateway import run_app_bus
from tests.support.polling import wait_until
from tests.support.user_manager import PYTHON, UserManager
from unibus._machine import sd_notify
from unibus.ops.systemd.units import KINDS, WATCHDOG

# Its event loop freezes when the file `end` appears.
PROGRAM = """
import asyncio, os, sd_notify, time

async def main():
    watchdog = asyncio.create_task(sd_notify.feed_watchdog())
    while not os.path.exists("end"):
        await asyncio.sleep(0.1)
    os.remove("end")
    time.sleep(3600)

asyncio.run(main())
"""


def test_a_frozen_program_is_restarted_and_a_starting_program_is_left_alone() -> None:
    with tempfile.TemporaryDirectory(prefix="unibus-watchdog-") as name, UserManager(Path(name)) as manager:
        shutil.copy(sd_notify.__file__, manager.home)
        (manager.home / "program.py").write_text(PROGRAM)
        settings = [*WATCHDOG, "Environment=WATCHDOG_USEC=2000000", "Restart=on-failure", "LimitCORE=0"]
        run = ["systemd-run", "--user", f"--working-directory={name}", *(f"--property={item}" for item in settings)]
        manager.run(*run, "--unit=starting", "sleep", "infinity")
        manager.run(*run, "--unit=current", PYTHON, "program.py")
        wait_until(lambda: manager.show("current", "WatchdogUSec") == "2s", "the first ping")
        (manager.home / "end").touch()
        wait_until(lambda: manager.show("current", "NRestarts") == "1", "the watchdog")
        assert (manager.show("starting", "ActiveState"), manager.show("starting", "NRestarts")) == ("active", "0")


def test_the_programs_ping(tmp_path: Path) -> None:
    with run_app_bus(tmp_path) as bus:
        for kind, *flags in (["gateway"], ["ui", "--no-browser"]):
            assert set(WATCHDOG) <= set(KINDS[kind].settings)
            with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
                systemd.bind("")
                systemd.settimeout(60)
                address = f"@{systemd.getsockname()[1:].decode()}"
                bus.app.environment |= {"NOTIFY_SOCKET": address, "WATCHDOG_USEC": "200000"}
                process = bus.app.start(kind, *flags, "--port", "0")
                try:
                    assert [systemd.recv(100) for _ in range(3)] == [b"WATCHDOG_USEC=200000\nWATCHDOG=1"] * 3
                finally:
                    process.terminate()
                    bus.app.finish(process)
