"""examples/dev-bus.sh can be run again, and keeps everything in one folder."""

import signal
from pathlib import Path

from tests.support.cli import UNIBUS, CliUser
from tests.support.paths import ROOT
from unibus.deploy.ports import free_ports

SCRIPT = str(ROOT / "examples/dev-bus.sh")


def test_script_continues_with_the_same_bus(tmp_path: Path) -> None:
    shell = CliUser(tmp_path / "ada's project", program=Path("/bin/sh"))
    port, nats_port = free_ports(2)
    shell.environment |= {
        "PATH": f"{UNIBUS.parent}:/usr/bin:/bin",
        "DEV_BUS_PORT": str(port),
        "DEV_BUS_NATS_PORT": str(nats_port),
        "UNIBUS_PROFILE": "production",
    }

    def run(*arguments: str) -> str:
        result = shell.finish(shell.start(*arguments))
        assert result.status == 0, result
        return result.out

    def start():
        script = shell.start(SCRIPT, "orders", "shop")
        assert b"The bus is ready" in script.stdout.readline(), shell.finish(script)
        return script

    script = start()
    run("-c", ". dev-bus/env && unibus --profile shop send orders kept")
    script.send_signal(signal.SIGINT)
    shell.finish(script)

    script = start()
    run(SCRIPT, "orders", "billing")  # while the bus runs
    assert run("-c", ". dev-bus/env && unibus --profile billing tail orders --no-follow --raw") == "kept\n"
    script.terminate()
    shell.finish(script)
    assert [path.name for path in shell.home.iterdir()] == ["dev-bus"]
