"""Formats command-line usage errors for the CLI and the daemon."""

import click


def format_usage_error(error: click.ClickException) -> str:
    """Format a click error like other errors: one line, starting in lower case, with a pointer to `--help`."""
    text = " ".join(error.format_message().split()).removesuffix(".")
    context = error.ctx if isinstance(error, click.UsageError) else None
    hint = f"see {context.command_path} --help" if context else ""
    return text[:1].lower() + text[1:] + (f"{'' if text.endswith('?') else ':'} {hint}" if hint else "")
