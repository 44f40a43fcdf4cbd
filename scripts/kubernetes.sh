#!/usr/bin/env bash
# Installs the chart on a real Kubernetes and runs scenarios with a checking client: scripts/kubernetes.sh [SCENARIO]…
# `list` names the scenarios. It prints a line for each, and keeps logs in target/kubernetes. Needs root and cgroup v1.
#   HELM         3, 4 or both (default). Each gets a cluster of its own: Helm 3 with IPv4, Helm 4 with IPv6
#   IP_FAMILY    4 or 6, for all clusters
#   JOBS         scenarios that run at the same time (default: 6)
#   MEMRING_BIN  the binary for the image, instead of a build
#   OLDER_BIN    the binary of the last release in tests/tests/releases.rs, instead of a build
set -euo pipefail
cd "$(dirname "$0")/.."
RELEASED_COMMIT=$(grep -oE '\b[0-9a-f]{40}\b' tests/tests/releases.rs | tail -n 1 | cut -c 1-7)
export PYTHONDONTWRITEBYTECODE=1 RELEASED_COMMIT
if [ "${1:-}" = list ]; then exec python3 tests/kubernetes list; fi
python3 tests/kubernetes check "$@"
scripts/install-tools.sh charts container faults kubernetes
if [[ " ${*:-spread} " == *" spread "* ]]; then scripts/install-tools.sh survive dskit; fi
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")

if [ -z "${MEMRING_BIN:-}" ]; then
  cargo build --profile dist --locked --quiet --package memring
  MEMRING_BIN=$target/dist/memring
fi
# `make upgrade` keeps its build of the release in the same place.
OLDER_BIN=${OLDER_BIN:-$target/releases/memring-$RELEASED_COMMIT}
if [[ ! -x $OLDER_BIN && " ${*:-released} " == *" released"* ]]; then
  rm -rf "$target/releases/source"
  mkdir -p "$target/releases/source"
  git archive "$RELEASED_COMMIT" | tar -x --touch -C "$target/releases/source"
  CARGO_PROFILE_RELEASE_LTO=off CARGO_PROFILE_RELEASE_OPT_LEVEL=1 CARGO_TARGET_DIR="$target/releases/target" \
    cargo build --release --locked --quiet --bin memring --manifest-path "$target/releases/source/Cargo.toml"
  cp "$target/releases/target/release/memring" "$OLDER_BIN"
fi
MEMRING_BIN=$(realpath "$MEMRING_BIN") OLDER_BIN=$(realpath -m "$OLDER_BIN")
# Paths of sockets are limited to 108 bytes, so the state is not in the checkout.
K8S_DIR=$(mktemp -d -t memring-k8s.XXXXXX)
export MEMRING_BIN OLDER_BIN K8S_DIR
# The image gets its licences from cargo, which has another home folder and no network inside the cluster.
export CARGO_HOME=${CARGO_HOME:-$HOME/.cargo} RUSTUP_HOME=${RUSTUP_HOME:-$HOME/.rustup}
cargo fetch --locked --quiet
cluster=tests/kubernetes/cluster.sh
trap '$cluster down' EXIT
trap 'exit 130' INT TERM

status=0
helms=${HELM:-both}
for helm in ${helms/both/3 4}; do
  family=${IP_FAMILY:-$((helm == 3 ? 4 : 6))}
  logs=$target/kubernetes/helm-$helm
  rm -rf "$logs"
  mkdir -p "$logs"
  IP_FAMILY=$family $cluster up
  $cluster in env HELM="$helm" IP_FAMILY="$family" LOGS="$logs" "$PWD/.tools/charts/venv/bin/python" -u tests/kubernetes run "$@" ||
    status=1
  cp -r "$K8S_DIR/log" "$logs/cluster"
  $cluster down
done
echo "kubernetes: $( ((status)) && echo FAILED || echo passed) in $SECONDS s"
exit "$status"
