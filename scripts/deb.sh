#!/usr/bin/env bash
# Makes the Debian package of a built binary: scripts/deb.sh BINARY OUTPUT (a file or a folder)
# DEBFULLNAME and DEBEMAIL name its maintainer, as for Debian's own tools. SOURCE_DATE_EPOCH sets its date.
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
gzip --best --no-name "$built"/share/man/*.1
"$binary" completions bash >"$built/share/memring.bash"
"$binary" completions zsh >"$built/share/_memring"
"$binary" completions fish >"$built/share/memring.fish"
scripts/notices.py >"$built/share/third-party-licences.txt"
# To Debian a version with `~` comes before the one without: the release replaces what came before it.
version=$("$binary" --version | sed 's/^memring //; s/-/~/')

cp deploy/debian/lintian-overrides "$built/share/"
if [ -z "${DEBEMAIL:-}" ]; then cat deploy/debian/lintian-overrides-without-address >>"$built/share/lintian-overrides"; fi

maintainer=${DEBFULLNAME:-The memring developers}
case ${DEBEMAIL:-} in
  '') signature="$maintainer <>" ;;
  *'<'*) maintainer=$DEBEMAIL signature=$DEBEMAIL ;;
  *) maintainer="$maintainer <$DEBEMAIL>" && signature=$maintainer ;;
esac

gzip --best --no-name >"$built/share/changelog.Debian.gz" <<CHANGELOG
memring ($version-1) unstable; urgency=medium

  * Package memring $version. changelog.gz lists its changes.

 -- $signature  $(date --utc --rfc-email --date "@${SOURCE_DATE_EPOCH:-$EPOCHSECONDS}")
CHANGELOG

# dpkg-shlibdeps must find Debian's libraries first. If a compiler has brought its own libgcc, the package gets no dependencies.
export LD_LIBRARY_PATH=/lib/$HOSTTYPE-linux-gnu
CARGO_TARGET_DIR=$work .tools/bin/cargo-deb --package memring --no-build --no-strip --locked --deb-version "$version-1" \
  --maintainer "$maintainer" --output "$output"
