"""A whole server on a small disk. That is a tmpfs in a mount namespace of its own, so this needs root."""

import socket
from http.client import HTTPResponse
from pathlib import Path

import pytest

from tests.support.polling import wait_until
from tests.support.processes import all_exited
from tests.support.server import Server
from tests.system.serve.small_disk import MIB, leave_free, on_small_disk

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]


def test_upload_cannot_fill_the_disk_and_a_full_one_stops_no_restart(tmp_path: Path) -> None:
    server = Server(tmp_path / "home", is_forked=False)
    token = server.create_bus()
    with on_small_disk(server) as disk:
        with server.running("--domain=home.localhost") as process:
            server.wait_healthy("node", "gateway", "interface")
            leave_free(disk, 90 * MIB)
            with socket.create_connection(("127.0.0.1", server.ports.proxy), timeout=60) as upload:
                headers = f"Host: a\r\nAuthorization: Bearer {token}\r\nContent-Length: {99 * MIB}"
                upload.sendall(f"PUT /ops?filename=a HTTP/1.1\r\n{headers}\r\n\r\n".encode())
                upload.sendall(bytes(80 * MIB))
                assert server.request("POST", "/ops", "alert", Authorization=f"Bearer {token}").status == 200
                upload.sendall(bytes(19 * MIB))
                with HTTPResponse(upload) as response:
                    response.begin()
                    assert b"cannot buffer it: the server is low on disk space" in response.read()
            process.kill()  # after a clean stop, the node needs a little space to open its database
        assert all_exited(server.shell.home)
        leave_free(disk, 0)
        with server.running("--domain=home.localhost"):
            wait_until(lambda: server.health()[1].get("interface") == "ok", lambda: server.log)
            assert server.health()[1]["node"] == "degraded"
        assert "restarting" not in server.log
