"""Tests for finding free ports."""

import socket
import subprocess
import sys

from unibus.deploy.ports import free_ports

SCRIPT = "from unibus.deploy.ports import free_ports; print(*free_ports(100), flush=True); input()"


def test_skips_port_in_use() -> None:
    (port,) = free_ports(1)
    with socket.create_server(("127.0.0.1", port)):
        assert port not in free_ports(64) + free_ports(64)  # a full cycle through the block


def test_concurrent_processes_get_distinct_ports() -> None:
    processes = [
        subprocess.Popen([sys.executable, "-c", SCRIPT], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        for _ in range(4)
    ]
    ports = list[int]()
    for process in processes:
        assert process.stdout is not None
        ports += map(int, process.stdout.readline().split())
    for process in processes:
        process.communicate("\n")
    assert len(set(ports)) == len(ports) == 400
