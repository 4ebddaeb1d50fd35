"""Writes and unpacks frozen data. `python -m tests.frozen.archives` writes that of the current version."""

import io
import json
import os
import shutil
import socket
import sys
import tarfile
from collections.abc import Iterator
from hashlib import sha256
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from tests.frozen import events, remote, scenario, server, services
from tests.support.paths import ROOT
from unibus import __version__
from unibus.server.daemon.tls.auto import CERTIFICATE_FILE
from unibus.server.store.node_ca import CA_DIR

FROZEN = Path(__file__).parent
STORES = ("sqlite", "kv")
_BASE = b"/frozen"  # stands for the directory that an archive is unpacked in
_PYTHON = b"/interpreter"  # stands for the Python that runs an agent's hook
_FILES_WITH_PATHS = "home/**/*.json"
_DISPOSABLE = ("data/run", "local_files/run", "*.lock", "*.cache", "serve.log", "serve/[!o]*")  # all but serve/origin


def read_releases() -> dict[str, str]:
    """Return the commit of each released version."""
    lines = [line.split() for line in (FROZEN / "releases.txt").read_text().splitlines()]
    return {words[0]: words[1] for words in lines if words and not words[0].startswith("#")}


def hash_vectors() -> list[str]:
    """Return a line with the hash and the name of each case, and of each other value, in the test vectors."""
    paths = sorted((ROOT / "tests" / "vectors").glob("*.json"))
    return [line for path in paths for line in _hash_parts(json.loads(path.read_bytes()), path.name)]


def unpack(archive: Path, base: Path) -> None:
    """Unpack `home`, and `data` if there is one, into `base`."""
    with tarfile.open(archive) as tar:
        tar.extractall(base, filter="fully_trusted")  # noqa: S202 - our own archives
    for path in base.glob(_FILES_WITH_PATHS):
        path.write_bytes(path.read_bytes().replace(_BASE, bytes(base)).replace(_PYTHON, os.fsencode(sys.executable)))


def freeze_server(base: Path, archive: Path) -> None:
    """Create a whole server in the new directory `base`, and pack it."""
    base.mkdir()
    server.create(base / "home")
    _pack(base, archive)


def _pack(base: Path, archive: Path) -> None:
    for path in base.glob(_FILES_WITH_PATHS):
        path.write_bytes(path.read_bytes().replace(bytes(base), _BASE).replace(os.fsencode(sys.executable), _PYTHON))
    private = [bytes(base), bytes(ROOT), bytes(Path.home()) + b"/", f'"{socket.gethostname()}"'.encode()]
    with tarfile.open(archive, "w:xz") as tar:
        for path in sorted(base.rglob("*")):
            name = path.relative_to(base)
            if any(part.match(pattern) for part in (name, *name.parents) for pattern in _DISPOSABLE):
                continue
            member = tar.gettarinfo(path, str(name))
            member.uid, member.gid, member.uname, member.gname = 0, 0, "", ""
            content = path.read_bytes() if member.isfile() else b""
            assert not any(text in content for text in private), f"{name} names this machine or one of its paths"
            tar.addfile(member, io.BytesIO(content))


def _hash_parts(value: Any, name: str) -> Iterator[str]:
    if isinstance(value, dict):
        for key in sorted(value.keys() - {"comment", "about"}):
            yield from _hash_parts(value[key], f"{name}/{key}")
    elif isinstance(value, list) and all(isinstance(item, dict) for item in value):
        for index, item in enumerate(value):
            if title := item.get("comment") or item.get("name"):
                yield _hash(item, f"{name}: {title!a}")
            else:
                yield from _hash_parts(item, f"{name}/{index}")
    else:
        yield _hash(value, name)


def _hash(value: object, name: str) -> str:
    return f"{sha256(json.dumps(value, sort_keys=True).encode()).hexdigest()[:16]} {name}"


def main() -> None:
    """Replace the current version's folder, unless that version is released."""
    if __version__ in read_releases():
        sys.exit(f"{__version__} is in releases.txt, so its data must not change: raise the version first")
    with TemporaryDirectory() as scratch:
        output = Path(scratch, "output")
        output.mkdir()
        for store in STORES:
            base = Path(scratch, store).resolve()
            with scenario.run_node(base, f"--store={store}") as home:
                scenario.create(home, open_items=True, spool=True)
                if store == "sqlite":  # these files are the same for both
                    services.create(home)
            _pack(base, output / f"{store}.tar.xz")
        base = Path(scratch, "remote").resolve()
        with remote.run_node(base) as home:
            remote.create(home)
        (base / "data" / CA_DIR / CERTIFICATE_FILE).unlink()  # it names this machine, and the node issues a new one
        _pack(base, output / "remote.tar.xz")
        base = Path(scratch, "events").resolve()
        with scenario.run_node(base) as home:
            events.create(home)
        _pack(base, output / "events.tar.xz")
        freeze_server(Path(scratch, "server").resolve(), output / "server.tar.xz")
        (output / "vectors.txt").write_text("".join(f"{line}\n" for line in hash_vectors()))
        shutil.copytree(output, FROZEN / __version__, dirs_exist_ok=True)


if __name__ == "__main__":
    main()
