"""Shortens the intervals of the self-test in the parts of a server that has this directory in its PYTHONPATH.

A failure pages early only while the file PAGE_EARLY_FILE exists. So a slow start or recovery gets its real time.
The variable CONSTANTS may hold JSON in the form of `SECONDS`, with further or other values.
"""

import json
import os
import runpy
import sys
import threading
import time
from importlib import import_module
from pathlib import Path
from runpy import run_module

EARLY_PAGE_DELAY = 5.0  # seconds; longer than the gateway's period, so that its check is overdue first
SECONDS = {
    "gateway": {
        "_sources.checks.OWN_PERIOD": 3,
        "gateway.health.CHECK_INTERVAL": 0.5,
        "gateway.heartbeats.ROOM_SEARCH_INTERVAL": 1,
    },
    "ui": {
        "_public_address.TIMEOUT": 6,
        "pager.changes.MAX_INTERVAL": 1,
        "pager.phones.delivery.MAX_RETRY_DELAY": 2,
        "pager.pinger.INTERVAL": 0.2,
        "pager.rules.reminders.OVERDUE_GRACE": 0,
        "pager.self_test.probes.GATEWAY_TIMEOUT": 4,
        "pager.self_test.probes.INTERVAL": 1,
        "pager.self_test.probes.RETRY_INTERVAL": 1,
        "pager.self_test.verdict.MAX_HEARTBEAT_AGE": 10,
        "pager.system.backlog.RECHECK_DELAY": 3,
    },
}


def replace_constant(path: str, seconds: float) -> float:
    """Return the previous value. A constant that no longer exists is an error."""
    module, _, name = path.rpartition(".")
    constants = vars(import_module(f"unibus.apps.{module}"))
    previous = float(constants[name])
    constants[name] = seconds
    return previous


def follow_switch(switch: Path) -> None:
    constants = ["pager.system.status.MAX_SILENT_OUTAGE", "pager.system.status.MAX_SILENT_ADDRESS_FAILURE"]
    real = {constant: replace_constant(constant, EARLY_PAGE_DELAY) for constant in constants}
    while True:
        for constant in constants:
            replace_constant(constant, EARLY_PAGE_DELAY if switch.exists() else real[constant])
        time.sleep(0.1)


def prepare(part: str) -> None:
    overrides = json.loads(os.environ.get("CONSTANTS", "{}")).get(part, {})
    for path, seconds in (SECONDS[part] | overrides).items():
        replace_constant(path, seconds)
    if part == "gateway":
        time.sleep(float(os.environ.get("GATEWAY_START_DELAY", "0")))
    else:
        threading.Thread(target=follow_switch, args=[Path(os.environ["PAGE_EARLY_FILE"])], daemon=True).start()


def prepare_command(arguments: list[str]) -> None:
    if "--in-server" in arguments:
        prepare("gateway" if "gateway" in arguments else "ui")


def run_forked_part(module: str, run_name: str) -> object:
    """A forked part has the supervisor's `orig_argv`, and starts with `runpy.run_module`."""
    prepare_command(sys.argv)
    return run_module(module, run_name=run_name)


prepare_command(sys.orig_argv)
runpy.run_module = run_forked_part
