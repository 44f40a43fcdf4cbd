#!/usr/bin/env bash
# Tests `make release`, in a committed copy of the working tree. packages.sh, container.sh, chart.sh and crates.sh test what the
# packages do; this checks that a release has them all, with one version and one binary. MEMRING_BIN names another binary.
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck source=scripts/checks.sh
. scripts/checks.sh

scripts/install-tools.sh helm
if [ -z "${MEMRING_BIN:-}" ]; then
  cargo build --profile dist --locked --quiet --package memring
  MEMRING_BIN=${CARGO_TARGET_DIR:-target}/dist/memring
fi
binary=$(realpath "$MEMRING_BIN")

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
tree=$work/tree
version=$("$binary" --version | cut -d ' ' -f 2)
debian_version=${version/-/\~}-1
files=$work/target/memring-$version
native=memring-$version-$(uname -m)-linux

copy_tree() {
  mkdir "$tree"
  git ls-files -z --cached --others --exclude-standard | tar --create --null --ignore-failed-read --files-from - |
    tar --extract --directory "$tree"
  ln -s "$(realpath .tools)" "$tree/.tools"

  git init --quiet "$tree"
  commit_tree
}

commit_tree() {
  git -C "$tree" add --all &&
    GIT_CONFIG_GLOBAL=/dev/null git -C "$tree" -c user.name=test -c user.email=test@example.org commit --quiet --message test
}

# make_release [VARIABLE=VALUE]…: this test is itself a part that has not passed yet. tests/gate checks that refusal.
make_release() { make --directory "$tree" release CARGO_TARGET_DIR="$work/target" MEMRING_BIN="$binary" ALLOW_UNTESTED=1 "$@"; }

# unpack ARCHIVE FOLDER
unpack() { mkdir "$2" && tar --extract --strip-components=1 --file "$files/$1" --directory "$2"; }

has_exactly_the_files() {
  local expected=(
    SHA256SUMS
    "$native.tar.gz"
    "$native-image.tar"
    "memring-$version-source.tar.gz"
    "memring-$version-third-party-licences.txt"
    "memring-$version.tgz"
    "memring_${debian_version}_$(dpkg --print-architecture).deb"
    memring-{client,protocol,tls}-"$version.crate"
  )
  diff <(printf '%s\n' "${expected[@]}" | sort) <(ls -A "$files")
}

has_all_checksums() (
  cd "$files" && diff <(sort SHA256SUMS) <(sha256sum memring* | sort)
)

archive_is_complete() (
  unpack "$native.tar.gz" "$work/local" &&
    cd "$work/local" &&
    [ "$(bin/memring --version)" = "memring $version" ] &&
    bin/memring serve --check --options-only --config share/doc/memring/memring.toml &&
    grep '^ExecStart=/usr/local/bin/memring ' lib/systemd/system/memring.service &&
    ls share/man/man1/memring-serve.1 share/bash-completion/completions/memring share/doc/memring/LICENSE-{APACHE,MIT}
)

source_is_the_tree() {
  unpack "memring-$version-source.tar.gz" "$work/source" &&
    diff --recursive --exclude=.git --exclude=.tools "$tree" "$work/source"
}

package_has_the_binary() {
  [ "$(dpkg-deb --field "$files"/*.deb Version)" = "$debian_version" ] &&
    dpkg-deb --extract "$files"/*.deb "$work/debian" &&
    cmp "$work/local/bin/memring" "$work/debian/usr/bin/memring"
}

has_third_party_licences() {
  local notices=$files/memring-$version-third-party-licences.txt

  grep '^foca .*: MPL-2.0$' "$notices" &&
    grep -x 'Mozilla Public License Version 2.0' "$notices" &&
    cmp "$notices" "$work/local/share/doc/memring/third-party-licences.txt" &&
    cmp "$notices" "$work/debian/usr/share/doc/memring/third-party-licences.txt"
}

image_file() { tar --extract --to-stdout --file "$files/$native-image.tar" "$1"; }

# manifest_entry LIST: the first entry of that list in the image's manifest.
manifest_entry() { image_file manifest.json | python3 -c 'import json, sys; print(json.load(sys.stdin)[0][sys.argv[1]][0])' "$1"; }

image_has_the_binary() {
  image_file "$(manifest_entry Layers)" | tar --extract --gzip --to-stdout usr/local/bin/memring | cmp "$work/local/bin/memring"
}

chart_installs_the_image() {
  [ "$(manifest_entry RepoTags)" = "memring/memring:$version" ] &&
    .tools/charts/helm-3/helm template cache "$files/memring-$version.tgz" --set image.registry=example.org |
    grep -E "image: \"?example.org/memring/memring:$version\"?$"
}

# is_refused MESSAGE [VARIABLE=VALUE]…: `make release` fails with the message, and leaves the earlier release as it is.
is_refused() {
  ! make_release "${@:2}" 2>&1 | tee "$work/refusal" &&
    grep -qF "$1" "$work/refusal" &&
    has_exactly_the_files
}

copy_tree
install -D /dev/null "$files/file-of-an-earlier-run"

check "make release succeeds" make_release
check "the folder has the files of a release, and no others" has_exactly_the_files
check "each file has its checksum" has_all_checksums
check "the archive has binary, configuration, unit, manual and licences" archive_is_complete
check "the source archive equals the tree" source_is_the_tree
check "the Debian package has the version and the same binary" package_has_the_binary
check "the archive and the package have the licences of the libraries" has_third_party_licences
check "the image has the same binary" image_has_the_binary
check "the chart installs the image of this version" chart_installs_the_image

check "another binary is refused" is_refused "is not memring $version" MEMRING_BIN="$BASH"
sed -i 's/^appVersion: .*/appVersion: 0.0.1/' "$tree/deploy/chart/memring/Chart.yaml"
check "uncommitted changes are refused" is_refused "commit or remove these changes"
commit_tree
check "a chart of another version is refused" is_refused "Chart.yaml must be $version"

report_checks
