#!/usr/bin/env bash
# Tests the unit under a real systemd, which runs as process 1 in namespaces and a root folder of its own. It needs root and
# version 2 of control groups. MEMRING_BIN names another binary.
set -euo pipefail
cd "$(dirname "$0")/.."

# boot ROOT: becomes systemd. It sees only /usr of the host, read-only, and none of the host's units.
boot() {
  mount --bind "$1" "$1"
  cd "$1"
  mkdir -p usr proc sys dev run tmp var/tmp var/lib host
  for folder in bin sbin lib lib64; do ln -s "usr/$folder" "$folder"; done
  mount --bind -o ro /usr usr
  mount -t tmpfs none usr/lib/systemd/system
  mount -t tmpfs none usr/lib/systemd/system-generators

  mount -t proc none proc
  mount --bind -o ro proc/sys proc/sys
  mount -t sysfs -o ro none sys
  mount -t cgroup2 none sys/fs/cgroup
  mount -t tmpfs -o mode=755 none dev
  cp -a /dev/{null,zero,full,random,urandom,tty} dev
  ln -s pts/ptmx dev/ptmx

  pivot_root . host
  umount --lazy /host
  mount --make-rshared /
  exec setpriv --bounding-set -sys_time,-sys_module,-sys_boot \
    env -i container=test /usr/lib/systemd/systemd --unit=basic.target
}
if [ "${1:-}" = --boot ]; then boot "$2"; fi

groups=$(findmnt --types cgroup2 --noheadings --first-only --output TARGET || true)
if [ "$(id -u)" != 0 ] || [ ! -x /usr/lib/systemd/systemd ] || [ ! -w "$groups" ]; then
  echo "SKIPPED: the test of the unit needs root, systemd and version 2 of control groups"
  exit 0
fi
if [ -z "${MEMRING_BIN:-}" ]; then
  cargo build --profile dist --locked --quiet --package memring
  MEMRING_BIN=${CARGO_TARGET_DIR:-target}/dist/memring
fi

work=$(mktemp -d)
root=$work/root
units=$root/etc/systemd/system
group=$groups$(sed -n 's/^0:://p' /proc/self/cgroup)/memring-test-$$
init=''
# shellcheck source=scripts/checks.sh
. scripts/checks.sh

clean_up() {
  if [ -n "$init" ]; then kill -KILL "$init" || true; fi
  wait
  find "$group" -type d -delete || true
  rm -rf "$work"
}
trap clean_up EXIT

inside() { timeout 300 nsenter --target "$init" --mount --pid --net "$@"; }
property() { inside systemctl show --value --property "$2" "$1"; }
is_filled() { inside curl --noproxy '*' -fsS "http://127.0.0.$1:11213/startupz?strict"; }

