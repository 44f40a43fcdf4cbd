#!/usr/bin/env bash
# What stands between applications and nodes, while nodes come and go: the shipped HAProxy file, each client library with the manual's
# settings, and sessions of Django, Rails and PHP, a rate limiter and a lock, beside memcached. `--help` lists the options.
# It needs root, and runs in namespaces of its own. MEMRING_BIN names another binary.
set -euo pipefail
cd "$(dirname "$0")/../.."
scripts/install-tools.sh memcached java applications

if [ -z "${MEMRING_BIN:-}" ]; then
  cargo build --profile dist --locked --quiet --package memring
  MEMRING_BIN=${CARGO_TARGET_DIR:-target}/dist/memring
fi

export MEMRING_BIN PYTHONDONTWRITEBYTECODE=1 PATH=$PWD/.tools/go/bin:$PATH
exec unshare --net --pid --mount-proc --kill-child .tools/applications/bin/python -u tests/applications "$@"
