"""Follows the guide "Provision and maintain a fleet", on any kind of machines."""

import json
import re
import shlex
from typing import Protocol

from tests.support.paths import ROOT
from tests.support.polling import wait_until

GUIDE = ROOT / "docs/how-to/provision.md"
EXAMPLES = ROOT / "examples/fleet"
TIMEOUT = 120.0  # seconds


class Fleet(Protocol):
    """Alice's machine, which has the examples, and the machine web-1. Each script must succeed."""

    url: str

    def as_admin(self, script: str) -> str: ...

    def on_machine(self, script: str) -> str: ...

    def in_container(self, script: str) -> None:
        """Run a script without a home directory, with the key of `ci` in /run/secrets."""

    def install_worker(self, script: str) -> None: ...

    def reimage(self) -> None:
        """Stop web-1, and replace it with a machine that has only unibus."""


def follow_guide(fleet: Fleet) -> None:
    """Run every block before the section on upgrades, and check what the guide promises."""
    text = GUIDE.read_text().partition("## Upgrade without SSH")[0].replace("http://192.168.1.20:8470", fleet.url)
    blocks = re.findall(r"^```sh\n(.*?)^```$", text, re.MULTILINE | re.DOTALL)
    provision_listing, provision, deliver, save, job, obey_listing, install, command, retire = blocks
    assert provision_listing == (EXAMPLES / "provision.sh").read_text()
    assert obey_listing == (EXAMPLES / "obey.sh").read_text()

    def set_up_machine() -> str:
        bus = re.findall(r"^bus +(\S+)$", fleet.as_admin(deliver), re.MULTILINE)[0]
        fleet.on_machine(save.replace("=BUS_ID", f"={bus}"))
        fleet.on_machine(f"printf %s {shlex.quote(obey_listing)} >obey.sh")
        fleet.install_worker(install)
        return str(bus)

    def read_reports() -> list[tuple[str, str]]:
        lines = fleet.as_admin("unibus --json tail fleet --since start --no-follow").splitlines()
        return [(message["handle"], message["text"]) for message in map(json.loads, lines)]

    def wait_for_idle_worker() -> None:
        show = command.splitlines()[-1]
        wait_until(lambda: "0 waiting, 0 running, 0 failed" in fleet.as_admin(f"{show} || true"), show, TIMEOUT)

    fleet.as_admin("unibus recovery new --file recovery-code")
    assert "web-2 is already in commands as member" in fleet.as_admin(provision)
    fleet.as_admin("unibus send commands 'from before the first start'")
    bus = set_up_machine()
    fleet.in_container(job.replace("=BUS_ID", f"={bus}"))
    wait_for_idle_worker()
    fleet.as_admin(command)
    wait_for_idle_worker()

    fleet.reimage()
    assert "1 waiting" in fleet.as_admin(command)
    set_up_machine()
    wait_for_idle_worker()
    reports = read_reports()
    assert [handle for handle, _ in reports] == ["web-1", "ci", "web-1", "web-1", "web-1"]
    assert len({text for _, text in reports}) == 4  # each command ran once

    fleet.as_admin(retire)
    assert fleet.as_admin("ls keys") == "ci.nk\n"
    for room in ("fleet", "commands"):
        assert json.loads(fleet.as_admin(f"unibus --json room show {room}"))["members"].keys() == {"alice", "ci"}
