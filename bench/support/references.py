"""Find and run references that are installed in a virtual environment of their own."""

import shutil
import sys
from pathlib import Path

from bench.harness import Sample
from bench.plan import Plan
from bench.support.processes import run_process


def find_script(name: str, package: str, plan: Plan) -> Path | None:
    """Return a package's program, or None if it is not on the PATH, or not part of `plan`."""
    if not plan.external_servers:
        return None
    if (script := shutil.which(name)) is None:
        print(f"skipping {package}: {name} is not on the PATH", file=sys.stderr)
    return Path(script) if script else None


def module_command(script: Path, module: str, *arguments: str) -> list[str]:
    """Return the command that runs a file of this package with the Python beside `script`."""
    return [str(script.with_name("python")), "-P", str(Path(__file__).with_name(f"{module}.py")), *arguments]


async def run_round(command: list[str], log_file: Path) -> Sample:
    """Run a program that measures one round, and prints the values after the word "result"."""
    async with run_process(command, log_file) as process:
        assert process.stdout is not None
        async for line in process.stdout:
            if line.startswith(b"result "):
                return tuple(map(float, line.split()[1:]))
    raise OSError(f"{log_file.stem} failed: {log_file.read_text()[-500:]}")  # noqa: ASYNC240 - the run ends here
