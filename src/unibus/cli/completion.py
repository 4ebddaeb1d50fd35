"""`unibus completion`: print a shell's completion script."""

import click
from click.shell_completion import BashComplete, FishComplete, ZshComplete

from unibus.cli.context import CliContext, pass_cli
from unibus.cli.output import examples

_SHELLS = {"bash": BashComplete, "zsh": ZshComplete, "fish": FishComplete}


@click.command("completion", epilog=examples("unibus completion bash"))
@click.argument("shell", type=click.Choice(list(_SHELLS)))
@pass_cli
def command(cli: CliContext, shell: str) -> None:
    """Print the script that completes commands and options in a shell.

    \b
    bash  add to ~/.bashrc:                   eval "$(unibus completion bash)"
    zsh   add to ~/.zshrc, after compinit:    eval "$(unibus completion zsh)"
    fish  add to ~/.config/fish/config.fish:  unibus completion fish | source
    """  # noqa: D301 - click reads the backspace as "do not wrap"
    root = click.get_current_context().find_root().command
    script = _SHELLS[shell](root, {}, "unibus", "_UNIBUS_COMPLETE").source()
    cli.print_result({"script": script}, *script.splitlines())
