#!/usr/bin/env bash
# A ring of two releases, for each release before this tree: builds it from its commit (once, into target/releases/), lets
# three real nodes run it, replaces them one by one by this tree's program, and back; then runs the fault suite with one and
# with two of three nodes of the old release. scripts/upgrade.sh [STORY]…: those stories only (see scripts/faults.sh), mixed
# both ways. RELEASES="0.1.0 c1ad7e1" names some releases, by version or commit.
# scripts/upgrade.sh witnesses: only the upgrade of full nodes that save witness records, from 8cb21fc by default; needs no root.
# FAULT_SEED, SECONDS_A_FAULT, WRITES as there; MEMRING_BIN and OLDER_BIN
# name other programs. Needs git's history, and root for namespaces.
set -euo pipefail
cd "$(dirname "$0")/.."
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
# A test holds this list to git's history. It has "version commit" a line, and two releases can share a version.
releases=$(sed -nE 's/.*\("([^"]+)", "([0-9a-f]{7})[0-9a-f]{33}"\).*/\1 \2/p' tests/tests/releases.rs)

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
  # One folder for all: releases share most dependencies. Less optimised, they build faster and behave the same.
  BUILD_MEMRING_COMMIT=$commit CARGO_TARGET_DIR="$target/releases/target" \
    CARGO_PROFILE_RELEASE_LTO=off CARGO_PROFILE_RELEASE_OPT_LEVEL=1 \
    cargo build --release --locked --quiet --bin memring --manifest-path "$source/Cargo.toml"
  cp "$target/releases/target/release/memring" "$older"
}

if [ -z "${MEMRING_BIN:-}" ]; then
  make --silent build
  MEMRING_BIN=$target/quick/memring
fi
if [ "$*" = witnesses ]; then
  RELEASES=${RELEASES:-8cb21fc}
else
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
    faults upgrade tls
    # Releases without this option save no witness records.
    if [[ $("$older" serve --help) == *--cold-replicas* ]]; then faults witnesses; fi
    set -- kills minority partitions relay
  fi
  for old_nodes in 1 2; do
    echo "mixed: $old_nodes of 3 nodes run $name"
    faults --mixed "$old_nodes" "$@"
  done
}

# operate COMMIT: doctor, remove, drain and cold replicas beside the program `older`.
operate() {
  case $1 in
    # These tests are written for the releases after 0.1.0.
    d0da5be) ;;
    # The last release without cold replicas.
    b9dcb62) OLDER_BIN=$older cargo test --locked --quiet --test cli -- --ignored older_release mixed_ring:: ;;
    *) OLDER_BIN=$older cargo test --locked --quiet --test cli -- --ignored older_release ;;
  esac
}

if [ -n "${OLDER_BIN:-}" ]; then
  older=$OLDER_BIN
  mix "$OLDER_BIN" "$@"
  exit
fi
for name in ${RELEASES:-$(awk '{ print $2 }' <<<"$releases")}; do
  commits=$(awk -v name="$name" '$1 == name || $2 == name { print $2 }' <<<"$releases")
  [ -n "$commits" ] || { echo "upgrade: no release $name; there are: $(xargs <<<"$releases")" >&2; exit 2; }
  for commit in $commits; do
    build_release "$commit"
    [ $# -gt 0 ] || operate "$commit"
    mix "$commit" "$@"
  done
done
