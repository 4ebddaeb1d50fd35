"""Runs on a cluster's nodes, as root: `python3 -m unibus.deploy.node_installer VERB PATH [BUNDLE]`.

`install` builds the uploaded release as `PATH/deployed`, and leaves new settings in `PATH/pending`. Both take effect
only with `start`, so a node that reboots before its turn runs what it ran before. Each verb can be
repeated after an interruption. Needs only the standard library, and never contacts a package index.
"""

import contextlib
import os
import shutil
import sys
import time
from pathlib import Path

from unibus._util.files import rename_durably, write_new
from unibus.deploy import release
from unibus.deploy.cluster import bundle, layout
from unibus.deploy.cluster.host_facts import DATA_DIR, SERVICE, UNIT_PATH
from unibus.errors import InvalidInputError, UnibusError

_DATA = Path(DATA_DIR)
_ADD_USER = f"id unibus || useradd --system --user-group -d {DATA_DIR} --no-create-home -s /usr/sbin/nologin unibus"
_CHECK_BROKER = """\
import asyncio, sys
from unibus._errors import StartupError
from unibus.server.broker.process import binary
try:
    asyncio.run(binary.check_version(binary.find(None)))
except StartupError as error:
    sys.exit(f"{error.message}; in a cluster, replace or remove cluster/nats-server")
"""


def install(path: Path, bundle_id: str) -> None:
    """Install the upload in `path`/incoming. Reloads the certificates, but never starts or stops the service."""
    incoming = path / "incoming"
    files = incoming / "files"
    rekey = incoming / "rekey"
    release.run_step("creating the user unibus", ["sh", "-c", _ADD_USER])
    new = bundle.build_release(incoming / "bundle", bundle_id, path)
    as_service = ["setpriv", "--reuid=unibus", "--regid=unibus", "--clear-groups"]
    release.run_step("running the release as unibus", [*as_service, new / "bin/python", "-I", "-c", _CHECK_BROKER])

    # From here on, `switch_back` undoes only what the next start changes.
    release.confirm(path)
    (path / release.PREVIOUS).unlink(missing_ok=True)
    for name in ("replaced", "pending"):
        shutil.rmtree(path / name, ignore_errors=True)
    for target in _settings_files(path):
        if _differs(files / target.name, target):
            _copy(files / target.name, path / "pending" / target.name)
    release.set_link(path, "deployed", new)
    if any((path / name).exists() and _differs(files / name, path / name) for name in layout.SHARED_SECRETS):
        rekey.touch()  # outlives an interruption, after which the files no longer differ
    for file in layout.node_files("")[1:]:  # all but cluster.env
        _copy(files / file.remote, path / file.remote, secret=file.secret)
    if not (release.runs(path / release.CURRENT) and (path / "installed").exists()):  # there is nothing to go back to
        _switch(path)
        _stamp(path / "installed")
        shutil.rmtree(path / "pending", ignore_errors=True)
    if rekey.exists():
        _stamp(path / "rekeyed", path / "installed")
    else:  # even if a restart follows, since a restarted node cannot join peers whose certificates have expired
        release.run_step("reloading", ["sh", "-c", f"! systemctl is-active {SERVICE} || systemctl reload {SERVICE}"])
    os.sync()
    shutil.rmtree(incoming)


def start(path: Path) -> None:
    """Switch to what was deployed, enable the service and restart it. Switch back if it does not become ready."""
    switched = _switch(path)
    _systemctl("enable", SERVICE)
    try:
        _systemctl("restart", SERVICE)
    except InvalidInputError as error:
        sys.exit(f"the node did not start{f'; {switch_back(path)}' if switched else f': {error.message}'}")
    release.confirm(path)
    shutil.rmtree(path / "pending", ignore_errors=True)
    release.prune(path)
    sys.stdout.write("switched" if switched else "")


def switch_back(path: Path) -> str:
    """Return to the release and settings from before the last switch, and describe the outcome. Changes no data."""
    replaced = [target for target in _settings_files(path) if (path / "replaced" / target.name).exists()]

    def restart() -> None:
        if not release.find_previous(path):  # otherwise the switch has failed, and the release keeps its settings
            for target in replaced:
                _copy(target, path / "pending" / target.name)
                _copy(path / "replaced" / target.name, target)
        _systemctl("daemon-reload")
        _systemctl("restart", SERVICE)

    try:
        if release.find_previous(path):
            release.switch_back(path, _DATA, lambda: _systemctl("stop", SERVICE), restart)
        elif replaced:
            restart()
        else:
            return "there is no previous release to go back to"
    except UnibusError as error:
        return error.message
    return "the node is back on its previous release and settings"


def _switch(path: Path) -> bool:
    """Apply the deployed release and the pending settings. Return False if the node has already started with them."""
    deployed = path / (path / "deployed").readlink()
    pending = path / "pending"
    if release.find(path) == deployed and not pending.exists():
        return False
    pending.mkdir(exist_ok=True)  # until the node has started
    for target in _settings_files(path):
        if (pending / target.name).exists() and _differs(pending / target.name, target):
            with contextlib.suppress(FileNotFoundError):
                _copy(target, path / "replaced" / target.name)
            _copy(pending / target.name, target)
    release.switch(path, deployed, _DATA)
    _systemctl("daemon-reload")
    return True


def _settings_files(path: Path) -> tuple[Path, Path]:
    return path / "cluster.env", Path(UNIT_PATH)


def _differs(source: Path, target: Path) -> bool:
    return not target.is_file() or source.read_bytes() != target.read_bytes()


def _copy(source: Path, target: Path, *, secret: bool = False) -> None:
    """Replace `target` atomically, with its owner and permissions already set."""
    partial = target.with_name(f".new-{target.name}")
    content = source.read_bytes()
    target.parent.mkdir(exist_ok=True)
    partial.unlink(missing_ok=True)
    write_new(partial, content, mode=0o600 if secret else 0o644)
    if secret:
        shutil.chown(partial, "unibus", "unibus")
    rename_durably(partial, target)


def _stamp(*markers: Path) -> None:
    for marker in markers:
        marker.touch()
    time.sleep(1)  # these times are compared with the service's start, in whole seconds


def _systemctl(*arguments: str) -> None:
    release.run_step(f"systemctl {arguments[0]}", ["systemctl", *arguments])


if __name__ == "__main__":
    os.umask(0o022)
    os.chdir("/")
    _verb = sys.argv[1]
    _path = Path(sys.argv[2])
    try:
        with release.lock(_path):
            if _verb == "install":
                install(_path, sys.argv[3])
            elif _verb == "start":
                start(_path)
            else:
                sys.stdout.write(switch_back(_path))
    except (UnibusError, OSError) as _error:
        sys.exit(str(_error))
