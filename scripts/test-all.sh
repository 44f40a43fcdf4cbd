#!/usr/bin/env bash
# `make test-all`: what takes other programs to compare with and to ask with, which it installs, and what takes long.
# `scripts/test-all.sh prepare` only installs and builds what that needs.
set -uo pipefail
cd "$(dirname "$0")/.."
tools=(scripts/install-tools.sh clients counting memcached memcached-tls charts prometheus container packages tracing fuzzing faults survive licences browser terminal)
release=(cargo build --locked --release --package memring --package memring-instructions)
if [ "${1:-}" = prepare ]; then
  # Both at a time: the first waits for the network, and the second ends on one processor.
  "${tools[@]}" &
  "${release[@]}"
  wait
  exit
fi
. scripts/steps.sh
# As `make test` builds it: for one package cargo would choose other features, and compile all anew.
tests=(test --locked --workspace --exclude memring-benches)

# Simulated time is no processor's: these take whatever the steps below leave, which wait for real time now and then.
beside "100 simulated clusters" env SIM_SEEDS=100 cargo "${idly[@]}" "${tests[@]}" --test sim -- --show-output
beside "simulated rings of thirty" env SIM_EVENTS=12 cargo "${idly[@]}" "${tests[@]}" --test events thirty -- --show-output
beside "simulated rings of a hundred" \
  env SIM_EVENTS=2 cargo "${idly[@]}" "${tests[@]}" --test events --test idle hundred -- --ignored --show-output
beside "a million hostile inputs" \
  env MEMRING_CASES=1000000 cargo "${idly[@]}" "${tests[@]}" --test frame_hostile --test text_properties -- --show-output
beside "the store's schedules" chrt --idle 0 scripts/shuttle.sh

step "tools" "${tools[@]}"
beside "programs that fuzz" chrt --idle 0 scripts/fuzz.sh build
step "licences" scripts/licences.sh
step "release build" "${release[@]}"
step "instruction counts" scripts/instructions.sh
alone "cost of TLS" scripts/tls-cost.py "${CARGO_TARGET_DIR:-target}/release/memring" .tools/memcached-tls/memcached 3
alone "abuse" scripts/abuse.sh
alone "abuse over TLS" scripts/abuse.sh --tls "slow requests" handshakes
step "half a million items, copied" scripts/import.py "${CARGO_TARGET_DIR:-target}/release/memring" .tools/bin/memcached
step "a scan beside a share of the memory" scripts/shares.py "${CARGO_TARGET_DIR:-target}/release/memring"
step "documentation" env RUSTDOCFLAGS="-D warnings" cargo doc --locked --workspace --no-deps
step "helm chart" scripts/chart.sh
step "end to end, and against memcached" env COMMANDS=200000 scripts/e2e.sh
# Where io_uring is allowed, all else uses it.
step "the protocol, by epoll" env MEMRING_IO=epoll COMMANDS=100000 scripts/e2e.sh text random
step "slow and broken clients, by epoll" env MEMRING_IO=epoll cargo "${tests[@]}" \
  --test one_node --test front_door --test slow_readers --test watching --test large
step "the page" scripts/page.sh
step "top in a terminal" scripts/top.sh
step "container image" scripts/container.sh
step "installed, and as a package" scripts/packages.sh
step "nodes full of large values" env LARGE_MB="1024 2048" cargo "${tests[@]}" --test large_values -- --show-output
step "faults" scripts/faults.sh
step "idle nodes" scripts/idle.sh
step "pods" scripts/kubelet.sh
# Last: its programs are built while the steps above wait for real time.
step "fuzzing" scripts/fuzz.sh 20
summary "make test-all"
