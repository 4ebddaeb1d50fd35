"""A bridged network with one namespace per node, and ways to break it. Needs root.

`make chaos` runs the tests in private namespaces, so the host is not modified.
"""

import contextlib
import socket
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Literal

from unibus.deploy.local import LocalNode

NET = "10.77.0"


def run(*command: str | Path) -> str:
    """Run a command that must succeed and return its output."""
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    assert result.returncode == 0, f"{' '.join(map(str, command))}: {result.stderr}"
    return result.stdout


class Network:
    """Namespaces at 10.77.0.1, 10.77.0.2 and so on, reachable from each other and from the test."""

    def __init__(self, names: Sequence[str]) -> None:
        self.names = list(names)

    def address(self, name: str) -> str:
        """Return a namespace's IP address."""
        return f"{NET}.{self.names.index(name) + 1}"

    def nodes(self) -> list[LocalNode]:
        """Return one node per namespace, on the default ports."""
        return [LocalNode(name, 8470, 4250, 6250, self.address(name)) for name in self.names]

    def exec_prefix(self, name: str) -> tuple[str, ...]:
        """Return the command prefix that runs a program in a namespace."""
        return ("ip", "netns", "exec", name)

    def create(self) -> None:
        """Create the network. The current network namespace must be empty."""
        assert [name for _, name in socket.if_nameindex()] == ["lo"], "run these tests with `make chaos`"
        run("mount", "--make-rprivate", "/")
        Path("/run/netns").mkdir(exist_ok=True)
        run("mount", "-t", "tmpfs", "tmpfs", "/run/netns")
        run("ip", "link", "set", "lo", "up")
        run("ip", "link", "add", "bridge", "type", "bridge")
        run("ip", "address", "add", f"{NET}.254/24", "dev", "bridge")
        run("ip", "link", "set", "bridge", "up")
        for name in self.names:
            run("ip", "netns", "add", name)
            run("ip", "link", "add", f"v{name}", "type", "veth", "peer", "name", "eth0", "netns", name)
            run("ip", "link", "set", f"v{name}", "master", "bridge", "up")
            run("ip", "-n", name, "link", "set", "lo", "up")
            run("ip", "-n", name, "address", "add", f"{self.address(name)}/24", "dev", "eth0")
            run("ip", "-n", name, "link", "set", "eth0", "up")

    def set_link(self, name: str, state: Literal["up", "down"]) -> None:
        """Plug in or unplug a namespace's cable."""
        run("ip", "link", "set", f"v{name}", state)

    def drop(self, source: str, target: str) -> None:
        """Drop all packets from `source` to `target`."""
        run(*self.exec_prefix(target), "iptables", "-w", "-A", "INPUT", "-s", self.address(source), "-j", "DROP")

    def add_loss(self, source: str, probability: float) -> None:
        """Randomly drop packets from `source` to the other nodes."""
        chance = ("-m", "statistic", "--mode", "random", "--probability", f"{probability}")
        for target in self.names:
            if target != source:
                rule = ("-s", self.address(source), *chance, "-j", "DROP")
                run(*self.exec_prefix(target), "iptables", "-w", "-A", "INPUT", *rule)

    def partition(self, first: str, second: str) -> None:
        """Drop all packets between two nodes."""
        self.drop(first, second)
        self.drop(second, first)

    def throttle(self, name: str, rate: str) -> None:
        """Limit a node's outgoing bandwidth to `rate`, such as 1mbit."""
        shaping = ("root", "tbf", "rate", rate, "burst", "32kbit", "latency", "400ms")
        run("tc", "-n", name, "qdisc", "replace", "dev", "eth0", *shaping)

    def heal(self) -> None:
        """Remove all faults."""
        for name in self.names:
            run(*self.exec_prefix(name), "iptables", "-w", "-F", "INPUT")
            run("tc", "-n", name, "qdisc", "replace", "dev", "eth0", "root", "pfifo")


@contextmanager
def mounted(*options: str | Path, target: Path) -> Iterator[None]:
    """Mount a file system for the duration of the block."""
    target.mkdir(exist_ok=True)
    run("mount", *options, target)
    try:
        yield
    finally:
        run("umount", "--lazy", target)


def fill(directory: Path) -> Path:
    """Fill the directory's file system and return the filler file."""
    path = directory / "filler"
    with path.open("wb", buffering=0) as file:
        for size in (2**20, 2**12):
            with contextlib.suppress(OSError):
                while file.write(bytes(size)):
                    pass
    return path
