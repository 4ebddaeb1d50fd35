"""Tests for finding free ports."""

import socket
import subprocess
import sys

from unibus.deploy.ports import free_ports

LOOK = "from unibus.deploy.ports import free_ports; print(*free_ports(100), flush=True); input()"


def test_a_port_that_somebody_listens_on_is_passed_over() -> None:
    (port,) = free_ports(1)
    with socket.create_server(("127.0.0.1", port)):
        assert port not in free_ports(64) + free_ports(64)  # a full cycle through the block


def test_who_looks_at_the_same_time_finds_others() -> None:
    looking = [
        subprocess.Popen([sys.executable, "-c", LOOK], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        for _ in range(4)
    ]
    found = list[int]()
    for process in looking:
        assert process.stdout is not None
        found += map(int, process.stdout.readline().split())
    for process in looking:
        process.communicate("\n")
    assert len(set(found)) == len(found) == 400
