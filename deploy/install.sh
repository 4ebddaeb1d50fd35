#!/usr/bin/env bash
# Installs this checkout's daemon as a systemd user service. Run it again after any change to update the service.
# Only --domain has steps that need root. Never modifies the data, or a service installed from another checkout.
set -euo pipefail

UNIT=unibus-membershipd.service
units=${XDG_CONFIG_HOME:-$HOME/.config}/systemd/user
# `systemctl disable` removes the unit's links from $units. This one stays, so that `enable` finds the unit again.
unit_link=${XDG_DATA_HOME:-$HOME/.local/share}/systemd/user/$UNIT
dropin=$units/$UNIT.d/10-install.conf
settings=${XDG_CONFIG_HOME:-$HOME/.config}/unibus/membershipd.env
checkout=$(cd -- "$(dirname -- "${BASH_SOURCE[0]}")/.." && pwd -P)
stamp=.venv/.deployed
site=/etc/caddy/unibus.caddy
changes=()
root_steps=()

usage() {
	cat <<-END
		usage: deploy/install.sh [--domain NAME | --tls auto] [--no-sandbox]
		       deploy/install.sh --uninstall

		Installs or updates the service. Later runs remember --domain and --tls.

		  --domain NAME  serve https://NAME through Caddy, which obtains the certificate
		  --tls auto     use TLS with a private CA, for a LAN or a bare IP address
		  --no-sandbox   let the daemon see all your files
		  --uninstall    stop and remove the service, keeping its data

		PYTHON selects the interpreter. Other settings go in ~/.config/unibus/membershipd.env.
	END
}

fail() {
	printf 'install.sh: %s\n' "$@" >&2
	exit 1
}

user_systemctl() {
	systemctl --user --quiet --no-pager "$@"
}

property() {
	user_systemctl show --property="$1" --value "$UNIT"
}

check_host() {
	[ "$(id -u)" -ne 0 ] ||
		fail "do not run as root: log in as an unprivileged user, who will own the service (adduser NAME creates one)"
	command -v systemctl >/dev/null ||
		fail "systemd is not installed: run .venv/bin/unibus-membershipd under your own service manager"
	[ -d /run/systemd/system ] ||
		fail "systemd is installed but not running (is this a container?): use make run instead"
	local version
	version=$(systemctl --version | sed -n '1s/^systemd \([0-9]*\).*/\1/p')
	[ "${version:-0}" -ge 251 ] || fail "found systemd ${version:-(unknown version)}: 251 or newer is required"
	XDG_RUNTIME_DIR=${XDG_RUNTIME_DIR:-/run/user/$(id -u)}
	export XDG_RUNTIME_DIR
	user_systemctl show-environment >/dev/null 2>&1 ||
		fail "no systemd session for $(id -un): log in over ssh or on the console (su and sudo do not create one)," \
			"or have root run: loginctl enable-linger $(id -un)"
}