# with_logs FUNCTION: if it fails, prints what the nodes logged last.
with_logs() {
  if "$1"; then return; fi

  tail -n 12 "$root"/*.log
  return 1
}

scenario() { check "${1//_/ }" with_logs "$1"; }

# install_unit NAME: the unit with its own configuration and state. Its timeouts are so short that the node must extend them.
install_unit() {
  sed "s|/usr/bin/memring|/opt/memring|; s|memring.toml|$1.toml|; s|^StateDirectory=.*|StateDirectory=$1|" \
    deploy/systemd/memring.service >"$units/$1.service"
  printf '[Service]\nTimeoutSec=5s\nStandardOutput=append:/%s.log\n' "$1" >>"$units/$1.service"
}

# configure NUMBER [LINE…]: one of three hosts.
configure() {
  printf '%s\n' "name = 'n$1'" "listen = '127.0.0.$1'" "data-dir = '/var/lib/n$1'" "threads = 1" "expect = 3" \
    "join = '127.0.0.1,127.0.0.2,127.0.0.3'" "${@:2}" >"$root/etc/memring/n$1.toml"
}

start_systemd() {
  mkdir "$group"
  (
    echo "$BASHPID" >"$group/cgroup.procs"
    exec unshare --mount --pid --net --ipc --uts --cgroup --kill-child scripts/systemd.sh --boot "$root"
  ) </dev/null >"$work/boot" 2>&1 &

  for _ in $(seq 100); do
    init=$(pgrep --parent $! || true)
    # Until the process is systemd, its root folder is the host's.
    if grep -qsx systemd "/proc/$init/comm" && inside systemctl --quiet is-active basic.target 2>/dev/null; then return; fi
    sleep 0.2
  done
  cat "$work/boot"
  return 1
}

a_mount_in_place_of_the_link_fails_as_the_manual_says() {
  inside mount --mkdir -t tmpfs none /var/lib/memring &&
    ! inside systemctl start memring &&
    inside systemctl stop memring &&
    [ "$(property memring ExecMainStatus)" = 238 ] &&
    inside umount /var/lib/memring &&
    inside rmdir /var/lib/memring
}

disks_mounted_as_the_manual_says_are_used() {
  echo 'disk = ["/var/lib/memring/values:64m", "/var/lib/memring-2/values:64m"]' >>"$root/etc/memring/memring.toml"
  sed -n '/^\[Unit\]/,/^StateDirectory/p' docs/reference/storage.md >>"$units/memring.service"

  inside install -d -m 0700 /var/lib/private /var/lib/private/memring{,-2} &&
    inside mount -t tmpfs -o mode=755 none /var/lib/private/memring &&
    inside mount -t tmpfs -o mode=755 none /var/lib/private/memring-2 &&
    inside systemctl daemon-reload &&
    inside systemctl start memring &&
    inside /opt/memring set key kept &&
    inside systemctl restart memring &&
    [ "$(inside /opt/memring get key)" = kept ] &&
    inside ls /var/lib/private/memring{,-2}/values &&
    inside systemctl stop memring
}

hosts_start_one_after_the_other() {
  inside systemctl start n1 &&
    [[ $(property n1 StatusText) = "no ring yet: 1 of 3 "* ]] &&
    inside systemctl start n2 &&
    inside systemctl start n3 &&
    is_filled 3
}

each_restart_ends_with_a_filled_node() {
  inside /opt/memring set key kept || return 1
  for host in 1 2 3; do
    inside systemctl restart "n$host" && is_filled "$host" || return 1
  done
  [ "$(inside /opt/memring get key)" = kept ]
}

an_invalid_option_fails_the_restart() {
  configure 3 "memory-limit = 'much'"
  ! inside systemctl restart n3 && inside systemctl stop n3 && grep much "$root/n3.log"
}

a_wrong_cluster_name_fails_the_restart() {
  configure 3 "cluster-name = 'wrong'" "start-wait = '0s'"
  ! inside systemctl restart n3 && inside systemctl stop n3 && grep 'is stuck for .*--cluster-name' "$root/n3.log"
}

a_stop_that_waits_for_another_host_outlasts_the_timeout() {
  configure 3
  inside systemctl stop --no-block n1 &&
    sleep 10 &&
    [ "$(property n1 SubState)" = stop-sigterm ] &&
    inside systemctl start n3 &&
    inside systemctl stop n1 &&
    [[ $(tail -n 1 "$root/n1.log") = *stopped ]]
}

umask 022
mkdir -p "$units" "$root/etc/memring"
install -D "$MEMRING_BIN" "$root/opt/memring"
cp deploy/systemd/memring.toml "$root/etc/memring"
echo '127.0.0.1 localhost' >"$root/etc/hosts"
systemd-id128 new >"$root/etc/machine-id"
echo '[Unit]' >"$units/sysinit.target"
# systemd forgets the result of a unit that nothing refers to.
printf '[Unit]\nBefore=memring.service\n' >"$units/basic.target"
for name in memring n1 n2 n3; do install_unit "$name"; done
for host in 1 2 3; do configure "$host"; done
start_systemd

scenario a_mount_in_place_of_the_link_fails_as_the_manual_says
scenario disks_mounted_as_the_manual_says_are_used
scenario hosts_start_one_after_the_other
scenario each_restart_ends_with_a_filled_node
scenario an_invalid_option_fails_the_restart
scenario a_wrong_cluster_name_fails_the_restart
scenario a_stop_that_waits_for_another_host_outlasts_the_timeout
report_checks
