"""`unibus ui`: serve the web interface on loopback and open it."""

import tempfile
import threading
import webbrowser
from contextlib import AsyncExitStack
from pathlib import Path

import click

from unibus.cli.context import CliContext, pass_cli, run
from unibus.cli.output import examples


@click.command("ui", epilog=examples("unibus ui", "unibus ui --demo", "unibus ui --no-browser --port 8472"))
@click.option("--port", type=click.IntRange(0, 65535), default=0, help="Port on 127.0.0.1.  [default: a free one]")
@click.option("--no-browser", is_flag=True, help="Only print the link.")
@click.option("--demo", is_flag=True, help="Use a temporary bus with sample rooms and a bot.")
@pass_cli
def command(cli: CliContext, port: int, no_browser: bool, demo: bool) -> None:
    """Chat and manage the bus in your browser.

    The page is served from this machine, and your keys never leave this process. Without a profile, it asks for an
    invite. Anyone on this machine who has the link can act as you until you press Ctrl-C.
    """
    from unibus.apps._web import wait_for_stop
    from unibus.apps.ui.account import Account
    from unibus.apps.ui.demo import sample_bus
    from unibus.apps.ui.server import serve_ui, write_redirect
    from unibus.cli.demo import run_daemon

    async def serve() -> None:
        async with AsyncExitStack() as stack:
            directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="unibus-ui-")))
            if demo:
                url = await stack.enter_async_context(run_daemon(directory / "data"))
                token = (directory / "data" / "bootstrap-token").read_text()
                account = Account(await stack.enter_async_context(sample_bus(url, token, directory)))
            else:
                account = Account.load(cli.profile_name, cli.overrides)
            link = await stack.enter_async_context(serve_ui(account, port))
            cli.print_result({"url": link}, "unibus is running at this private link (Ctrl-C stops it):", f"  {link}")
            if not no_browser:
                # In a thread, because some browsers block until they exit.
                threading.Thread(target=webbrowser.open, args=[write_redirect(link, directory)], daemon=True).start()
            await wait_for_stop()

    run(serve())
