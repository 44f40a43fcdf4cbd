#!/usr/bin/env bash
# Runs the store's tests of thread schedules: its locks and atomics replaced by those of a scheduler (shuttle) that tries
# thousands of orders. In a folder of its own, since `--cfg shuttle` rebuilds everything that it is told.
set -euo pipefail
cd "$(dirname "$0")/.."
# Unoptimised: all tests of the store are compiled, and only these few run.
unoptimised=(--config profile.dev.package.memring-store.opt-level=0 --config profile.dev.package.memring-protocol.opt-level=0)
RUSTFLAGS="--cfg shuttle" cargo test "${unoptimised[@]}" --locked --package memring-store --lib --target-dir target/shuttle \
  tests::schedules -- "$@"
