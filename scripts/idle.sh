#!/usr/bin/env bash
# What idle nodes cost, and how soon a hundred real ones agree: scripts/idle.sh [growth] [hundred], both by default.
# See tests/idle/__main__.py. Makes a network namespace of its own; MEMRING_BIN names another binary.
set -euo pipefail
cd "$(dirname "$0")/.."
if [ -z "${MEMRING_BIN:-}" ]; then
  cargo build --profile dist --locked --quiet --package memring
  MEMRING_BIN=${CARGO_TARGET_DIR:-target}/dist/memring
fi
export PYTHONDONTWRITEBYTECODE=1
exec python3 -u tests/idle --memring "$(realpath "$MEMRING_BIN")" "$@"
