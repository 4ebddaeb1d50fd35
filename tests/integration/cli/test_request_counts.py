"""How many HTTP requests the common commands make. Each begins with two: the bus's description and the directory."""

import re
from pathlib import Path
from urllib.request import urlopen

import pytest

from tests.support import forkserver
from tests.support.builders import identity
from tests.support.bus import RunningBus, run_bus_sync
from tests.support.cli import CliUser


def count_requests(daemon: RunningBus) -> int:
    with urlopen(f"{daemon.url}/metrics") as response:  # noqa: S310 - loopback
        counts = re.findall(rb'^unibus_http_requests_total\{route="/v1/.* (\d+)\.0$', response.read(), re.MULTILINE)
    return sum(map(int, counts))


@pytest.mark.slow
def test_commands_repeat_no_request(tmp_path: Path) -> None:
    limits = {
        "user add bob bob.card": 4,  # a write is read back
        "user invite": 4,
        "user list": 2,
        "room create ops": 5,
        "room add ops bob": 7,
        "room list": 5,
        "room show ops": 4,
        "send ops hello": 5,
        "send ops": 7,  # after connecting to NATS, both logs are fetched again
        "tail ops --no-follow": 7,
        "delete ops 1.0 --yes": 9,
        "queue submit ops --queue q --timeout 0 job": 7,
        "request ops bob hello": 7,
        "blob put ops bob.card": 10,  # after the upload, too
        "room remove ops bob": 7,
        "user revoke bob": 9,
        "device add spare --file spare.nk": 6,
        "device revoke spare --yes": 12,  # the last three are for the review
    }
    excess = {}
    with run_bus_sync(tmp_path) as daemon:
        ada = CliUser(tmp_path / "ada", daemon.url)
        # On a busy machine, a command can take so long that it rightly fetches a log again.
        ada.environment[forkserver.MAX_LOG_AGE] = "500"
        ada.run_ok("init", "ada", "--token-file", str(daemon.data_dir / "bootstrap-token"))
        ada.write("bob.card", identity("bob").card())
        for command, limit in limits.items():
            before = count_requests(daemon)
            result = ada.run(*command.split(), stdin=b"line\n")
            assert result.status == {"queue": 124, "request": 1}.get(command.split()[0], 0), result
            if not 2 <= (count := count_requests(daemon) - before) <= limit:
                excess[command] = count
    assert excess == {}
