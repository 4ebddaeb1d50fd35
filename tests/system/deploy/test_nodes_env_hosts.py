"""Clusters with unusual `nodes.env` files start under the real unit."""

import os
import sys
from pathlib import Path

import pytest

from tests.support.polling import wait_until
from tests.system.deploy.checkout import CLUSTER, POSTURE, Operator
from tests.system.deploy.hosts import HostAddresses, Hosts
from unibus.crypto.nkeys import SigningKey, encode_seed

pytestmark = [pytest.mark.deploy, pytest.mark.timeout(900)]

SCALE_WITH_STOCK_CLIENT = """\
import asyncio, ssl, sys
import nats

async def main(url, seed):
    tls = ssl.create_default_context(cafile="deploy/tls/ca.crt")
    client = await nats.connect(url, tls=tls, nkeys_seed_str=seed, allow_reconnect=False)
    jetstream = client.jetstream(timeout=30)
    for stream in await jetstream.streams_info():
        await jetstream.update_stream(stream.config, num_replicas=3)
    await client.close()

asyncio.run(main(*sys.argv[1:]))
"""


def test_port_443_no_wireguard_and_an_operator_key(source: Path, tmp_path: Path) -> None:
    addresses = {f"n{number}": HostAddresses(f"10.88.0.{number}") for number in (1, 2, 3)}
    key = SigningKey.from_seed(os.urandom(32))
    settings = ("HTTP_PORT=443", "KV_REPLICAS=1", f"NATS_OPERATOR={key.public}")
    with Hosts(tmp_path / "hosts", addresses) as hosts:
        operator = Operator(tmp_path, source, hosts)
        operator.copy_release(source)
        operator.generate_files(*settings)
        operator.deploy_and_roll()
        operator.create_bus("n1", "https://10.88.0.1")
        status = hosts.run_on("n1", "cat /proc/$(systemctl show -P MainPID membershipd-cluster)/status")
        assert "CapBnd:\t0000000000000400\n" in status  # only CAP_NET_BIND_SERVICE

        operator.generate_files(*settings, "NATS_PORT=993")
        operator.deploy_and_roll()
        assert "not highly available" in operator.run_error(f"{POSTURE} --require-ha")
        (tmp_path / "scale.py").write_text(SCALE_WITH_STOCK_CLIENT)
        # nats-py needs the package nkeys for this, which only the development environment has.
        scale = (sys.executable, tmp_path / "scale.py", "tls://10.88.0.2:993", encode_seed("U", key.seed))
        hosts.run("env", "-C", operator.checkout, *scale).check_returncode()
        wait_until(lambda: operator.run(f"{POSTURE} --require-ha").returncode == 0, "three replicas", 60)
        assert "hello" in operator.read_first_message("https://10.88.0.3:443")


def test_two_ipv6_nodes(source: Path, tmp_path: Path) -> None:
    """Two is the smallest number of nodes that `nodes.env` accepts."""
    addresses = {"n1": HostAddresses("fd88::1", "fd99::1"), "n2": HostAddresses("fd88::2", "fd99::2")}
    with Hosts(tmp_path / "hosts", addresses) as hosts:
        operator = Operator(tmp_path, source, hosts)
        operator.copy_release(source)
        operator.generate_files()
        operator.deploy_and_roll()
        operator.create_bus("n1", "https://[fd88::1]:8470")
        assert operator.run_ok(f"{CLUSTER} roll --all --yes").stdout.count("HUMAN") == 2
        operator.wait_healthy()
        assert "hello" in operator.read_first_message("'https://[fd88::2]:8470'")
