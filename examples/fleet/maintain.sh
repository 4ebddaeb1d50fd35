#!/bin/sh
# Upgrade this machine to the job's wheel, or save the node's addresses. Pass any other command to obey.sh.
set -eu

command=$(cat)
case $command in
    upgrade)
        cp "$UNIBUS_JOB_FILE" .  # the worker deletes the job's file when this script ends
        # The upgrade restarts this worker, so it must run outside the worker's service.
        systemd-run --user --quiet --collect --same-dir --setenv PATH --setenv UNIBUS_PROFILE \
            sh upgrade.sh "$(basename "$UNIBUS_JOB_FILE")"
        ;;
    "url "*)
        unibus profile save --url "${command#url }" >/dev/null
        unibus send fleet --retry 1h "saved $command" >/dev/null
        systemctl --user try-restart --no-block 'unibus-*.service'
        ;;
    *) printf %s "$command" | sh obey.sh ;;
esac
