#!/usr/bin/env bash
# Tests what is installed without a container: `make install`, the systemd unit and the Debian package, each unpacked into a
# folder of its own and run there. MEMRING_BIN names another binary.
set -euo pipefail
cd "$(dirname "$0")/.."
scripts/install-tools.sh packages tracing lintian
if [ -z "${MEMRING_BIN:-}" ]; then
  cargo build --profile dist --locked --quiet --package memring
  MEMRING_BIN=${CARGO_TARGET_DIR:-target}/dist/memring
fi
MEMRING_BIN=$(realpath "$MEMRING_BIN")
# Of 10; what a service may do that serves a network, keeps files and sees its memory limit.
exposure_max=1.5
work=$(mktemp -d)
server=
. scripts/checks.sh
trap 'if [ -n "$server" ]; then kill -KILL "$server" 2>/dev/null || true; fi; rm -rf "$work"' EXIT

free_port() { PYTHONPATH=tests/e2e python3 -Bc 'from cluster import free_base_port; print(free_base_port(1))'; }

# serves BINARY CONFIG: a node by the installed configuration, but for its ports and folder, stores and answers.
serves() {
  local port answer
  port=$(free_port)
  "$1" serve --config "$2" --port "$port" --peer-port 0 --admin-port 0 --data-dir "$work/data" >"$work/server.log" 2>&1 &
  server=$!
  for _ in $(seq 100); do
    answer=$( (exec 3<>"/dev/tcp/127.0.0.1/$port" && printf 'set k 0 0 2\r\nhi\r\nget k\r\nquit\r\n' >&3 && cat <&3) 2>/dev/null |
      tr -d '\r') || true
    if [ "$answer" = "$(printf 'STORED\nVALUE k 0 2\nhi\nEND')" ]; then break; fi
    sleep 0.1
  done
  cat "$work/server.log"
  echo "$answer"
  kill -TERM "$server" && wait "$server" && server= && [[ $answer == *"VALUE k 0 2"?hi?END ]]
}

exposure() {
  local told
  told=$(systemd-analyze security --offline=true "$1" | sed -n 's/.*exposure level for [^ ]*: \([0-9.]*\).*/\1/p')
  echo "packages: exposure of the unit by systemd-analyze: $told of 10"
  awk -v told="$told" -v most="$exposure_max" 'BEGIN { exit !(told != "" && told <= most) }'
}

# The unit names a binary that is not there, which alone is worth a word from it.
verifies() { sed "s|/usr/bin/memring|$MEMRING_BIN|" "$1" >"$work/memring.service" && systemd-analyze verify --man=no "$work/memring.service"; }

# sorts_by_version PACKAGE: to Debian, a development version comes before its release.
sorts_by_version() {
  local version relation=eq
  version=$("$MEMRING_BIN" --version | cut -d ' ' -f 2)
  if [[ $version == *-* ]]; then relation=lt; fi

  dpkg --compare-versions "$(dpkg-deb --field "$1" Version)" "$relation" "${version%%-*}-1"
}

# The package's own postrm would also change this machine's systemd, so the test runs the part that is ours.
only_a_purge_removes_items() {
  local root=$work/purged action
  mkdir -p "$root/var/lib/private/"{memring,other}
  ln -s private/memring "$root/var/lib/memring"
  touch "$root/var/lib/memring/items"

  for action in upgrade remove purge; do
    [ -e "$root/var/lib/memring/items" ] && DPKG_ROOT=$root deploy/debian/postrm "$action" || return 1
  done

  [ -z "$(find "$root/var" -name memring)" ] && [ -d "$root/var/lib/private/other" ] &&
    dpkg-deb --info "$work/memring.deb" postrm | grep /var/lib/private/memring
}

# system_calls NAME…: these, with the members of groups (@…) in their place.
system_calls() {
  local name
  for name; do
    if [[ $name = @* ]]; then system_calls $(systemd-analyze syscall-filter "$name" | awk 'NR > 1 && $1 != "#"'); else echo "$name"; fi
  done
}

