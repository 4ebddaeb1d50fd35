"""The entry point of `unibus-membershipd` and of `python -m unibus.server.daemon`."""

import sys

# structlog imports rich if it can, for tracebacks in a format that the daemon never uses. That takes 4 MB.
sys.modules["rich"] = None  # type: ignore[assignment]  # makes the import fail, as if rich were not installed

from unibus.server.daemon.main import main  # noqa: E402 - it imports structlog

if __name__ == "__main__":
    main()
