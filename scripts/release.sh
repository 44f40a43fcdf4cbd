#!/usr/bin/env bash
# `make release`: builds the files of a release for this machine's architecture into target/memring-VERSION, and publishes nothing.
# CONTRIBUTING.md lists the files. MEMRING_BIN names a binary of this commit that is already built.
# All parts of scripts/test-all.sh must have passed, unless ALLOW_UNTESTED=1.
set -euo pipefail
cd "$(dirname "$0")/.."
# The archives must not depend on the settings of whoever builds them.
umask 022
export LC_ALL=C

target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml)
release=memring-$version
platform=$(uname -m)-linux
chart=deploy/chart/memring

fail() {
  echo "release: $1" >&2
  exit 1
}

check_tree() {
  local changes field
  [ -e .git ] || fail "this is not a git checkout"

  # The source archive holds the commit, and all other files are made from the working tree.
  # The record is exempt, because a commit of it would follow the commit that the tested binary reports.
  changes=$(git status --porcelain --untracked-files=normal -- . ':!tests/passed.lock')
  [ -z "$changes" ] || fail "commit or remove these changes first:"$'\n'"$changes"

  for field in version appVersion; do
    grep -qxF "$field: $version" "$chart/Chart.yaml" || fail "$field in $chart/Chart.yaml must be $version, as in Cargo.toml"
  done
}

check_record() {
  local missing
  missing=$(scripts/test-all.sh list | xargs scripts/record.py status | awk '$3 != "passed" { print $1 }' | paste -sd ' ')
  [ -n "$missing" ] || return 0

  echo "release: these parts have not passed with their current inputs: $missing" >&2
  [ "${ALLOW_UNTESTED:-}" = 1 ] || fail "run make test-all and make bench-timed, or set ALLOW_UNTESTED=1"
}

check_binary() {
  local reported
  reported=$("$binary" --version) || fail "cannot run $binary"
  [ "$reported" = "memring $version" ] || fail "$binary is not memring $version: it reports ${reported%%$'\n'*}"
}

# pack_binary ARCHIVE: what `make install` puts below /usr/local.
pack_binary() {
  local folder=$release-$platform

  # Backtraces and profiles keep the names of functions.
  strip --strip-debug -o "$work/memring" "$binary"
  make --silent --no-print-directory install DESTDIR="$work/root" PREFIX=/usr/local MEMRING_BIN="$work/memring"
  mv "$work/root/usr/local" "$work/$folder"

  # The configuration is only an example here, so that unpacking an upgrade cannot overwrite the user's.
  install -D -m 0644 --target-directory "$work/$folder/share/doc/memring" \
    README.md CHANGELOG.md docs/upgrading.md LICENSE-APACHE LICENSE-MIT deploy/systemd/memring.toml
  cp "$notices" "$work/$folder/share/doc/memring/third-party-licences.txt"

  tar --create --gzip --file "$1" --directory "$work" \
    --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" "$folder"
}

check_tree
check_record
binary=${MEMRING_BIN:-$(scripts/pgo.sh)}
binary=$(realpath -m "$binary")
check_binary

scripts/install-tools.sh container helm
SOURCE_DATE_EPOCH=$(git log -1 --no-show-signature --format=%ct)
export SOURCE_DATE_EPOCH

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
files=$work/files
mkdir "$files"

notices=$files/$release-third-party-licences.txt
scripts/notices.py >"$notices"

# These commands print the temporary paths of their results.
{
  git archive --prefix="$release/" --output="$files/$release-source.tar.gz" HEAD
  pack_binary "$files/$release-$platform.tar.gz"
  scripts/deb.sh "$binary" "$files"
  scripts/crates.sh --pack "$files"
  scripts/image.py "$binary" "$files/$release-$platform-image.tar"
  .tools/charts/helm-3/helm package "$chart" --destination "$files"
} >/dev/null
(cd "$files" && sha256sum memring* >SHA256SUMS)

# Only a complete release replaces an earlier one.
mkdir -p "$target"
rm -rf "${target:?}/$release"
mv "$files" "$target/$release"

echo "release: $target/$release"
cat "$target/$release/SHA256SUMS"
