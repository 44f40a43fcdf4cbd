#!/usr/bin/env bash
# `make test`: what every change must pass. Needs Rust, a C compiler and make; installs nothing.
set -uo pipefail
cd "$(dirname "$0")/.."
. scripts/steps.sh

# Only for the property tests: a real node warns of a variable that is not an option.
cases=MEMRING_CASES=${MEMRING_CASES:-100000}
tests=(cargo test --locked --no-fail-fast)
step "build" "${tests[@]}" --no-run
if [ "${#failures[@]}" -gt 0 ]; then summary "make test"; fi
# These ask no clock, so they take the processor time that the tests of real nodes leave while they wait.
beside "simulator, protocol and store" nice -n 19 env "$cases" "${tests[@]}" --test cluster --test protocol --test messages --test store_tiny -- --show-output
step "real nodes" "${tests[@]}" --test cli --test daemon --test client -- --show-output --test-threads $(($(nproc) + 2))
step "unit tests" env "$cases" "${tests[@]}" --lib --bins -- --show-output
step "examples in the documentation" "${tests[@]}" --doc
summary "make test"
