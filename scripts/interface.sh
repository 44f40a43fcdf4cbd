#!/usr/bin/env bash
# Checks that the binary and the chart still have the interface of each release in tests/interface/releases:
#   scripts/interface.sh [PART]…                   all parts by default; MEMRING_BIN names another binary
#   scripts/interface.sh --record COMMIT [PART]…   records a release, whose binary MEMRING_BIN must name
# tests/interface/README.md lists the parts, and says how to change a default.
set -euo pipefail
cd "$(dirname "$0")/.."

if [ -z "${MEMRING_BIN:-}" ]; then
  if [[ " $*" == *" --record"* ]]; then
    echo "interface: set MEMRING_BIN to the release's binary; scripts/upgrade.sh builds it in target/releases" >&2
    exit 2
  fi

  make --silent build
  MEMRING_BIN=${CARGO_TARGET_DIR:-target}/quick/memring
fi

scripts/install-tools.sh interface
export MEMRING_BIN PYTHONDONTWRITEBYTECODE=1 PYTHONUTF8=1 PYTHONPATH=$PWD/tests
exec .tools/interface/bin/python -u -m interface "$@"
