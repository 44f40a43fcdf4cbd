#!/usr/bin/env bash
# Packages the crates that can be published. Each must build from its archive, and contain both licences.
# scripts/crates.sh --pack FOLDER only writes the archives into that folder.
set -euo pipefail
cd "$(dirname "$0")/.."
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-target}/crates

crates=$(cargo metadata --no-deps --format-version 1 | python3 -c '
import json, sys
print(*(package["name"] for package in json.load(sys.stdin)["packages"] if package["publish"] != []))')
read -ra names <<<"$crates"

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
# cargo's own verification caches the crates by version, and would build the client against the protocol of an earlier run.
cargo package --locked --allow-dirty --no-verify --exclude-lockfile --target-dir "$work/target" "${names[@]/#/--package=}"

if [ "${1:-}" = --pack ]; then
  cp --target-directory "${2:?--pack needs a folder}" "$work"/target/package/*.crate
  exit
fi

printf '[workspace]\nresolver = "3"\nmembers = ["memring-*"]\n[patch.crates-io]\n' >"$work/Cargo.toml"
for name in "${names[@]}"; do
  mkdir "$work/$name"
  tar --extract --touch --strip-components=1 --directory "$work/$name" --file "$work/target/package/$name"-*.crate
  cmp LICENSE-APACHE "$work/$name/LICENSE-APACHE"
  cmp LICENSE-MIT "$work/$name/LICENSE-MIT"
  echo "$name.path = \"$name\"" >>"$work/Cargo.toml"
done

cp Cargo.lock "$work"
cargo check --quiet --manifest-path "$work/Cargo.toml" --workspace --all-features
echo "packages: with licences, and complete: $crates"