# allows_all_calls UNIT: its filter has every system call of a node with TLS and disks, from its start over a reload to its stop.
allows_all_calls() {
  local port tracer line served=yes tls=$work/tls
  port=$(free_port)
  "$MEMRING_BIN" certs create "$tls"
  strace -f -qq -o "$work/calls" "$MEMRING_BIN" serve --name n1 --replicas 1 --port "$port" --peer-port 0 --admin-port 0 -m 16 -I 1m \
    --data-dir "$work/traced" --disk "$work/values:64m" \
    --tls-cert "$tls/nodes.crt" --tls-key "$tls/nodes.key" --tls-ca "$tls/ca.crt" --gossip-keys "$tls/gossip.keys" &
  tracer=$!
  local client=(--server "localhost:$port" --ca "$tls/ca.crt")
  for _ in $(seq 100); do "$MEMRING_BIN" set k v "${client[@]}" && break || sleep 0.1; done
  server=$(awk '{ print $1; exit }' "$work/calls")
  "$MEMRING_BIN" bench "${client[@]}" --fill --keys 400 --value-size 100000 --operations 400 --warm-up 0s --timeout 30s || served=
  kill -HUP "$server" && kill -TERM "$server" && wait "$tracer" && server= && [ -n "$served" ] || return 1
  # Later lines add to the first one, or take from it.
  while read -r line; do
    if [[ $line = '~'* ]]; then system_calls ${line#'~'} | sed 's/$/ denied/'; else system_calls $line | sed 's/$/ allowed/'; fi
  done < <(sed -n 's/^SystemCallFilter=//p' "$1") >"$work/filter"
  awk -F '[ (]+' 'NR == FNR { filter[$1] = $2; next }
    $2 ~ /^[a-z]/ && !seen[$2]++ && filter[$2] != "allowed" { print "not allowed:", $2; denied = 1 }
    END { exit denied || !seen["pwritev"] }' "$work/filter" "$work/calls"
}

# jemalloc's own `make install` would put its library below DESTDIR, where the linker does not look.
build_environment=$(make --silent install DESTDIR="$work/installed" MEMRING_BIN= CARGO="sh -c 'env; false'" 2>/dev/null || true)
check "make install: the build does not inherit DESTDIR" \
  test "$(grep -oE '^PATH=|DESTDIR=' <<<"$build_environment")" = PATH=

make --no-print-directory install DESTDIR="$work/installed" PREFIX=/usr MEMRING_BIN="$MEMRING_BIN" >/dev/null
check "make install: the node serves by its configuration" \
  serves "$work/installed/usr/bin/memring" "$work/installed/etc/memring/memring.toml"
echo "# changed" >"$work/installed/etc/memring/memring.toml"
make --no-print-directory install DESTDIR="$work/installed" PREFIX=/usr MEMRING_BIN="$MEMRING_BIN" >/dev/null
check "make install again: a changed configuration stays" grep -q changed "$work/installed/etc/memring/memring.toml"
if command -v systemd-analyze >/dev/null; then
  check "the unit is valid" verifies "$work/installed/usr/lib/systemd/system/memring.service"
  check "the unit is hardened" exposure "$work/installed/usr/lib/systemd/system/memring.service"
  grep '^packages: ' "$work/log" || true
  check "the unit allows the node's system calls" allows_all_calls "$work/installed/usr/lib/systemd/system/memring.service"
else
  echo "SKIPPED: the check of the unit needs a machine with systemd"
fi

check "make install: manual and completions" ls "$work/installed/usr/share/man/man1/memring-serve.1" \
  "$work/installed/usr/share/bash-completion/completions/memring"

check "the Debian package is made" scripts/deb.sh "$MEMRING_BIN" "$work/memring.deb"
dpkg-deb --extract "$work/memring.deb" "$work/unpacked"
check "the package has binary, unit, configuration, licences, manual and completions" bash -c "cd '$work/unpacked' && ls -l usr/bin/memring \
  usr/lib/systemd/system/memring.service etc/memring/memring.toml usr/share/doc/memring/copyright usr/share/doc/memring/README.md \
  usr/share/man/man1/memring.1* usr/share/bash-completion/completions/memring usr/share/zsh/vendor-completions/_memring \
  usr/share/fish/vendor_completions.d/memring.fish"
check "the package has all pages of the manual" diff --recursive docs "$work/unpacked/usr/share/doc/memring/docs"
check "lintian has no error or warning" lintian --fail-on error,warning "$work/memring.deb"
check "only a purge removes the saved items" only_a_purge_removes_items
check "a release is newer than what is built before it" sorts_by_version "$work/memring.deb"
check "the package's node serves by its configuration" serves "$work/unpacked/usr/bin/memring" "$work/unpacked/etc/memring/memring.toml"
check "it takes memcached's name for no other package" bash -c "! ls '$work/unpacked/usr/bin/memcached' 2>/dev/null"
echo "packages: $(dpkg-deb --show --showformat '${Package} ${Version} ${Architecture}, depends on ${Depends}' "$work/memring.deb")"
report_checks
