#!/usr/bin/env bash
# Installs this checkout's daemon as a systemd user service. Run it again after any change to update the service.
# Does not need root. Never modifies the data, or a service installed from another checkout.
set -euo pipefail

UNIT=unibus-membershipd.service
units=${XDG_CONFIG_HOME:-$HOME/.config}/systemd/user
# `systemctl disable` removes the unit's links from $units. This one stays, so that `enable` finds the unit again.
unit_link=${XDG_DATA_HOME:-$HOME/.local/share}/systemd/user/$UNIT
dropin=$units/$UNIT.d/10-install.conf
checkout=$(cd -- "$(dirname -- "${BASH_SOURCE[0]}")/.." && pwd -P)
stamp=.venv/.deployed
changes=()

usage() {
	cat <<-END
		usage: deploy/install.sh [--no-sandbox]   install or update the service
		       deploy/install.sh --uninstall      stop and remove the service, keeping its data

		PYTHON selects the interpreter. UNIBUS_URL and UNIBUS_CA configure the health check
		(default: http://127.0.0.1:8470).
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
	[ "$(id -u)" -ne 0 ] || fail "do not run as root: run as the unprivileged user who will own the service"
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

build() {
	command -v make >/dev/null || fail "make is missing: install it"
	local python=${PYTHON:-python3}
	"$python" -c 'import ensurepip' 2>/dev/null ||
		fail "$python cannot create virtual environments: install Python 3.11 or newer with python3-venv, or set PYTHON"
	[ ! -e .venv ] || venv_is_local || make --silent clean
	make --question .venv/.installed 2>/dev/null && return
	echo "building the environment"
	make --silent .venv/.installed PYTHON="$python" ||
		fail "failed to build the environment (see above); the service was not restarted"
	changes+=("built the environment")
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
		cat -- "$dropin" 2>/dev/null || true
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

wait_until_healthy() {
	local tries
	for tries in {1..30}; do
		.venv/bin/unibus health >/dev/null 2>&1 && return
		sleep 1
	done
	.venv/bin/unibus health >&2 || true
	fail_with_status "the daemon is running but still unhealthy after $tries checks"
}

fail_with_status() {
	fail "$1: $(property StatusText)" "systemd keeps retrying; see systemctl --user status $UNIT, journalctl --user -u $UNIT"
}

report() {
	if [ ${#changes[@]} -eq 0 ]; then echo "nothing to change"; else printf '%s\n' "${changes[@]}"; fi
	cat <<-END

		unibus is running and healthy
		  address  $(property StatusText)
		  data     $checkout/local_files
		  sandbox  $1
	END
	if [ -e local_files/bootstrap-token ]; then
		printf '\nthis bus has no users yet. become its first admin:\n  cd %q && .venv/bin/unibus init YOUR-HANDLE\n' "$checkout"
	fi
	if [ "$(loginctl show-user "$(id -un)" --property=Linger --value 2>/dev/null || true)" != yes ]; then
		printf '\nthe service runs only while you are logged in. to keep it running:\n  loginctl enable-linger\n'
	fi
}

install() {
	local sandbox=$1 settings=
	cd -- "$checkout"
	check_checkout
	build
	mkdir -p -m 0700 local_files
	if [ "$sandbox" = yes ] && ! sandbox_works; then
		sandbox="no: user namespaces are unavailable, so the daemon can read all your files"
	fi
	[ "$sandbox" != yes ] || settings=$(render_sandbox)
	link "$settings"
	run
	wait_until_healthy
	report "$sandbox"
}

uninstall() {
	cd -- "$checkout"
	check_checkout
	if [ -e "$units/$UNIT" ] || [ -e "$unit_link" ]; then user_systemctl disable --now "$UNIT"; fi
	rm -f -- "$unit_link" "$dropin" "$stamp"
	rmdir -- "$(dirname -- "$dropin")" 2>/dev/null || true
	user_systemctl daemon-reload
	echo "removed $UNIT; the data is still in $checkout/local_files"
}

case "$*" in
"")
	check_host
	install yes
	;;
--no-sandbox)
	check_host
	install "no: disabled by --no-sandbox"
	;;
--uninstall)
	check_host
	uninstall
	;;
-h | --help) usage ;;
*)
	usage >&2
	exit 2
	;;
esac
