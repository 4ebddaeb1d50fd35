"""A stock host that 0.1.0 installed goes back only after a failed upgrade. Run by `make test-compat`."""

import json

import pytest

from tests.support.polling import wait_until
from tests.system.deploy.server import Server
from tests.system.deploy.test_services import (
    BREAK_GATEWAY,
    GUIDE,
    browse,
    build_first_release,
    build_wheel,
    install_package,
    send_alert,
    status,
    wait_for_release,
)

pytestmark = [pytest.mark.release, pytest.mark.timeout(2400)]


def test_upgrade_keeps_phones_and_tokens(server: Server) -> None:
    def pair(name: str) -> None:
        code = json.loads(server.as_alice(f"unibus --json ui pair {name}"))["code"]
        wait_until(lambda: browse(server, name, "pair", f"-X POST -H 'X-Pairing-Code: {code}'") == "{}", name)
        phones.append(name)

    def check(word: str) -> str:
        """Use every service, token and phone, and return the release that they run."""
        release = wait_for_release(server)
        for index, token in enumerate(tokens):
            send_alert(server, token, f"{word}-{index}")
        wait_until(lambda: all('"ready"' in browse(server, name, "events") for name in phones), "the phones", 120)
        server.as_alice("sleep 1 && systemctl --user start unibus-backup")  # a file's name has whole seconds
        assert set(status(server)) == {"node", "gateway", "echo", "ui", "backup"}
        return release

    install_package(server)
    server.as_alice(f"pipx install --force {build_first_release(server)}")
    *commands, backup = GUIDE["Set up a server"]
    tokens, phones = [[server.as_alice(command) for command in commands][2].strip()], list[str]()
    server.as_alice(f"{backup} --encrypt-to recipients.txt && unibus recovery new --file code")
    server.as_alice("unibus service install ui --domain chat.example.org --on-bus-host")
    for name in "stolen", "pixel":
        pair(name)
    old = check("installed")
    assert old.startswith("0.1.0-")

    server.as_alice("pipx install --force first/*.whl")
    output = server.fail_as_alice("unibus gateway token add nas --write ops --expect 1h")
    assert "first run unibus service upgrade" in output
    output = server.fail_as_alice(f"unibus service upgrade {build_wheel(server, 'broken', BREAK_GATEWAY)}")
    assert f"went back to {old}" in output
    assert check("went-back") == old

    server.as_alice("cp first/*.whl . && " + " && ".join(GUIDE["Upgrade"]))
    tokens.append(server.as_alice("unibus gateway token add later --write ops").strip())
    pair("tablet")
    server.as_alice(f"unibus ui unpair {phones.pop(0)}")
    server.as_alice("unibus send ops --firing disk --title 'Disk full' 'no space'")
    assert (new := check("upgraded")) != old

    assert "cannot go back to 0.1.0" in server.fail_as_alice("unibus service rollback")
    server.hosts.reboot("vps")
    assert check("rebooted") == new
    assert "signed-out" in browse(server, "stolen", "events")
    assert "Disk full" in server.as_alice("unibus pending")
