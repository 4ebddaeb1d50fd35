#!/bin/sh
# Publish this machine's free disk space. During an outage, the report waits in a spool for the next run.
set -eu

free_gb=$(df -Pk / | awk 'NR == 2 { print int($4 * 1024 / 1e9) }')
unibus send fleet --spool "$HOME/${UNIBUS_PROFILE:-fleet}.spool" "{\"time\":$(date +%s),\"free_gb\":$free_gb}"
