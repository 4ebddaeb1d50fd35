"""Runs the recipes that connect the systemd journal and Mosquitto to a room."""

import json
import os
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from tests.stories.helpers import create_admin, create_room
from tests.support.bus import run_bus_sync
from tests.support.cli import COMMAND_TIMEOUT, UNIBUS, CliUser
from tests.support.cli_devices import history
from tests.support.polling import wait_until
from tests.support.recipes import read_blocks
from unibus.deploy.ports import free_ports


@pytest.fixture
def alice(tmp_path_factory: pytest.TempPathFactory) -> Iterator[CliUser]:
    with run_bus_sync(tmp_path_factory.mktemp("node")) as bus:
        yield create_admin(bus, tmp_path_factory.mktemp("homes"))


@contextmanager
def run_script(user: CliUser, script: str, *prefix: str) -> Iterator[None]:
    environment = user.environment | {"PATH": f"{UNIBUS.parent}:/usr/bin:/usr/sbin:/bin"}
    with subprocess.Popen([*prefix, "sh", "-ec", script], cwd=user.home, env=environment, process_group=0) as shell:
        try:
            yield
        finally:
            os.killpg(shell.pid, signal.SIGKILL)


@pytest.mark.root
def test_journal(alice: CliUser) -> None:
    create_room(alice, "logs")
    [recipe] = read_blocks("The systemd journal")
    script = f"""
        for directory in /run /var/log; do mount -t tmpfs tmpfs $directory; done
        echo 0123456789abcdef0123456789abcdef >machine-id
        mount --bind machine-id /etc/machine-id
        /lib/systemd/systemd-journald &
        while sleep 0.2; do printf 'disk full' | systemd-cat --priority=err || true; done &
        until journalctl --quiet | grep -q 'disk full'; do sleep 0.1; done
        {recipe}
    """
    with run_script(alice, script, "unshare", "--mount"):
        wait_until(lambda: any(json.loads(line)["MESSAGE"] == "disk full" for line in history(alice, "logs")))


def test_mosquitto_in_both_directions(alice: CliUser) -> None:
    [port] = free_ports(1)
    for room in ("sensors", "commands"):
        create_room(alice, room)
    for tool in ("mosquitto_sub", "mosquitto_pub"):
        alice.write(f".config/{tool}", f"-p {port}\n")
    inbound, outbound = read_blocks("MQTT")
    log = alice.home / "mosquitto.log"
    received = alice.home / "received"

    def wait_for_log(text: str) -> None:
        wait_until(lambda: log.exists() and text in log.read_text())

    with run_script(alice, f"mosquitto -v -p {port} 2>{log}"):
        wait_for_log("running")
        with run_script(alice, inbound):
            wait_for_log("Sending SUBACK to unibus")
        # The broker keeps a message for the bridge while the bridge is stopped.
        publish = ["/usr/bin/mosquitto_pub", "-q", "1", "-t", "sensors/attic", "-m", "21.5\ndry"]
        subprocess.run(publish, env=alice.environment, check=True, timeout=COMMAND_TIMEOUT)
        with run_script(alice, inbound):
            [reading] = map(json.loads, wait_until(lambda: history(alice, "sensors")))
        assert (reading["topic"], reading["payload"]) == ("sensors/attic", "21.5\ndry")
        assert reading["tst"]

        with run_script(alice, f"mosquitto_sub -i heater -t commands >{received}"), run_script(alice, outbound):
            wait_for_log("Sending SUBACK to heater")
            alice.run_ok("send", "commands", "heat on")
            wait_until(lambda: received.read_text() == "heat on\n")
