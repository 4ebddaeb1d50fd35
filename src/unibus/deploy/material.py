"""Reads the operator's files, lets the pure modules decide what to create, and writes that in one step.

Must never show a secret, nor write anything while `nodes.env` is invalid.
"""

import os
from collections.abc import Mapping
from pathlib import Path

from unibus.deploy import certificate_plan, layout, settings
from unibus.deploy.certificates import Random
from unibus.deploy.nodes import Cluster, parse
from unibus.deploy.staging import NewFile, holding, read, write
from unibus.errors import InvalidInputError, reason_of


def read_cluster(base: Path) -> Cluster:
    """The checked `nodes.env`. Raises InvalidInputError."""
    path = base / layout.NODES
    try:
        text = path.read_text("utf-8")
    except (OSError, UnicodeDecodeError) as error:
        why = reason_of(error) if isinstance(error, OSError) else "it is not text"
        raise InvalidInputError(f"cannot read {path}: {why}; type this in the checkout, or name its --dir") from error
    try:
        return parse(text)
    except InvalidInputError as error:
        raise InvalidInputError(f"{path}: {error.message}") from error


def make_certs(base: Path, how: certificate_plan.How, *, now: float, random: Random) -> list[str]:
    """Create or renew certificates; the names of the written files, below `base`. Raises InvalidInputError, KeyStoreError."""
    cluster = read_cluster(base)
    with holding(base, base / layout.SECRETS):
        files = certificate_plan.make(cluster, found_files(base, cluster), how, now, random)
        write(base, base / layout.SECRETS, files)
    return list(files)


def check_certs(base: Path, *, now: float) -> list[certificate_plan.Row]:
    """The state of all certificates. Writes nothing. Raises InvalidInputError, KeyStoreError."""
    cluster = read_cluster(base)
    return certificate_plan.table(cluster, found_files(base, cluster), now)


def make_settings(base: Path, *, new_secret: bool, random: Random) -> list[str]:
    """Create each node's `cluster.env`, and the shared secret if there is none; the names of the changed files.

    `new_secret` replaces the secret. Raises InvalidInputError, KeyStoreError.
    """
    cluster = read_cluster(base)
    with holding(base, base / layout.SECRETS):
        texts = {node.name: settings.render(cluster, node) for node in cluster.nodes}
        files = new_settings(base, texts, new_secret=new_secret, random=random)
        write(base, base / layout.SECRETS, files)
    return list(files)


def new_settings(base: Path, texts: Mapping[str, str], *, new_secret: bool, random: Random) -> dict[str, NewFile]:
    """The files to write for nodes with the settings in `texts`: those that change, and a secret if one is missing.

    `new_secret` is as in `make_settings`. Raises KeyStoreError, OSError.
    """
    files: dict[str, NewFile] = {}
    if new_secret or read(base / layout.PASS, secret=True) is None:
        files[layout.PASS] = NewFile(settings.new_secret(random), secret=True)
    for node, text in texts.items():
        if read(base / layout.settings(node)) != os.fsencode(text):
            files[layout.settings(node)] = NewFile(os.fsencode(text), secret=False)
    return files


def read_pieces(base: Path, node: str) -> dict[str, bytes]:
    """The files for a node, by their names there. Raises InvalidInputError if one was not created yet."""
    found: dict[str, bytes] = {}
    for piece in layout.pieces(node):
        content = read(base / piece.local, secret=piece.secret)
        if content is None:
            raise InvalidInputError(
                f"{base / piece.local} is missing: run generate-cluster-certs and generate-cluster-env first"
            )
        found[piece.remote] = content
    return found


def check_made(base: Path, cluster: Cluster, *, now: float) -> None:
    """Raise InvalidInputError if anything that was created no longer fits `nodes.env`, or has expired; also KeyStoreError."""
    texts = {layout.settings(node.name): settings.render(cluster, node).encode() for node in cluster.nodes}
    wrong = [
        f"{name} is not what {layout.NODES} says now: run generate-cluster-env"
        for name, text in texts.items()
        if read(base / name) != text
    ]
    unfit = certificate_plan.unfit(cluster, found_files(base, cluster), now)
    wrong += [f"{trouble}: run generate-cluster-certs --renew" for trouble in unfit]
    if wrong:
        raise InvalidInputError("; ".join(wrong))


def found_files(base: Path, cluster: Cluster) -> dict[str, bytes]:
    """The existing certificates and keys, by their names below `base`. Raises KeyStoreError, OSError."""
    places = list(certificate_plan.places(cluster))
    found = {place.certificate: read(base / place.certificate) for place in places}
    found |= {place.key: read(base / place.key, secret=True) for place in places}
    return {name: content for name, content in found.items() if content is not None}
