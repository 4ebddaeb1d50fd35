#!/bin/sh
# Run a bus for development until Ctrl-C, with a room and a profile for each user: dev-bus.sh ROOM USER...
# Everything is kept in the folder dev-bus. Run the script again to continue or to add users. To start over, delete the folder.
set -eu

if [ $# -lt 2 ]; then
    echo "usage: $0 ROOM USER..." >&2
    exit 2
fi
room=$1
shift
folder=$PWD/dev-bus
address=127.0.0.1:${DEV_BUS_PORT:-18470}
nats_address=127.0.0.1:${DEV_BUS_NATS_PORT:-14250}

# With these settings, commands and programs see the profiles in the folder, and none of your own.
umask 077
mkdir -p "$folder"
echo '*' >"$folder/.gitignore"
cat >"$folder/env" <<END
unset UNIBUS_PROFILE UNIBUS_URL UNIBUS_IDENTITY UNIBUS_STATE UNIBUS_BUS UNIBUS_CA UNIBUS_CLIENT_CERT
export UNIBUS_TEST_PROFILES='$(printf %s "$folder" | sed "s/'/'\\\\''/g")/profiles'
END
. "$folder/env"

is_up() {
    [ -n "$(unibus --url "http://$address" health --brief 2>/dev/null)" ]
}

node=
if ! [ -d "$folder/data" ] || ! is_up; then
    unibus-membershipd --data-dir "$folder/data" --http-bind "$address" --nats-bind "$nats_address" \
        >"$folder/node.log" 2>&1 &
    node=$!
    trap 'kill "$node" 2>/dev/null && wait "$node"' EXIT
    trap exit INT TERM HUP
    until grep -q "^  http " "$folder/node.log"; do
        kill -0 "$node" 2>/dev/null || { cat "$folder/node.log" >&2; exit 1; }
        sleep 0.2
    done
fi

unibus --url "http://$address" init admin --token-file "$folder/data/bootstrap-token" --exist-ok >/dev/null
for user in "$@"; do
    key=$folder/keys/$user.nk
    [ -e "$key" ] || unibus --identity "$key" identity new >/dev/null
    unibus --identity "$key" identity show --card | unibus user add "$user" - --exist-ok >/dev/null
    unibus --identity "$key" profile save "$user" >/dev/null
done
unibus room create "$room" --exist-ok >/dev/null
unibus room add "$room" "$@" --exist-ok >/dev/null

echo "The bus is ready. In another terminal, run: . dev-bus/env"
[ -z "$node" ] || wait "$node"
