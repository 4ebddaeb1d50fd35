"""A household's server under systemd, on a stock host and behind real TLS. Browsers and senders are on another."""

import asyncio
import re
import shlex
from pathlib import Path

import pytest

from tests.support.household import COMMANDS, Deployment, walk_through
from tests.support.push_service import PushService
from tests.system.deploy.hosts import OPERATOR_ADDRESS
from tests.system.deploy.server import ADDRESS, Server
from tests.system.deploy.test_services import BACKUPS as BACKUP_GUIDE
from tests.system.deploy.test_services import CHAT, install_package
from tests.system.deploy.test_whole_server import SERVER_GUIDE

pytestmark = [pytest.mark.deploy, pytest.mark.timeout(3600)]

BACKUPS = "/srv/backups"
ADD_DISK = f"mkdir {BACKUPS} && echo 'tmpfs {BACKUPS} tmpfs mode=1777' >>/etc/fstab && mount {BACKUPS}"


class UserService(Deployment):
    origin = CHAT
    outside_address = OPERATOR_ADDRESS
    shares_disk = False
    copy_command = f"rsync -a alice@chat.example.org:{BACKUPS}/ unibus-backups"
    commands = COMMANDS | {"system's Caddy": "caddy run --environ"}
    _push_authority: str

    def __init__(self, host: Server, repository: Path, directory: Path) -> None:
        self.authority = host.authority
        self._host = host
        self._repository = repository
        self._directory = directory

    def start(self, push_service: PushService, ping_url: str) -> str:
        self._push_authority = push_service.ca.read_text()
        self._prepare_host()
        setting = f"UNIBUS_UI_FLAGS=--push-service={push_service.url}"  # those of real browsers are built in
        self._host.as_alice(f"mkdir -p -m 700 .config/unibus && echo {setting} >.config/unibus/server.env")
        install = SERVER_GUIDE["As a service"][0].replace("home.example.org", "chat.example.org")
        output = self._host.as_alice(f"{install} --backups {BACKUPS} --ping-url {ping_url}")
        (link,) = re.findall(r"\S+#setup=\S+", output)
        return str(link)

    def execute(self, *command: str) -> str:
        return self._host.as_alice(shlex.join(command))

    def read_log(self) -> str:
        return self._host.as_root("journalctl --output cat --identifier unibus-server --identifier caddy")

    def is_healthy(self) -> bool:
        return self._host.as_alice("unibus service status >&2; echo $?") == "0\n"

    def list_processes(self) -> str:
        return self._host.as_root("ps -eww -o pid,args")

    def send_signal(self, pid: int, number: int) -> None:
        self._host.as_root(f"kill -{number:d} {pid}")

    def restart_machine(self) -> None:
        self._host.hosts.reboot("vps", power_cut=True)

    def lose_disk_and_restore(self, recovery_code: str) -> None:
        hosts = self._host.hosts
        ssh = f"ssh -F {hosts.ssh_config} -o HostKeyAlias={ADDRESS}"
        self._host.as_operator(f"cd {self._directory} && RSYNC_RSH='{ssh}' {self.copy_command}")
        hosts.replace("vps")
        self._host = Server(hosts, self._repository, self._directory)
        self._prepare_host()
        self._host.as_operator(f"rsync -rp -e '{ssh}' {self._directory}/unibus-backups alice@{ADDRESS}:")
        restore = BACKUP_GUIDE["Restore a whole server"][0]
        output = self._host.as_alice(f"echo {recovery_code} | {restore} --yes 2>&1")
        assert "#setup=" not in output

    def _prepare_host(self) -> None:
        install_package(self._host)
        self._host.as_root(ADD_DISK)
        self._host.as_root("usermod -p '*' alice")  # sshd refuses a locked account
        certificate = shlex.quote(self._push_authority)
        self._host.as_root(f"echo {certificate} >/usr/local/share/ca-certificates/push.crt && update-ca-certificates")


def test_household(server: Server, origin: Path, tmp_path: Path) -> None:
    service = UserService(server, origin, tmp_path)
    try:
        with server.hosts.join_network(server.hosts_file):
            asyncio.run(walk_through(service, tmp_path))
    finally:
        print(service.read_log())  # noqa: T201 - shown on failure
