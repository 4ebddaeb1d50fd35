#!/bin/sh
# Boots a container with systemd, a journal and sshd on the root file system mounted at ROOT.
# Usage: boot-host.sh NAME SSH ROOT, as the first process in a full set of new namespaces.
#
# SSH contains sshd's configuration and keys. Running this again with the same ROOT is a reboot.
set -eu
name=$1 ssh=$2 root=$3

mount --make-rprivate /
cd "$root"
for own in dev run tmp; do
	mount -t tmpfs -o mode=755 tmpfs "$own"
done
chmod 1777 tmp
mount -t proc proc proc
mount --bind proc/sys proc/sys
mount -o remount,bind,ro proc/sys
mount -t sysfs -o ro sysfs sys
mount -t cgroup2 cgroup2 sys/fs/cgroup

mkdir dev/pts dev/shm
for device in null zero full random urandom tty; do
	touch "dev/$device"
	mount --bind "/dev/$device" "dev/$device"
done
mount -t devpts -o newinstance,ptmxmode=0666,mode=620,gid=5 devpts dev/pts
mount -t tmpfs -o mode=1777 tmpfs dev/shm
ln -s pts/ptmx dev/ptmx
ln -s /proc/self/fd dev/fd

hostname "$name"
if [ ! -e etc/ssh/host ]; then
	cp -r "$ssh" etc/ssh/host
	chmod 755 etc/ssh/host
	echo "$name" >etc/hostname
	echo "127.0.0.1 localhost $name" >etc/hosts # or sudo waits for a name server that it cannot reach
	: >etc/machine-id
	chroot . usermod -p '*' root
	rm -rf etc/systemd/system/*.wants
	for unit in getty.target systemd-logind.service systemd-modules-load.service systemd-sysctl.service systemd-udevd.service; do
		ln -s -f /dev/null "etc/systemd/system/$unit"
	done
	printf '[Service]\nRuntimeDirectory=sshd\nExecStart=/usr/sbin/sshd -D -e -f /etc/ssh/host/sshd_config\n' \
		>etc/systemd/system/host-ssh.service
	mkdir etc/systemd/system/multi-user.target.wants
	ln -s ../host-ssh.service etc/systemd/system/multi-user.target.wants/
fi

pivot_root . mnt
umount -l /mnt
# As in Docker, a host may not reboot, set the clock, load modules or reach devices: the kernel is the real machine's.
exec setpriv --bounding-set -sys_boot,-sys_time,-sys_module,-sys_rawio \
	env -i container=other PATH=/usr/sbin:/usr/bin:/sbin:/bin /lib/systemd/systemd --unit=multi-user.target
