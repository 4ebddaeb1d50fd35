"""A PreToolUse hook that lets an agent's tool call run only after a person approves it.

Usage: python3 guard.py ROOM APPROVER SECONDS < call.json

Only exit status 2 blocks the call. After any other failure, or the hook's timeout, the agent goes ahead.
"""

import json
import subprocess
import sys

try:
    room, approver, seconds = sys.argv[1:]
    call = json.load(sys.stdin)
    # Never shorten it: the end of a command matters too. `unibus ask` refuses a question that is too long.
    question = f"Allow {call['tool_name']} in {call['cwd']}?\n{json.dumps(call['tool_input'], ensure_ascii=False)}"
    command = ["unibus", "ask", f"--from={approver}", f"--timeout={float(seconds) * 0.9}", "--", room, question]
    status = subprocess.run(command, stdout=sys.stderr, timeout=float(seconds), check=False).returncode  # noqa: S603
    reason = None if status == 0 else f"{approver} did not approve this call"
except BaseException as error:  # noqa: BLE001 - a crash would exit with 1
    reason = f"cannot ask for approval: {error!r}"
if reason:
    print(f"blocked: {reason}", file=sys.stderr)
    sys.exit(2)
