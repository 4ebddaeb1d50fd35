"""The test hosts' root file system: stock Debian 12, with Python 3.15 beside Debian's own older Python.

A directory of wheels stands in for a package index. All three are downloaded once and cached. Delete `CACHE` to get
the latest packages.
"""

import os
import re
import shutil
import subprocess
import sys
import tomllib
from collections.abc import Callable
from functools import cache
from hashlib import sha256
from itertools import product
from pathlib import Path

from filelock import FileLock
from platformdirs import user_cache_path

from tests.support.paths import ROOT
from unibus.deploy.cluster.bundle import ARCHITECTURES, PLATFORMS, PYTHON, PYTHON_VERSION
from unibus.deploy.pins import runtime_pins

CACHE = user_cache_path("unibus-tests")
MOUNT = "/var/cache/downloads"
"""Where the hosts see `CACHE`."""
PACKAGES = (
    "age,ca-certificates,caddy,curl,dbus,dbus-user-session,git,iproute2,libpam-systemd,make,openssh-client,"
    "openssh-server,openssl,pebble,pipx,procps,python3-venv,restic,rsync,sudo,systemd,systemd-sysv"
)
_EMULATED_PACKAGES = "dbus,openssh-server,python3-venv,rsync,systemd,systemd-sysv"  # few, because emulation is slow
PYTHON_PREFIX = "/opt/python"
REPLACE_PYTHON = f"cd {PYTHON_PREFIX}/bin && mv {PYTHON} replacement && ln -sf $PWD/replacement /usr/local/bin/{PYTHON}"
"""Moves a host's Python 3.15, as reinstalling it can. The releases that were built with it no longer start."""
EMULATE_SCRIPT = """\
formats=/proc/sys/fs/binfmt_misc
mountpoint -q $formats || mount -t binfmt_misc binfmt_misc $formats
[ -e $formats/qemu-aarch64 ] || cat /usr/lib/binfmt.d/qemu-aarch64.conf >$formats/register
"""
"""Lets arm64 programs run, with Debian's qemu-user-static. Run it in a mount namespace, whose end undoes it."""
_ADAPT_UNITS_SCRIPT = """\
drop_ins="{root}/etc/systemd/system/service.d"
mkdir "$drop_ins"
printf '[Service]\\nLoadCredential=\\nPrivateIPC=no\\nPrivateUsers=no\\n' >"$drop_ins/qemu.conf"
"""
"""Turns off the settings whose namespaces qemu cannot create."""


@cache
def get_root(architecture: str = "amd64") -> Path:
    """Return the root file system for amd64 or arm64. It must not be modified."""
    packages = PACKAGES if architecture == "amd64" else _EMULATED_PACKAGES

    def create(root: Path) -> None:
        command = ["/usr/sbin/debootstrap", f"--arch={architecture}", "--variant=minbase", f"--include={packages}"]
        if architecture != "amd64":
            command = ["unshare", "--mount", "sh", "-e", "-c", f'{EMULATE_SCRIPT}"$@"', "emulate", *command]
        subprocess.run([*command, "bookworm", str(root)], check=True)
        shutil.rmtree(root / "var/cache/apt/archives")

    return _get_cached("root" if architecture == "amd64" else architecture, packages, create)


@cache
def get_wheels() -> Path:
    """Return a directory with the runtime dependencies for every supported CPU, the build backend and pip."""
    return _download_wheels((ROOT / "pyproject.toml").read_text(), (ROOT / "requirements.lock").read_text())


def add_wheels_script(commit: str) -> str:
    """Return a script after which a host's pip also finds the versions that an earlier commit pins."""

    def read(name: str) -> str:
        return subprocess.check_output(["git", "show", f"{commit}:{name}"], cwd=ROOT, text=True)  # noqa: S607 - on PATH

    wheels = _download_wheels(read("pyproject.toml"), read("requirements.lock"))
    return f"sed -i '/^find-links/s|$| {MOUNT}/{wheels.name}|' /etc/pip.conf"


