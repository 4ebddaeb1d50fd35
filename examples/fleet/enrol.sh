#!/bin/sh
# Create a user for each new machine, and add them all to the room fleet: enrol.sh NAME...
set -eu

for machine in "$@"; do
    # Compare keys, because a user with this name could be someone else.
    if own=$(unibus --profile "$machine" identity fingerprint 2>/dev/null) &&
        [ "$own" = "$(unibus identity fingerprint "$machine")" ]; then
        continue
    fi
    unibus user invite --handle "$machine" | unibus --profile "$machine" join -
done
unibus room add fleet "$@" --exist-ok
