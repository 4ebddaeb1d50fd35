#!/bin/sh
# Upgrade this machine to the job's wheel, or save the node's addresses. Pass any other command to obey.sh.
set -eu

# Start a command that restarts this worker. It runs outside the worker's service, after the earlier such commands.
detach() {
    earlier=$(systemctl --user show --property Id --value 'maintain-*' | xargs)
    systemd-run --user --quiet --collect --no-block --same-dir --setenv PATH --setenv UNIBUS_PROFILE \
        --unit "maintain-$$" --service-type oneshot --property After="$earlier" "$@"
}

command=$(cat)
case $command in
    upgrade)
        directory=$(mktemp --directory)
        cp "$UNIBUS_JOB_FILE" "$directory"  # the worker deletes the job's file when this script ends
        detach sh upgrade.sh "$directory"/*
        ;;
    "url "*)
        unibus profile save --url "${command#url }" >/dev/null
        unibus send fleet --retry 1h "saved $command" >/dev/null
        detach systemctl --user try-restart 'unibus-*.service'
        ;;
    *) printf %s "$command" | sh obey.sh ;;
esac
