#!/usr/bin/env bash
# Builds the last release with the profile `dist`, once, and prints the path of its binary. Benchmarks compare the tree with it.
# `scripts/build-baseline.sh COMMIT` builds that commit instead. Needs git's history.
set -euo pipefail
cd "$(dirname "$0")/.."

last_release=$(grep -oE '\b[0-9a-f]{40}\b' tests/tests/releases.rs | tail -n 1)
if ! commit=$(git rev-parse --verify --quiet "${1:-$last_release}^{commit}"); then
  echo "build-baseline: there is no commit ${1:-$last_release}: run \`git fetch --unshallow\`, or pass --baseline to the benchmark" >&2
  exit 1
fi

# The binaries in target/releases are less optimised, so every tree would beat them.
folder=$(realpath -m "${CARGO_TARGET_DIR:-target}/baseline")
binary=$folder/memring-${commit:0:7}

if [ ! -x "$binary" ]; then
  echo "build-baseline: building ${commit:0:7}" >&2
  rm -rf "$folder/source"
  mkdir -p "$folder/source"

  # cargo goes by the times of files, and may have built a later commit here.
  git archive "$commit" | tar -x --touch -C "$folder/source"
  cargo build --profile dist --locked --quiet --package memring --manifest-path "$folder/source/Cargo.toml" --target-dir "$folder/target"
  mv "$folder/target/dist/memring" "$binary"
fi
echo "$binary"
