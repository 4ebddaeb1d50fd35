"""The nightly backup on a small disk."""

import json
from pathlib import Path

import pytest

from tests.support.polling import wait_until
from tests.system.deploy.server import Server
from tests.system.deploy.test_services import RELEASES, install_package, status

pytestmark = [pytest.mark.deploy, pytest.mark.timeout(2400)]

NIGHT = "sleep 1 && systemctl --user start unibus-backup"  # a file's name has whole seconds
SMALL_DISK = f"""\
set -e
mount -t tmpfs -o size=400M tmpfs /srv
runuser -l alice -c 'mkdir -p backups {RELEASES}/local_files'
for path in /var/tmp /home/alice/backups /home/alice/.local/share/unibus/local_files; do
    install -d -o alice -m 700 /srv/$(basename $path) && mount --bind /srv/$(basename $path) $path
done
chmod 1777 /var/tmp
loginctl enable-linger alice
"""
FILL = """\
good=$(ls backups/bus-*)
for days in $(seq 29); do
    [ $(df -m --output=avail backups | tail -1) -lt 40 ] ||
        cp $good backups/bus-$(date -ud "$days days ago" +%Y%m%dT030000Z).backup.age
done
"""


def test_small_disk_and_failures(server: Server) -> None:
    def list_files(kind: str = "bus") -> list[str]:
        return [name for name in server.as_alice("ls backups").split() if name.startswith(kind)]

    def list_problems() -> list[str]:
        lines = server.as_alice("unibus --json pending").splitlines()
        return [json.loads(line)["text"].partition(":")[0] for line in lines]

    install_package(server)
    server.as_root(SMALL_DISK)
    for command in (
        "service install --tls auto",
        f"--url https://127.0.0.1:8470 --ca {RELEASES}/local_files/tls/ca.crt init alice"
        f" --token-file {RELEASES}/local_files/bootstrap-token",
        "room create ops",
        "blob put ops data",
        "service install backup --encrypt-to recipients.txt",
    ):
        server.as_alice(f"head -c 20M /dev/urandom >data && unibus {command}")
    (first,) = list_files()
    server.as_alice(FILL)
    wait_until(lambda: "disk space is low" in server.as_alice("unibus --json pending"), "the node's warning")
    full = list_files()
    assert 15 < len(full) < 30

    server.as_alice(f"echo partial >backups/.{first}.part && mkdir /var/tmp/unibus-nightly-x")  # a power failure's
    server.as_alice(f"ln -s ~/.config/unibus/identity.nk {RELEASES}/local_files/tls/stolen")  # as a hostile node can
    server.as_alice(f"{NIGHT} && [ ! -e backups/.{first}.part ] && [ ! -e /var/tmp/unibus-nightly-x ]")
    kept = list_files()
    assert (len(kept) < len(full), kept[0], kept[-2]) == (True, full[0], first)
    _first_state, state = list_files("services")
    names = server.as_alice(f"age -d -i backup.key backups/{state} | tar -t").split()
    assert {"services.json", "tls/ca.key", "config/identity.nk", "config/profiles/backup.nk"} <= set(names)
    assert "tls/stolen" not in names
    assert [name for name in names if ".cache" in name or Path(name).suffix == ".lock"] == []
    wait_until(lambda: "nothing that needs you" in server.as_alice("unibus pending"), "a healthy node")
    server.as_alice(f"head -c 20M /dev/urandom >data && unibus blob put ops data && {NIGHT} && {NIGHT}")

    # Something else takes the disk, so the backups make way, except for the last one.
    last = list_files()[-1]
    server.as_alice(f"cd backups && rm {' '.join(list_files()[:-2])}")
    server.as_root("fallocate -l $(($(df -B1 --output=avail /srv | tail -1) - 40000000)) /srv/filler")
    server.fail_as_alice(NIGHT)
    assert list_files() == [last]
    assert "free up disk space" in server.as_root("journalctl -t unibus-backup")
    assert "The nightly backup failed" in server.as_alice("unibus pending")
    server.as_root("rm /srv/filler")

    server.fail_as_alice(f"echo damaged >.config/unibus/profiles/other.json && {NIGHT}")
    assert len(list_files()) == 2
    server.as_alice(f"rm .config/unibus/profiles/other.json && {NIGHT}")
    remaining = ["The space for files is running out"]  # the two files take 40 of alice's 50 MiB
    wait_until(lambda: list_problems() == remaining, "the end of the backup's problem")
    server.as_alice(f"date -d '9 days ago' +%s >{RELEASES}/local_files/last-backup")
    assert "The backup is overdue" in server.as_alice("unibus pending")

    server.as_alice(NIGHT)
    assert (len(list_files()), len(list_files("services")), status(server)["backup"]["state"]) == (4, 3, "scheduled")

    omitted = {"version": 1, "bus": "", "names": {"id": "fleet"}, "new_names": [], "new_since": 0}
    server.as_alice(f"echo '{json.dumps(omitted)}' >{RELEASES}/omitted-rooms.json")
    assert "waiting jobs and open alerts of fleet" in server.as_alice("unibus service status 2>&1")
    server.as_alice(f"{NIGHT} && [ ! -e {RELEASES}/omitted-rooms.json ]")
