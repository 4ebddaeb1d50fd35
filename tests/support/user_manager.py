"""Run `systemd --user` for an unprivileged user in private namespaces, to test user-level installation.

Requires root, systemd, dbus-user-session and iproute2 (tests/debian-packages-hosts.txt). The machine is left unchanged.
"""

import os
import subprocess
import sys
import time
from pathlib import Path
from typing import Self

from tests.support.cgroups import cgroup_root, remove_cgroup
from tests.support.polling import wait_until

USER, UID = "tester", 4250
TIMEOUT = 30.0
HOST_ADDRESS = "10.250.0.1"
PYTHON = Path(sys.executable).resolve()
_SCRIPT = Path(__file__).with_name("user-manager.sh")


class UserManager:
    """A context manager that runs the simulated host. `home` is the user's home directory."""

    def __init__(self, home: Path) -> None:
        self.home = home
        self.services = home / ".config" / "systemd" / "user"
        self._cgroup = cgroup_root() / f"unibus-test-{os.getpid()}-{time.monotonic_ns()}"
        self._process: subprocess.Popen[bytes] | None = None
        self._init_pid = ""

    def __enter__(self) -> Self:
        self.home.mkdir(exist_ok=True)
        os.chown(self.home, UID, UID)
        self._cgroup.mkdir()
        join_cgroup = 'echo $$ >"$1/cgroup.procs"; shift; exec "$@"'
        namespaces = ("unshare", "--cgroup", "--mount", "--net", "--pid", "--fork", "--kill-child")
        command: tuple[str | Path, ...] = ("/bin/sh", "-c", join_cgroup, "sh", self._cgroup, *namespaces)
        self._process = subprocess.Popen((*command, "sh", _SCRIPT, USER, str(UID), self.home, sys.base_prefix))
        try:
            children = Path(f"/proc/{self._process.pid}/task/{self._process.pid}/children")
            wait_until(lambda: bool(children.read_text().split()), "a process in the namespaces")
            [self._init_pid] = children.read_text().split()
            wait_until(self._is_up, "systemd --user")
        except BaseException:
            self._close()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self._close()

    def run(self, *command: str | Path, check: bool = True, **env: str) -> subprocess.CompletedProcess[str]:
        """Run a command in the user's session."""
        session = {
            "HOME": str(self.home),
            "USER": USER,
            "PATH": "/usr/bin:/bin",
            "XDG_RUNTIME_DIR": f"/run/user/{UID}",
            "DBUS_SESSION_BUS_ADDRESS": f"unix:path=/run/user/{UID}/bus",
        }
        environment = [f"{name}={value}" for name, value in (session | env).items()]
        as_user = ["setpriv", "--reuid", str(UID), "--regid", str(UID), "--clear-groups", "env", "-i", *environment]
        return self.run_as_root(*as_user, *command, check=check)

    def run_as_root(self, *command: str | Path, check: bool = True) -> subprocess.CompletedProcess[str]:
        """Run a command as root on the simulated host."""
        nsenter: list[str | Path] = ["nsenter", "--target", self._init_pid, "--all", *command]
        result = subprocess.run(nsenter, capture_output=True, text=True, check=False, timeout=20 * TIMEOUT, cwd="/")
        assert not check or result.returncode == 0, f"{command}: {result.stdout}{result.stderr}"
        return result

    def show(self, unit: str, name: str) -> str:
        """Return a property of a unit."""
        return self.run("systemctl", "--user", "show", "--value", "--property", name, unit).stdout.strip()

    def find_pid(self, unit: str, name: str) -> int | None:
        """Return the PID, inside the namespace, of the unit's process called `name`, if there is one."""
        group = f"/sys/fs/cgroup{self.show(unit, 'ControlGroup')}/cgroup.procs"
        for pid in self.run_as_root("cat", group, check=False).stdout.split():
            if self.run_as_root("cat", f"/proc/{pid}/comm", check=False).stdout.strip() == name:
                return int(pid)
        return None

    def _is_up(self) -> bool:
        assert self._process is not None
        assert self._process.poll() is None, "the user manager exited"
        result = self.run("systemctl", "--user", "is-system-running", check=False)
        return result.stdout.strip() == "running"

    def _close(self) -> None:
        if self._process is not None:
            self._process.kill()  # --kill-child makes this kill the whole PID namespace
            self._process.wait()
        remove_cgroup(self._cgroup)