check_checkout() {
	case $checkout in
	*[\"\'\\:\$%]* | *$'\n'*) fail "cannot use $checkout in a unit file: move it to a path without quotes or : \\ \$ %" ;;
	esac
	local path linked
	for path in "$units/$UNIT" "$unit_link"; do
		linked=$(readlink -f -- "$path" || true)
		[ ! -e "$path" ] || [ "$linked" = "$checkout/deploy/$UNIT" ] ||
			fail "$UNIT is installed from $linked: remove that one first (install.sh --uninstall there)"
	done
}

# A copied virtual environment would still import the code from its original location.
venv_is_local() {
	[ "$(.venv/bin/python -c 'import unibus; print(unibus.__path__[0])' 2>/dev/null)" = "$checkout/src/unibus" ]
}

python_is_current() {
	local program='import os, sys; print(os.path.realpath(sys.base_prefix), sys.version)'
	[ -z "${PYTHON:-}" ] || [ "$(.venv/bin/python -c "$program")" = "$("$PYTHON" -c "$program")" ]
}

build() {
	command -v make >/dev/null || fail "make is missing: install it"
	local python=${PYTHON:-python3}
	"$python" -c 'import ensurepip' 2>/dev/null ||
		fail "$python cannot create virtual environments: install Python 3.11 or newer with python3-venv, or set PYTHON"
	[ ! -e .venv ] || { venv_is_local && python_is_current; } || make --silent clean
	make --question .venv/.runtime 2>/dev/null && return
	echo "building the environment"
	make --silent install PYTHON="$python" ||
		fail "failed to build the environment (see above); the service was not restarted"
	changes+=("built the environment")
}

setting() {
	sed -n "s/^\s*$1\s*=//p" -- "$settings" 2>/dev/null | tr -d "\"'" || true
}

save_setting() {
	[ "$(setting "$1")" != "$2" ] || return 0
	(umask 077 && mkdir -p -- "$(dirname -- "$settings")")
	local others
	others=$(grep -sv "^\s*$1\s*=" -- "$settings") || true
	printf '%s\n' ${others:+"$others"} "$1=$2" >"$settings"
	changes+=("set $1=$2 in $settings")
}

# Fail with the message $2 if an uncommented setting matches the regular expression $1.
reject_setting() {
	local match
	match=$(grep -sv '^\s*[#;]' -- "$settings" | grep -oE -m 1 -e "$1") || true
	[ -z "$match" ] || fail "$2: remove ${match%%[=$'\n']*} from $settings"
}

# Fail if the Caddyfile $2 has its own site for the name $1. With two, Caddy would not start, nor serve any other site.
reject_existing_site() {
	! grep -qsxF "import $site" -- "$2" || return 0
	local output
	output=$(caddy adapt --adapter caddyfile --config <(printf 'import %s\n%s {\n}\n' "$2" "$1") 2>&1) || true
	[[ $output != *"ambiguous site definition"* ]] ||
		fail "$2 already has a site for $1: remove it, choose another name, or share it as in docs/how-to/proxy.md"
}

configure_domain() {
	reject_setting 'UNIBUS_TLS\w*=.|--tls[a-z-]*' "with --domain, Caddy handles TLS"
	reject_setting '--(http-bind|nats-bind|public-url|trusted-proxy)' "--domain sets this"
	command -v caddy >/dev/null || command -v apt-get >/dev/null ||
		fail "--domain needs Caddy: install your distribution's caddy package"
	reject_existing_site "$1" /etc/caddy/Caddyfile
	save_setting UNIBUS_HTTP_BIND 127.0.0.1:8470
	grep -qsE '^[^#]*(UNIBUS_NATS_URL|--nats-url)' -- "$settings" || save_setting UNIBUS_NATS_BIND 127.0.0.1:4250
	save_setting UNIBUS_PUBLIC_URL "https://$1"
	save_setting UNIBUS_TRUSTED_PROXY 127.0.0.1
}

configure_tls() {
	[ -z "$(installed_domain)" ] ||
		fail "Caddy handles TLS for this node: to change that, run install.sh --uninstall and remove $settings"
	reject_setting 'UNIBUS_TLS_(CERT|KEY)=.|--tls-(cert|key)' "--tls auto creates its own certificate"
	save_setting UNIBUS_TLS auto
}

# Print the --domain of an earlier run.
installed_domain() {
	local name
	name=$(setting UNIBUS_PUBLIC_URL)
	name=${name#https://}
	if grep -qsxF -e "$name {" -- "$site" build/unibus.caddy; then echo "$name"; fi
}

is_lingering() {
	[ "$(loginctl show-user "$(id -un)" --property=Linger --value 2>/dev/null || true)" = yes ]
}

# Check the public address as a new user would, without this user's profile.
check_domain() {
	XDG_CONFIG_HOME=/nonexistent env -u UNIBUS_PROFILE -u UNIBUS_CA -u UNIBUS_CLIENT_CERT \
		.venv/bin/unibus --url "https://$1" health --brief
}

plan_proxy() {
	mkdir -p build
	{
		echo "# Generated by unibus's deploy/install.sh, which overwrites changes."
		sed -e '/^#/d; /strip_prefix/d; s|/bus/|/|g' -e "s/^example.org /$1 /" deploy/proxy/Caddyfile
	} >build/unibus.caddy
	command -v caddy >/dev/null || root_steps+=("apt-get update" "apt-get install -y caddy")
	cmp -s build/unibus.caddy "$site" || root_steps+=("install -m 644 $(printf %q "$checkout/build/unibus.caddy") $site")
	grep -qsxF "import $site" /etc/caddy/Caddyfile || root_steps+=("sed -i -e '\$a import $site' /etc/caddy/Caddyfile")
	systemctl --quiet is-enabled caddy 2>/dev/null || root_steps+=("systemctl enable caddy")
	# A reload also makes Caddy retry at once, after DNS or the firewall was fixed.
	if [ ${#root_steps[@]} -gt 0 ] || ! check_domain "$1" >/dev/null 2>&1; then
		root_steps+=("systemctl reload-or-restart caddy")
	fi
	is_lingering || root_steps+=("loginctl enable-linger $(id -un)")
}

may_use_sudo() {
	command -v sudo >/dev/null || return 1
	sudo -n true 2>/dev/null && return
	[ -t 0 ] || return 1
	printf 'these steps need root:\n'
	printf '  %s\n' "${root_steps[@]}"
	local answer
	read -r -p "run them with sudo? [y/N] " answer && [[ $answer == [yY]* ]] && sudo true
}

# Run the steps if sudo allows it. Otherwise they stay in root_steps.
run_root_steps() {
	[ ${#root_steps[@]} -gt 0 ] && may_use_sudo || return 0
	local step
	for step in "${root_steps[@]}"; do
		sudo sh -c "$step" || fail "this step failed: sudo $step" "fix the cause, then run install.sh again"
		changes+=("ran sudo $step")
	done
	root_steps=()
}

print_root_steps() {
	[ ${#root_steps[@]} -gt 0 ] || return 0
	printf '\n%s, run as root:\n' "$1"
	printf '  %s\n' "${root_steps[@]}"
}

wait_for_domain() {
	local deadline=$((SECONDS + 60))
	until check_domain "$1" >/dev/null 2>&1; do
		if [ "$SECONDS" -ge "$deadline" ]; then
			check_domain "$1" >&2 && return
			fail "the service is healthy, but https://$1 does not work yet (see sudo journalctl -u caddy)" \
				"point the name's DNS records at this host, open TCP ports 80 and 443, then run install.sh again"
		fi
		sleep 1
	done
}

sandbox_works() {
	systemd-run --user --quiet --wait --property=PrivateUsers=yes --property=PrivateTmp=yes \
		--property=ProtectSystem=strict --property=RuntimeMaxSec=10 true 2>/dev/null
}

render_sandbox() {
	local python
	python=$(.venv/bin/python -c 'import os, sys; print(os.path.realpath(sys.base_prefix))')
	cat deploy/sandbox.conf
	printf 'TemporaryFileSystem="%s:ro"\n' "$checkout"
	printf 'BindReadOnlyPaths="%s"\n' "$checkout/.venv" "$checkout/src" "$checkout/deploy"
	case $python in /usr | /usr/*) ;; *) printf 'BindReadOnlyPaths="%s"\n' "$python" ;; esac
	printf 'BindPaths="%s"\n' "$checkout/local_files"
}

link() {
	local desired=$1
	if [ "$desired" != "$(cat -- "$dropin" 2>/dev/null)" ]; then
		mkdir -p -- "$(dirname -- "$dropin")"
		if [ -n "$desired" ]; then printf '%s\n' "$desired" >"$dropin"; else rm -f -- "$dropin"; fi
		changes+=("updated $dropin")
	fi
	if [ ! -e "$unit_link" ]; then
		mkdir -p -- "$(dirname -- "$unit_link")"
		ln -sf -- "$checkout/deploy/$UNIT" "$unit_link"
		changes+=("linked $unit_link")
	fi
	if ! user_systemctl is-enabled "$UNIT" 2>/dev/null; then
		user_systemctl enable "$checkout/deploy/$UNIT"
		changes+=("enabled $UNIT")
	fi
	if [ ${#changes[@]} -gt 0 ] || [ "$(property NeedDaemonReload)" = yes ]; then user_systemctl daemon-reload; fi
}

# Hash everything that affects the running service. If the hash is unchanged, no restart is needed.
fingerprint() {
	{
		find src deploy/"$UNIT" pyproject.toml requirements.lock -type f ! -path '*/__pycache__/*' -print0 |
			LC_ALL=C sort -z | xargs -0 sha256sum
		cat -- "$dropin" "$settings" 2>/dev/null || true
	} | sha256sum
}

run() {
	local desired
	desired=$(fingerprint)
	user_systemctl is-active "$UNIT" && [ "$desired" = "$(cat "$stamp" 2>/dev/null)" ] && return
	user_systemctl restart "$UNIT" || fail_with_status "the daemon failed to start"
	printf '%s\n' "$desired" >"$stamp"
	changes+=("started $UNIT")
}

# The daemon's status line is its addresses, followed by each reason from /healthz after a semicolon.
wait_until_healthy() {
	local deadline=$((SECONDS + 90)) # a restored node rejects requests for a minute
	until [[ $(property StatusText) =~ ^https?\ [^\;]*$ ]]; do
		if [ "$SECONDS" -ge "$deadline" ] || [ "$(property ActiveState)" = failed ]; then
			fail_with_status "the daemon is unhealthy"
		fi
		sleep 0.5
	done
}

fail_with_status() {
	local status advice=("systemd keeps retrying; see journalctl --user -u $UNIT")
	status=$(property StatusText)
	[ "$(property ActiveState)" != failed ] || advice=("settings are in $settings; after a change, run install.sh again")
	if [ -e "$dropin" ] && [[ $status == *"no such file"* ]]; then
		advice+=("the sandbox hides your files from the daemon, except those in $checkout/local_files")
	fi
	fail "$1: $status" "${advice[@]}"
}

# Print the options with which the client reaches the node from this host.
client_options() {
	local scheme address _
	read -r scheme address _ <<<"$(property StatusText)"
	address=${address%,}
	address=${address/#0.0.0.0:/127.0.0.1:}
	address=${address/#\[::\]:/[::1]:}
	if [ "$scheme" = http ]; then
		[ "$address" = 127.0.0.1:8470 ] || printf ' --url %q' "http://$address"
	elif grep -qsE '^[^#]*(UNIBUS_TLS=|--tls[ =]).?auto' -- "$settings"; then
		printf ' --url %q --ca local_files/tls/ca.crt' "https://$address"
	else
		printf ' --url https://NAME-IN-THE-CERTIFICATE:%s' "${address##*:}"
	fi
}

report() {
	local sandbox=$1 domain=$2 status
	status=$(property StatusText)
	if [ ${#changes[@]} -eq 0 ]; then echo "nothing to change"; else printf '%s\n' "${changes[@]}"; fi
	cat <<-END

		unibus is running and healthy
		  address  ${domain:+https://$domain through Caddy; }$status
		  data     $checkout/local_files
		  sandbox  $sandbox
	END
	if [[ $status == "http "* && ! $status =~ ^http\ (127\.|localhost:|\[::1\]) ]]; then
		printf '\nwarning: without TLS, the network sees who talks in which room, though not what they say. to fix that:\n'
		printf '  deploy/install.sh --domain bus.example.org   # with a public DNS name\n'
		printf '  deploy/install.sh --tls auto                 # on a LAN, or with only an IP address\n'
	fi
	print_root_steps "https://$domain is not ready yet. to finish"
	if [ -e local_files/bootstrap-token ]; then
		printf '\nthis bus has no users yet. become its first admin:\n  cd %q && .venv/bin/unibus%s init YOUR-HANDLE\n' \
			"$checkout" "$(client_options)"
	elif [[ ${changes[*]} == *"set UNIBUS_TLS="* ]]; then
		printf '\nthe address has changed. update your profile (for other users, see docs/how-to/tls.md):\n'
		printf '  cd %q && .venv/bin/unibus%s profile save\n' "$checkout" "$(client_options)"
	fi
	if [ -z "$domain" ] && ! is_lingering; then
		printf '\nthe service runs only while you are logged in. to keep it running:\n  loginctl enable-linger\n'
	fi
}

install() {
	local sandbox=$1 domain=$2 tls=$3 dropin_text=
	cd -- "$checkout"
	check_checkout
	build
	.venv/bin/python -m unibus.deploy.service_settings "$settings" || exit 1
	domain=${domain:-$(installed_domain)}
	[ -z "$tls" ] || configure_tls
	[ -z "$domain" ] || configure_domain "$domain"
	mkdir -p -m 0700 local_files
	if [ "$sandbox" = yes ] && ! sandbox_works; then
		sandbox="no: user namespaces are unavailable, so the daemon can read all your files"
	fi
	[ "$sandbox" != yes ] || dropin_text=$(render_sandbox)
	link "$dropin_text"
	run
	wait_until_healthy
	if [ -n "$domain" ]; then
		plan_proxy "$domain"
		run_root_steps
		[ ${#root_steps[@]} -gt 0 ] || wait_for_domain "$domain"
	fi
	report "$sandbox" "$domain"
}

uninstall() {
	cd -- "$checkout"
	check_checkout
	if [ -e "$units/$UNIT" ] || [ -e "$unit_link" ]; then user_systemctl disable --now "$UNIT"; fi
	rm -f -- "$unit_link" "$dropin" "$stamp"
	rmdir -- "$(dirname -- "$dropin")" 2>/dev/null || true
	user_systemctl daemon-reload
	user_systemctl reset-failed "$UNIT" 2>/dev/null || true
	echo "removed $UNIT; the data is still in $checkout/local_files"
	if [ -n "$(installed_domain)" ] && [ -e "$site" ]; then
		root_steps=("sed -i '\\|^import $site\$|d' /etc/caddy/Caddyfile" "rm $site" "systemctl try-reload-or-restart caddy")
		run_root_steps
		print_root_steps "to remove the site from Caddy"
	fi
}

usage_error() {
	usage >&2
	exit 2
}

main() {
	local sandbox=yes domain='' tls=''
	case "$*" in
	-h | --help)
		usage
		return
		;;
	--uninstall)
		check_host
		uninstall
		return
		;;
	esac
	while [ $# -gt 0 ]; do
		case $1 in
		--domain=* | --tls=*) set -- - "${1%%=*}" "${1#*=}" "${@:2}" ;;
		--no-sandbox) sandbox="no: disabled by --no-sandbox" ;;
		--domain)
			[ $# -gt 1 ] || usage_error
			shift
			domain=${1,,}
			[[ $domain =~ ^([a-z0-9][a-z0-9-]*\.)+[a-z][a-z0-9-]*$ ]] ||
				fail "--domain must be a DNS name such as bus.example.org, not '$1'; for an IP address, use --tls auto"
			;;
		--tls)
			[ "${2:-}" = auto ] || usage_error
			shift
			tls=auto
			;;
		*) usage_error ;;
		esac
		shift
	done
	[ -z "$domain" ] || [ -z "$tls" ] || usage_error
	check_host
	install "$sandbox" "$domain" "$tls"
}

main "$@"
