"""Secrets with real owners and read-only mounts, read by a user id that has no account. Needs root."""

import os
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from unibus.client._config.identity_file import new_identity

# Privileges are dropped after the imports, because the checkout may be private.
_PROGRAM = """
import os, sys, platformdirs
from pathlib import Path
from unibus.client._config.identity_file import state_path
from unibus.crypto.identity import IdentityKeys
IdentityKeys.from_secret(bytes(32))  # cryptography imports lazily
os.setgid(4321)
os.setuid(int(sys.argv[1]))
print(state_path(Path("secrets/identity")))
"""


@pytest.mark.parametrize(
    ("uid", "owner", "mode", "mount", "error"),
    [
        (4321, 0, 0o440, "rw", None),
        (0, 0, 0o644, "ro", None),
        (4321, 4321, 0o644, "ro", "can be read by others"),
        (4321, 1000, 0o640, "rw", "anyone could have put it there"),
    ],
)
def test_mounted_identity(uid: int, owner: int, mode: int, mount: str, error: str | None) -> None:
    with TemporaryDirectory(dir="/tmp") as home:
        target = Path(home, "secrets/..data/identity")  # Kubernetes and certbot both use symbolic links
        identity = new_identity(target)
        Path(home, "secrets/identity").symlink_to("..data/identity")
        for directory in target.parents[:3]:
            directory.chmod(0o755)
        os.chown(target, owner, 4321)
        target.chmod(mode)
        script = f'mount --bind -o {mount} secrets secrets && exec "$@"'
        command = ["unshare", "--mount", "sh", "-c", script, "sh", sys.executable, "-c", _PROGRAM, str(uid)]
        result = subprocess.run(command, cwd=home, env={"HOME": home}, capture_output=True, text=True, check=False)
    if error:
        assert error in result.stderr
    else:
        assert result.stdout == f"{home}/.local/state/unibus/{identity.device.nkey}.state\n", result.stderr
