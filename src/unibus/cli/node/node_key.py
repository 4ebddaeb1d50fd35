"""`unibus node-key`: confirm the key with which a node encrypts the line."""

from pathlib import Path
lazy import ssl

import click

import unibus
from unibus._errors import describe_os_error
from unibus.cli.context import CliContext, data_dir_option, pass_cli, run
from unibus.cli.output import examples
from unibus.errors import KeyStoreError
lazy from unibus.client._http.line import load_node_ca
lazy from unibus.server.store.node_ca import CA_DIR


@click.group("node-key")
def command() -> None:
    """Manage the key with which a single node encrypts the line to other machines."""


@command.command(
    "confirm",
    epilog=examples(
        "unibus node-key confirm",
        "unibus node-key confirm --data-dir /var/lib/unibus",
        "unibus node-key confirm DIGEST",
    ),
)
@click.argument("digest", required=False)
@data_dir_option(
    "--data-dir", default="local_files", show_default=True, help="The node's data directory. Not read with DIGEST."
)
@pass_cli
def confirm(cli: CliContext, digest: str | None, data_dir: Path) -> None:
    """Confirm the node's new key (admins only).

    Other machines accept the node only with a confirmed key. On any machine, pass the DIGEST that the node has written
    to its log. On the node's host, you can omit DIGEST, and the command reads the key from the data directory.

    Never use a digest that reached you any other way: whoever holds that key could impersonate the node.
    """
    if digest is None:
        digest = _read_digest(data_dir / CA_DIR / "ca.crt")
    is_new = run(unibus.profiles.confirm_node_key(digest, cli.profile, timeout=cli.timeout))
    outcome = "confirmed the node's key" if is_new else "the node's key is already confirmed"
    cli.print_result({"digest": digest, "changed": is_new}, outcome)


def _read_digest(certificate: Path) -> str:
    advice = "pass the digest from the node's log, or point --data-dir at the running node's data directory"
    try:
        return load_node_ca(certificate.read_bytes()).digest
    except (ValueError, ssl.SSLError) as error:
        raise KeyStoreError(f"{certificate} is not a certificate: {advice}") from error
    except OSError as error:
        raise KeyStoreError(f"cannot read {certificate}: {describe_os_error(error)}; {advice}") from error