def _download_wheels(pyproject: str, lock: str) -> Path:
    settings = tomllib.loads(pyproject)
    pins = runtime_pins(lock, settings["project"]["dependencies"])
    requirements = "\n".join(pin.to_requirement() for pin in pins)
    versions = re.findall(r"Programming Language :: Python :: (3\.\d+)", pyproject)

    def create(wheels: Path) -> None:
        download = [sys.executable, "-m", "pip", "download", "--quiet", "--dest", str(wheels)]
        for architecture, python in product(ARCHITECTURES, versions):
            platforms = [f"--platform={name}_{architecture}" for name in PLATFORMS]
            target = ["--only-binary=:all:", f"--python-version={python}", *platforms]
            subprocess.run(
                [*download, *target, "--no-deps", "-r", "/dev/stdin"], input=requirements.encode(), check=True
            )
        subprocess.run(
            [*download, *settings["build-system"]["requires"], "editables", "pip", "setuptools", "wheel"], check=True
        )

    return _get_cached("wheels", f"{ARCHITECTURES} {versions} {requirements}", create)


@cache
def get_python_layer(architecture: str = "amd64") -> Path:
    """Return the files that add conda-forge's Python 3.15 to a root file system. Needs micromamba."""

    def create(layer: Path) -> None:
        prefix = layer / PYTHON_PREFIX.lstrip("/")
        platform = {"amd64": "linux-64", "arm64": "linux-aarch64"}[architecture]
        options = [f"--prefix={prefix}", f"--relocate-prefix={PYTHON_PREFIX}", f"--platform={platform}"]
        command = ["micromamba", "create", "--quiet", "--yes", "--override-channels", "-c", "conda-forge", *options]
        environment = os.environ | {"CONDA_OVERRIDE_GLIBC": "2.36"}  # Debian 12's, which is not detected for arm64
        subprocess.run([*command, f"python={PYTHON_VERSION}"], env=environment, check=True)
        (prefix / "ssl/cert.pem").unlink()  # other builds of Python trust the system's certificate authorities
        (prefix / "ssl/cert.pem").symlink_to("/etc/ssl/certs/ca-certificates.crt")
        (layer / "usr/local/bin").mkdir(parents=True)
        (layer / "usr/local/bin" / PYTHON).symlink_to(f"{PYTHON_PREFIX}/bin/{PYTHON}")

    return _get_cached("python", f"{PYTHON_VERSION} {architecture}", create)


def mount_script(root: str, architecture: str = "amd64") -> str:
    """Return a script that mounts a copy-on-write copy of the image at `root`, with its changes in `root`.upper."""
    layers = f"{get_python_layer(architecture)}:{get_root(architecture)}"
    script = f"""\
mkdir -p "{root}" "{root}.upper" "{root}.work"
mount -t overlay overlay -o "lowerdir={layers},upperdir={root}.upper,workdir={root}.work" "{root}"
mount --mkdir --bind -o ro "{CACHE}" "{root}{MOUNT}"
printf '[global]\\nno-index = yes\\nfind-links = {MOUNT}/{get_wheels().name}\\n' >"{root}/etc/pip.conf"
"""
    if architecture != "amd64":
        script += EMULATE_SCRIPT + _ADAPT_UNITS_SCRIPT.format(root=root)
    return script


def _get_cached(kind: str, key: str, create: Callable[[Path], None]) -> Path:
    path = CACHE / f"{kind}-{sha256(key.encode()).hexdigest()[:12]}"
    CACHE.mkdir(parents=True, exist_ok=True)
    with FileLock(CACHE / f"{kind}.lock"):
        if not path.exists():
            partial = path.with_suffix(".part")
            shutil.rmtree(partial, ignore_errors=True)
            partial.mkdir(mode=0o755)
            create(partial)
            partial.rename(path)
    return path
