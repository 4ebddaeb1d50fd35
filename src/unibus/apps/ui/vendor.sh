#!/usr/bin/env bash
# Replace static/vendor with files from pinned npm releases. Needs npm.
set -euo pipefail
target="$(cd "$(dirname "$0")" && pwd)/static/vendor"
work="$(mktemp -d)"
trap 'rm -rf "$work"' EXIT
cd "$work"

# Usage: copy DIRECTORY PACKAGE@VERSION FILE...
copy() {
    local directory="vendor/$1" archive
    archive="$(npm pack --silent "$2")"
    shift 2
    mkdir -p "$directory"
    tar -xzf "$archive" "${@/#/package/}"
    cp "${@/#/package/}" "$directory"
}

copy preact preact@11.3.0 LICENSE dist/preact.mjs hooks/dist/hooks.mjs
mv vendor/preact/preact.mjs vendor/preact/preact.module.js  # every script of the page ends in .js
mv vendor/preact/hooks.mjs vendor/preact/hooks.module.js
copy gemoji gemoji@8.1.0 license index.js
mv vendor/gemoji/license vendor/gemoji/LICENSE  # the name that the wheel includes
# The only file that is changed: the page needs just the map of names, which is an eighth of it.
sed -n '/^export const nameToEmoji = {$/,/^}$/p' vendor/gemoji/index.js >vendor/gemoji/names.js
rm vendor/gemoji/index.js
copy htm htm@3.1.1 LICENSE dist/htm.module.js
copy pico @picocss/pico@2.1.1 LICENSE.md css/pico.indigo.min.css
copy inter @fontsource-variable/inter@6.0.3 LICENSE files/inter-latin-wght-normal.woff2
copy lucide lucide-static@1.99.0 LICENSE \
    icons/{archive,arrow-down,at-sign,bell,bell-off,check,clock,cloud-off,code,copy,database,download,file,hash}.svg \
    icons/{key-round,laptop,lock,log-out,menu,messages-square,paperclip,pencil,plus,refresh-cw,reply,scroll-text}.svg \
    icons/{search,send-horizontal,server,settings,shield-alert,shield-check,smartphone,ticket,trash,type}.svg \
    icons/{activity,chevron-down,inbox,user,user-x,users,webhook,x}.svg

rm -rf "$target"
mv vendor "$target"
