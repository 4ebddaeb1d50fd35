#!/bin/sh
# Simulate a systemd host for one user, and run that user's `systemd --user`.
# Usage: user-manager.sh USER UID HOME PYTHON_PREFIX
#
# Must run in its own cgroup and in new cgroup, mount, network and PID namespaces, so that the real machine is unchanged.
# PYTHON_PREFIX is made accessible even if it is, or links to, a path inside a private directory. The host is 10.250.0.1,
# and `ip netns exec neighbour` runs a command on a second host, 10.250.0.2.
set -eu
user=$1 uid=$2 home=$3 python=$4
run=/run/user/$uid

mount --make-rprivate /
mount -t proc proc /proc
mount -t cgroup2 cgroup2 /sys/fs/cgroup
mkdir /sys/fs/cgroup/manager
echo $$ >/sys/fs/cgroup/manager/cgroup.procs
chown "$uid" /sys/fs/cgroup/cgroup.procs /sys/fs/cgroup/manager /sys/fs/cgroup/manager/cgroup.*

# Normally created by PID 1. sd_booted(3) checks the first directory, and unit sandboxing needs the second.
mount -t tmpfs -o mode=755 tmpfs /run/systemd
mkdir /run/systemd/system /run/systemd/unit-root
mount -t tmpfs -o mode=755 tmpfs /run/user
install -d -m 700 -o "$uid" -g "$uid" "$run"

for file in passwd group; do
	grep -v "^$user:" "/etc/$file" >"/run/user/$file" # the real machine may have a user of this name
	chmod 644 "/run/user/$file"
	mount --bind "/run/user/$file" "/etc/$file"
done
echo "$user:x:$uid:$uid::$home:/bin/sh" >>/etc/passwd
echo "$user:x:$uid:" >>/etc/group

# Cover the outermost directory above $1 that the user cannot enter.
cover_private_parent() {
	private_dir=
	parent=$1
	while [ "$parent" != / ]; do
		[ ! -e "$parent" ] || case $(stat -c %A "$parent") in *[xt]) ;; *) private_dir=$parent ;; esac
		parent=$(dirname "$parent")
	done
	[ -z "$private_dir" ] || mount -t tmpfs -o mode=755 tmpfs "$private_dir"
}

mkdir /run/user/python
mount --bind "$python" /run/user/python
for prefix in "$(realpath "$python")" "$python"; do
	cover_private_parent "$prefix"
	[ -e "$prefix" ] || { mkdir -p "$prefix" && mount --bind /run/user/python "$prefix"; }
done
umount /run/user/python

ip link set lo up
mkdir -p /run/netns
mount -t tmpfs tmpfs /run/netns
ip netns add neighbour
ip link add lan0 type veth peer name lan1 netns neighbour
ip addr add 10.250.0.1/24 dev lan0
ip link set lan0 up
ip -n neighbour addr add 10.250.0.2/24 dev lan1
ip -n neighbour link set lan1 up

setpriv --reuid "$uid" --regid "$uid" --clear-groups env -i "HOME=$home" "USER=$user" PATH=/usr/bin:/bin \
	"XDG_RUNTIME_DIR=$run" "DBUS_SESSION_BUS_ADDRESS=unix:path=$run/bus" /lib/systemd/systemd --user &
wait $!
