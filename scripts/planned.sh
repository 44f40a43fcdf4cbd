#!/usr/bin/env bash
# Checks what planned operations keep on real nodes under load, with each of the chart's files of values (tests/planned):
# scripts/planned.sh [loki|mimir|tempo]…, all by default. MEMRING_BIN names another binary.
set -euo pipefail
cd "$(dirname "$0")/.."
scripts/install-tools.sh charts
if [ -z "${MEMRING_BIN:-}" ]; then
  cargo build --profile dist --locked --quiet --package memring
  MEMRING_BIN=${CARGO_TARGET_DIR:-target}/dist/memring
fi
export MEMRING_BIN PYTHONDONTWRITEBYTECODE=1 PYTHONPATH=$PWD/tests
exec .tools/charts/venv/bin/python -u tests/planned "$@"
