#!/usr/bin/env bash
# A ring of the last release and this tree: builds that release from its commit (once, into target/releases/), lets
# three real nodes run it, replaces them one by one by this tree's program, and back; then runs the fault suite with one and
# with two of three nodes of the old release. scripts/upgrade.sh [STORY]…: those stories only (see scripts/faults.sh), mixed
# both ways. scripts/upgrade.sh witnesses: only the upgrade of full nodes that save witness records; needs no root.
# FAULT_SEED, SECONDS_A_FAULT, WRITES as there; MEMRING_BIN and OLDER_BIN
# name other programs. Needs git's history, and root for namespaces.
set -euo pipefail
cd "$(dirname "$0")/.."
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
# A test holds this list to git's history.
release=$(grep -oE '\b[0-9a-f]{40}\b' tests/tests/releases.rs | tail -n 1 | head -c 7)

# build_release COMMIT: sets `older` to that release's program.
build_release() {
  local commit=$1 source="$target/releases/source"
  older="$target/releases/memring-$commit"
  [ -x "$older" ] && return
  git cat-file -e "$commit^{commit}" 2>/dev/null || {
    echo "upgrade: this clone has no commit $commit (git fetch --unshallow)" >&2
    exit 1
  }
  rm -rf "$source" && mkdir -p "$source"
  # With the time of now: cargo goes by it, and may have built a later release there.
  git archive "$commit" | tar -x --touch -C "$source"
  # Less optimised, it builds faster and behaves the same.
  BUILD_MEMRING_COMMIT=$commit CARGO_TARGET_DIR="$target/releases/target" \
    CARGO_PROFILE_RELEASE_LTO=off CARGO_PROFILE_RELEASE_OPT_LEVEL=1 \
    cargo build --release --locked --quiet --bin memring --manifest-path "$source/Cargo.toml"
  cp "$target/releases/target/release/memring" "$older"
}

if [ -z "${MEMRING_BIN:-}" ]; then
  make --silent build
  MEMRING_BIN=$target/quick/memring
fi
if [ "$*" != witnesses ]; then
  scripts/install-tools.sh faults
fi
# The program around the tests comes with them, as `make test` builds them.
cargo test --locked --quiet --test cluster --no-run
faults() {
  "$target/debug/faults" --binary "$MEMRING_BIN" \
    --older "$older" --seed "${FAULT_SEED:-1}" --writes "${WRITES:-50000}" --seconds "${SECONDS_A_FAULT:-3}" "$@"
}

# mix NAME [STORY]…: this tree and the program `older`.
mix() {
  local name=$1 old_nodes
  shift
  if [ "$*" = witnesses ]; then
    faults witnesses
    return
  fi
  if [ $# -eq 0 ]; then
    echo "upgrade from $name, and back"
    faults upgrade tls witnesses
    set -- kills minority partitions relay
  fi
  for old_nodes in 1 2; do
    echo "mixed: $old_nodes of 3 nodes run $name"
    faults --mixed "$old_nodes" "$@"
  done
}

if [ -n "${OLDER_BIN:-}" ]; then
  older=$OLDER_BIN
else
  build_release "$release"
fi
# doctor, remove, drain, mirrors and full nodes beside the program `older`.
[ $# -gt 0 ] || OLDER_BIN=$older cargo test --locked --quiet --test cli -- --ignored older_release
mix "${OLDER_BIN:-$release}" "$@"
