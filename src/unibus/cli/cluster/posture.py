"""`unibus posture`: compare the health and security settings of all nodes."""

from pathlib import Path

import click

from unibus.cli.context import DEADLINE, Shared, pass_shared, run
from unibus.cli.output import columns, emit, examples, note, printable, say
from unibus.errors import InvalidInputError, reason_of


@click.command(
    "posture",
    epilog=examples(
        "unibus posture https://n1.example:8470 https://n2.example:8470",
        "unibus --ca deploy/tls/ca.crt posture deploy/cluster/nodes.env",
    ),
)
@click.argument("nodes", nargs=-1, metavar="URL...|NODES.ENV")
@pass_shared
@click.pass_context
def command(context: click.Context, cli: Shared, nodes: tuple[str, ...]) -> None:
    """Compare the health and security settings of all nodes.

    Takes node URLs or a nodes.env file; the default is --url. Exits with status 1 if a node is unreachable or degraded,
    has no quorum, differs from the others, or does not enforce authentication, ACLs and TLS.
    """
    import asyncio

    from unibus.client._http.health import fetch_health
    from unibus.deploy.posture import HEAD, Asked, faults, row
    from unibus.errors import UnibusError

    tls = cli.tls

    async def ask(url: str) -> Asked:
        try:
            return Asked(url, await fetch_health(url, DEADLINE, tls))
        except UnibusError as error:
            return Asked(url, None, error.message)

    async def ask_all(urls: list[str]) -> list[Asked]:
        return await asyncio.gather(*(ask(url) for url in urls))

    found = run(ask_all(urls_of(nodes or tuple(cli.url.split(",")))))
    wrong = faults(found)
    if cli.json:
        for node in found:
            emit(
                {
                    "url": node.url,
                    "health": node.health.model_dump(mode="json") if node.health else None,
                    "error": node.silence or None,
                }
            )
        emit({"faults": wrong})
    else:
        for line in columns(HEAD, map(row, found)):
            say(line)
        for fault in wrong:
            note(printable(fault))
    context.exit(1 if wrong else 0)


def urls_of(nodes: tuple[str, ...]) -> list[str]:
    """Expand a mix of URLs and `nodes.env` paths into node URLs."""
    urls: list[str] = []
    for node in nodes:
        if "://" in node:
            urls.append(node)
        else:
            urls += _in_file(Path(node))
    return urls


def _in_file(path: Path) -> list[str]:
    from unibus.deploy.nodes import bracketed, parse

    try:
        cluster = parse(path.read_text())
    except OSError as error:
        reason = reason_of(error)
        raise InvalidInputError(f"{path} is neither a URL nor a readable nodes.env file: {reason}") from error
    except UnicodeDecodeError as error:
        raise InvalidInputError(f"{path} is neither a URL nor a text file") from error
    except InvalidInputError as error:
        raise InvalidInputError(f"{path}: {error.message}") from error
    return [f"https://{bracketed(node.public)}:{cluster.http_port}" for node in cluster.nodes]
