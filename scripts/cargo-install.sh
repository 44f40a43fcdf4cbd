#!/usr/bin/env bash
# Installs a commit with `cargo install --locked --git`, and asks that binary for a first value: scripts/cargo-install.sh [COMMIT]
# The default is HEAD. Changes that are not committed are not tested.
set -euo pipefail
cd "$(dirname "$0")/.."
commit=$(git rev-parse --verify "${1:-HEAD}^{commit}")
root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT

cargo install --locked --git "file://$PWD" --rev "$commit" --root "$root" --target-dir "${CARGO_TARGET_DIR:-target}/install" memring

PYTHONPATH=tests python3 -B - "$root/bin/memring" <<'PYTHON'
import sys

from harness import measured_cluster

with measured_cluster([sys.argv[1]], 1) as [node]:
    replies = node.client.exchange(b"set k 0 0 2\r\nhi\r\nget k\r\n", b"END\r\n")
    assert replies == b"STORED\r\nVALUE k 0 2\r\nhi\r\nEND\r\n", replies
PYTHON
echo "packages: the binary of cargo install serves a first get"
