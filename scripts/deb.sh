#!/usr/bin/env bash
# Makes the Debian package of a built binary: scripts/deb.sh BINARY OUTPUT (a file or a folder)
set -euo pipefail
binary=$(realpath "$1") output=$(realpath -m "$2")
cd "$(dirname "$0")/.."
scripts/install-tools.sh packages
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
# cargo-deb looks for what it packs where cargo builds it.
built=$work/release
mkdir -p "$built/share"
# Backtraces and profiles keep the names of functions: cargo-deb would remove them.
strip --strip-debug -o "$built/memring" "$binary"
"$binary" manual "$built/share/man"
"$binary" completions bash >"$built/share/memring.bash"
"$binary" completions zsh >"$built/share/_memring"
"$binary" completions fish >"$built/share/memring.fish"
scripts/notices.py >"$built/share/third-party-licences.txt"
# To Debian a version with `~` comes before the one without: the release replaces what came before it.
version=$("$binary" --version | sed 's/^memring //; s/-/~/')
CARGO_TARGET_DIR=$work .tools/bin/cargo-deb --package memring --no-build --no-strip --locked --deb-version "$version-1" --output "$output"
