#!/bin/sh
# Run the command that is on standard input, and report its result in the room fleet.
set -eu

case $(cat) in
    kernel) result=$(uname -r) ;;
    *) echo "unknown command" >&2; exit 1 ;;
esac
unibus send fleet --retry 1h "$UNIBUS_JOB_ID: $result" >/dev/null
