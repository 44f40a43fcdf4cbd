#!/usr/bin/env bash
# Checks that the binary of `make run` still runs the tuned code: a GET and a SET may take a tenth more instructions than in the
# binary of the packages. If this fails, a crate of the request path is missing in scripts/quick.toml, or a library of it in Cargo.toml.
# Use an idle machine: on a busy one, the counts vary by nearly a tenth.
set -euo pipefail
cd "$(dirname "$0")/.."
percent_max=110
rounds=10000

scripts/install-tools.sh counting
target=${CARGO_TARGET_DIR:-target}
make --silent build
cargo build --locked --quiet --profile dist --package memring
counts=$(mktemp -d)
trap 'rm -rf "$counts"' EXIT

# count PROFILE VERB ROUNDS: prints the instructions of the thread that serves so many requests.
count() {
  local out=$counts/$1-$2-$3.out
  scripts/count-server.py "$out" memring "$target/$1/memring" "$2" "$3" 1 2>"$out.log" || { cat "$out.log" >&2; return 1; }
}

# per_request PROFILE VERB: the difference of two runs, in which the start of the server cancels out.
per_request() {
  local once twice
  once=$(count "$1" "$2" "$rounds") && twice=$(count "$1" "$2" $((2 * rounds))) && echo $(((twice - once) / rounds))
}

status=0
for verb in get set; do
  quick=$(per_request quick "$verb")
  packaged=$(per_request dist "$verb")
  limit=$((packaged * percent_max / 100))
  echo "instructions: $verb of 1 KB in the binary of make run $quick (limit $limit), in that of the packages $packaged"
  if [ "$quick" -gt "$limit" ]; then status=1; fi
done
exit "$status"
