#!/bin/sh
# Give each machine a key in keys/, a user, and a place in the rooms fleet and commands: provision.sh NAME...
set -eu

for machine in "$@"; do
    key=keys/$machine.nk
    [ -e "$key" ] || unibus --identity "$key" identity new
    unibus --identity "$key" identity show --card | unibus user add "$machine" - --exist-ok
done
for room in fleet commands; do
    unibus room create "$room" --exist-ok
    unibus room add "$room" "$@" --exist-ok
done
