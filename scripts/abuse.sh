#!/usr/bin/env bash
# A node while clients and peers misbehave: scripts/abuse.sh [--tls] [CASE]…; see tests/abuse/__main__.py.
# MEMRING_BIN names another binary. What it starts has a network and process numbers of its own, which end with it. As root, its node
# runs before all other programs of the machine (real-time scheduling), so do not start it where others work.
set -euo pipefail
cd "$(dirname "$0")/.."
if [ -z "${MEMRING_BIN:-}" ]; then
  cargo build --profile dist --locked --quiet --package memring
  MEMRING_BIN=${CARGO_TARGET_DIR:-target}/dist/memring
fi
export PYTHONDONTWRITEBYTECODE=1
ulimit -n "$(ulimit -Hn)"
own=(unshare --net --pid --fork --kill-child)
if [ "$(id -u)" != 0 ]; then own+=(--map-root-user); fi
exec "${own[@]}" --mount-proc bash -c 'ip link set lo up && exec "$@"' - \
  python3 -u tests/abuse --memring "$(realpath "$MEMRING_BIN")" "$@"
