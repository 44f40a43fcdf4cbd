#!/usr/bin/env bash
# Tests io_uring on Debian 12's kernel, Linux 6.1, in qemu: the ring's unit tests, fairness, the text tables and the cost of a GET.
#
# scripts/old-kernel.sh [COMMAND…]   with a command, runs that in the guest instead
#   MEMRING_BIN     the binary to test; by default the one of `make run` is built
#   KERNEL_PACKAGE  another kernel, such as linux-image-6.12-amd64
#
# The guest has no network device, and sees this machine's files read-only. It is emulated, and its clock counts instructions, so
# results hardly depend on the load of the host. Takes four minutes of one core.
# Needs an x86-64 host with Debian 12's packages.
set -euo pipefail
cd "$(dirname "$0")/.."
package=${KERNEL_PACKAGE:-linux-image-amd64}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

fail() {
  echo "old-kernel: $*" >&2
  exit 1
}

# Keeps the kernel and the modules for 9p in $kernel. The package is unpacked, not installed.
fetch_kernel() {
  local image
  [ ! -e "$kernel/vmlinuz" ] || return 0
  # Private lists, because the system's may be missing or stale and only root can update them.
  local apt=(--option "Dir::State::Lists=$work/lists" --option "Dir::Cache=$work" --option APT::Sandbox::User=)
  mkdir -p "$work/lists/partial" "$kernel/modules"
  apt-get "${apt[@]}" -qq --option Acquire::Retries=3 update
  image=$(apt-cache "${apt[@]}" depends "$package" | awk '$1 == "Depends:" && $2 ~ /^linux-image-/ { print $2; exit }') || true
  [ -n "$image" ] || fail "apt has no package $package"
  [ -n "${KERNEL_PACKAGE:-}" ] || [[ $image == linux-image-6.1.* ]] || fail "$image is not Linux 6.1: use Debian 12, or set KERNEL_PACKAGE"
  (cd "$work" && apt-get "${apt[@]}" -qq --option Acquire::Retries=3 download "$image")
  dpkg-deb --extract "$work"/linux-image-*.deb "$work/package"
  find "$work/package" -regextype posix-extended -regex '.*/kernel/(drivers/virtio|net/9p|fs/(9p|netfs|fscache))/.*\.ko.*' \
    -exec cp --target-directory "$kernel/modules" {} +
  cp "$work"/package/boot/vmlinuz-* "$kernel/vmlinuz"
}

# test_executable NAME CARGO_ARGUMENT…: builds tests, and prints the path of the executable of the target NAME.
test_executable() {
  cargo test --locked --quiet --no-run --message-format json-render-diagnostics "${@:2}" |
    sed -nE "s|.*\"executable\":\"([^\"]*/$1-[0-9a-f]+)\".*|\1|p" | grep .
}

# Prints the commands that the guest runs by default.
default_tests() {
  local ring server
  .tools/venv/bin/python -c 'import pylibmc, pymemcache' 2>/dev/null || scripts/install-tools.sh clients >&2
  if [ -z "${MEMRING_BIN:-}" ]; then
    make --silent build
    MEMRING_BIN=${CARGO_TARGET_DIR:-target}/quick/memring
  fi
  ring=$(test_executable memring_uring --lib)
  server=$(test_executable daemon --test daemon)
  # With `uring`, a node that gets no ring fails instead of using epoll.
  echo 'export MEMRING_IO=uring'
  # Emulation is slow, so only the tests about receive buffers run.
  printf '%q buffer\n%q fairness::more_busy_clients\n' "$ring" "$server"
  printf '.tools/venv/bin/python tests/e2e/tables.py %q\n' "$MEMRING_BIN"
  printf '.tools/venv/bin/python scripts/io-cost.py %q 2\n' "$MEMRING_BIN"
}

# Packs BusyBox, the modules and the script $work/root/commands into $work/initramfs.
make_initramfs() {
  mkdir -p "$work"/root/{bin,host,proc}
  cp /bin/busybox "$work/root/bin/"
  cp -r "$kernel/modules" "$work/root/"
  cat >"$work/root/init" <<'INIT'
#!/bin/busybox sh
/bin/busybox --install -s /bin
mount -t proc proc /proc
mkdir -p /lib/modules
mv /modules "/lib/modules/$(uname -r)"
depmod
modprobe -a virtio_pci 9pnet_virtio 9p
mount -t 9p -o ro,trans=virtio,version=9p2000.L,cache=loose,msize=262144 host /host
mount -t proc proc /host/proc
mount -t sysfs sysfs /host/sys
mount -t devtmpfs dev /host/dev
mkdir -p /host/dev/shm
mount -t tmpfs tmpfs /host/dev/shm
cp /commands /host/dev/shm/
ip link set lo up
ulimit -n 65536
echo "kernel: Linux $(uname -r)"
chroot /host /bin/bash -e /dev/shm/commands </host/dev/null 2>&1 | cat
echo "guest: $(cat /host/dev/shm/result 2>/dev/null || echo failed)"
poweroff -f
INIT
  chmod +x "$work/root/init"
  (cd "$work/root" && find . | /bin/busybox cpio -o -H newc 2>/dev/null) >"$work/initramfs"
}

[ "$(uname -m)" = x86_64 ] || fail "the guest runs the host's programs, so the host must be x86-64"
scripts/install-tools.sh qemu
kernel=.tools/kernels/$package
fetch_kernel
mkdir "$work/root"
{
  printf 'export PATH=%q TMPDIR=/dev/shm LANG=C.UTF-8 PYTHONDONTWRITEBYTECODE=1\ncd %q\n' "$PATH" "$PWD"
  if [ $# = 0 ]; then default_tests; else echo "${*@Q}"; fi
  echo 'echo passed >/dev/shm/result'
} >"$work/root/commands"
make_initramfs
qemu-system-x86_64 -nodefaults -nic none -display none -serial stdio -no-reboot -accel tcg -icount shift=0 -cpu Nehalem -m 3G \
  -kernel "$kernel/vmlinuz" -initrd "$work/initramfs" -append "console=ttyS0 quiet panic=-1 mitigations=off" \
  -virtfs local,path=/,mount_tag=host,security_model=none,readonly=on,multidevs=remap </dev/null |
  sed -u 's/\r$//' | tee "$work/console"
grep -qx 'guest: passed' "$work/console" || fail "the tests failed in the guest"
