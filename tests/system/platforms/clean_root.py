"""A Debian root in place of the Dockerfile's base image, so that no registry is needed."""

import re
import subprocess
from pathlib import Path

from tests.support.paths import ROOT
from tests.system.deploy.image import get_python_layer

DOCKERFILE = (ROOT / "Dockerfile").read_text().replace("\\\n", "")
TOOLS = ROOT / "build" / "container-tools" / "bin"
"""conda-forge's builds of Caddy and Traefik, which stand in for their makers' images."""
(_SUITE,) = re.findall(r"FROM python:[\d.]+-slim-(\w+)", DOCKERFILE)
_BASE = ROOT / "build" / f"base-image-{_SUITE}"


def clean_root() -> Path:
    """Return Debian's minimum with Python and the Dockerfile's packages. It is kept between runs, like a layer."""
    if not _BASE.exists():
        (packages,) = re.findall(r"--no-install-recommends ([^&]+)", DOCKERFILE)
        partial = _BASE.with_suffix(".partial")
        subprocess.run(["/bin/rm", "-rf", "--one-file-system", partial], check=True)
        partial.mkdir(0o755, parents=True)
        include = f"--include={','.join(packages.split())}"
        subprocess.run(["/usr/sbin/debootstrap", "--variant=minbase", include, _SUITE, partial], check=True)
        subprocess.run(["/bin/cp", "-a", f"{get_python_layer()}/.", partial], check=True)
        (partial / "usr/local/bin/python3").symlink_to("python3.15")
        partial.rename(_BASE)
    return _BASE
