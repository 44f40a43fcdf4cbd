#!/usr/bin/env bash
# Builds the binary of a release with profile-guided optimisation, and prints its path. It builds twice: an instrumented binary
# runs the load of scripts/pgo-train.py, and its profile guides the second build.
set -euo pipefail
cd "$(dirname "$0")/.."

folder=$(realpath -m "${CARGO_TARGET_DIR:-target}/pgo")
host=$(rustc --print host-tuple)
binary=$folder/$host/dist/memring

# build FLAG: with an explicit target, the flag does not reach build scripts and macros.
build() {
  CARGO_ENCODED_RUSTFLAGS=$1 cargo build --profile dist --locked --package memring --target "$host" --target-dir "$folder"
}

{
  scripts/install-tools.sh llvm
  rm -rf "$folder/profiles"

  build "-Cprofile-generate=$folder/profiles"
  scripts/pgo-train.py "$binary"
  "$(rustc --print target-libdir)/../bin/llvm-profdata" merge --output "$folder/memring.profdata" "$folder/profiles"

  build "-Cprofile-use=$folder/memring.profdata"
} >&2

echo "$binary"
