#!/usr/bin/env bash
# Real nodes through faults, and what their clients saw: scripts/faults.sh [STORY]…, all of them by default.
#   weak        level one, where the checkers must find something
#   control     the clients of races on memcached: Porcupine (tests/porcupine) must accept one server, and reject three
#   races       no fault: clients of all nodes change the same few keys, and new keys
#   locks       locks by add and delete, while one link loses its packets for a second (use --free-memory)
#   levels      all commands on the same keys at mixed levels, while nodes are cut off in turn: none may exit
#   failover    kill -9 and SIGSTOP of one node: no set or delete may fail unless its key has several writers
#   own         six nodes, two copies: WRITES writes on one connection, each read back at once (100000)
#   kills       kill -9, restart, SIGSTOP, at the default levels, until WRITES writes are acknowledged (100000)
#   outages     two of three nodes crash or hang for longer than --refound-after: keys may miss, and no old value returns
#   restarts    SIGTERM and restart, node by node, with one copy: how much of the cache is kept
#   replace     all nodes replaced under new names, with a client at work: hits and failed requests
#   copies      the same while the ring goes from two copies to three and back
#   disks       two copies, most values on disk: SIGTERM and kill -9 of one node, and what it fetches afterwards
#   tls         node by node to TLS, other certificates and keys, and back, with clients at work
#   overload    900 connections with 100 sets each, beside the other clients; then kill -9 and a restart
#   minority    one node cut off: every command on both sides, and how soon the copies are equal afterwards
#   partitions  a one-way cut, a bridge, 10 % loss
#   removal     two of five nodes are cut off until the others have removed both, with clients on both sides
#   relay       delay, jitter, reordered and doubled datagrams, silence towards one node
#   calm        no fault: how fast the clients are (not by default)
# FAULT_SEED chooses what happens when; SECONDS_A_FAULT how long each lasts (5). MEMRING_BIN names another program.
# Memory is full, except in restarts. With --free-memory before the stories it is not, and nothing may be missing; without
# arguments both run, and races, levels, failover, kills, partitions and relay also run full with --cold-replicas 1.
# Locks, levels, minority and partitions need root: they make network namespaces, and remove them.
set -euo pipefail
cd "$(dirname "$0")/.."
if [ "$(id -u)" != 0 ] && [[ " ${*:-minority} " =~ \ (locks|levels|minority|partitions)\  ]]; then
  echo "faults: locks, levels, minority and partitions need root, for network namespaces" >&2
  exit 1
fi
scripts/install-tools.sh faults
if [[ " ${*:-control} " == *" control "* ]]; then scripts/install-tools.sh memcached; fi
if [ -z "${MEMRING_BIN:-}" ]; then
  make --silent build
  MEMRING_BIN=$PWD/target/quick/memring
  if [ -n "${CARGO_TARGET_DIR:-}" ]; then MEMRING_BIN=$(realpath "$CARGO_TARGET_DIR")/quick/memring; fi
fi
export MEMRING_BIN FAULT_SEED=${FAULT_SEED:-1}
tests=(cargo test --locked --quiet --test cluster faults::)
if [ $# -gt 0 ]; then
  "${tests[@]}" --no-run
  exec "${CARGO_TARGET_DIR:-target}/debug/faults" --binary "$MEMRING_BIN" --seed "$FAULT_SEED" \
    --writes "${WRITES:-100000}" --seconds "${SECONDS_A_FAULT:-5}" "$@"
fi
exec "${tests[@]}" -- --ignored --nocapture --test-threads 1
