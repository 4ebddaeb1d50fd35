#!/bin/sh
# Move this machine's services to a wheel, and report the outcome in the room fleet: upgrade.sh WHEEL
set -u

if output=$(unibus service upgrade "$1" 2>&1); then
    result="upgraded to $(unibus --version)"
else
    result="the upgrade failed: $(echo "$output" | tail -n 1)"
fi
rm "$1" && rmdir "$(dirname "$1")"
unibus send fleet --retry 1h "$result"
