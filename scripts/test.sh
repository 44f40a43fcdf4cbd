#!/usr/bin/env bash
# `make test`: what every change must pass. Needs Rust, a C compiler and make; installs nothing.
set -uo pipefail
cd "$(dirname "$0")/.."
. scripts/steps.sh

step "format" cargo fmt --all --check
# One build, with our assertions and overflow checks on, for all: an optimised one is a third faster, and takes longer than
# that to make. The benches have no tests of their own; clippy sees that they compile. `make test-all` has more seeds and
# hostile bytes.
tests=(cargo test --locked --workspace --exclude memring-benches)
step "build" "${tests[@]}" --no-run
# While tests wait for real time. They start first, or they would wait for cargo's lock.
beside "clippy" sh -c 'sleep 10 && exec nice -n 19 cargo clippy --locked --workspace --all-targets -- -D warnings'
step "tests" env MEMRING_CASES="${MEMRING_CASES:-100000}" "${tests[@]}" --no-fail-fast -- --show-output
step "client library on real nodes" env MEMRING_BIN="$(realpath "${CARGO_TARGET_DIR:-target}")/debug/memring" scripts/client.sh
summary "make test"
