"""Reads and atomically updates the operator's deploy directory, called `base` throughout.

Nothing is written while `nodes.env` is invalid, and secrets never appear in messages. Any function that reads a secret
raises `KeyStoreError` if its permissions are unsafe.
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
    """Read and validate `nodes.env`.

    Raises:
        InvalidInputError: The file is unreadable or invalid.
    """
    path = base / layout.NODES
    try:
        text = path.read_text("utf-8")
    except (OSError, UnicodeDecodeError) as error:
        why = reason_of(error) if isinstance(error, OSError) else "not a text file"
        raise InvalidInputError(f"cannot read {path}: {why}; run this from the checkout, or pass --dir") from error
    try:
        return parse(text)
    except InvalidInputError as error:
        raise InvalidInputError(f"{path}: {error.message}") from error


def make_certs(base: Path, how: certificate_plan.How, *, now: float, random: Random) -> list[str]:
    """Create or renew the certificates.

    Returns:
        The paths written, relative to `base`.

    Raises:
        InvalidInputError: `nodes.env` or an existing certificate is invalid.
    """
    cluster = read_cluster(base)
    with holding(base, base / layout.SECRETS):
        files = certificate_plan.make(cluster, found_files(base, cluster), how, now, random)
        write(base, base / layout.SECRETS, files)
    return list(files)


def check_certs(base: Path, *, now: float) -> list[certificate_plan.Row]:
    """Check all certificates without changing them."""
    cluster = read_cluster(base)
    return certificate_plan.table(cluster, found_files(base, cluster), now)


def make_settings(base: Path, *, new_secret: bool, random: Random) -> list[str]:
    """Write each node's `cluster.env`, and the cluster secret if it is missing or `new_secret` is set.

    Returns:
        The paths that changed, relative to `base`.

    Raises:
        InvalidInputError: `nodes.env` is invalid.
    """
    cluster = read_cluster(base)
    with holding(base, base / layout.SECRETS):
        texts = {node.name: settings.render(cluster, node) for node in cluster.nodes}
        files = new_settings(base, texts, new_secret=new_secret, random=random)
        write(base, base / layout.SECRETS, files)
    return list(files)


def new_settings(base: Path, texts: Mapping[str, str], *, new_secret: bool, random: Random) -> dict[str, NewFile]:
    """Return the settings files and secret that need writing. `texts` maps node names to their settings."""
    files: dict[str, NewFile] = {}
    if new_secret or read(base / layout.PASS, secret=True) is None:
        files[layout.PASS] = NewFile(settings.new_secret(random), secret=True)
    for node, text in texts.items():
        if read(base / layout.settings(node)) != os.fsencode(text):
            files[layout.settings(node)] = NewFile(os.fsencode(text), secret=False)
    return files


def read_pieces(base: Path, node: str) -> dict[str, bytes]:
    """Read a node's generated files, keyed by their remote paths.

    Raises:
        InvalidInputError: A file has not been generated yet.
    """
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
    """Check that the generated files are up to date.

    Raises:
        InvalidInputError: A file does not match `nodes.env`, or a certificate has expired.
    """
    texts = {layout.settings(node.name): settings.render(cluster, node).encode() for node in cluster.nodes}
    wrong = [
        f"{name} does not match {layout.NODES}: run generate-cluster-env"
        for name, text in texts.items()
        if read(base / name) != text
    ]
    unfit = certificate_plan.unfit(cluster, found_files(base, cluster), now)
    wrong += [f"{trouble}: run generate-cluster-certs --renew" for trouble in unfit]
    if wrong:
        raise InvalidInputError("; ".join(wrong))


def found_files(base: Path, cluster: Cluster) -> dict[str, bytes]:
    """Read the existing certificates and keys, keyed by their paths relative to `base`."""
    places = list(certificate_plan.places(cluster))
    found = {place.certificate: read(base / place.certificate) for place in places}
    found |= {place.key: read(base / place.key, secret=True) for place in places}
    return {name: content for name, content in found.items() if content is not None}
