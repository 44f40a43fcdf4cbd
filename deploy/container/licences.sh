#!/usr/bin/env bash
# Adds the licences of its contents to the root file system of the image: licences.sh DIRECTORY FILE…
# The FILEs are those that the image has taken from this machine.
set -euo pipefail
export LC_ALL=C
root=$1
shift
checkout=$(dirname "$0")/../..
docs=$root/usr/share/doc

# package_of FILE: dpkg knows a library by its path with or without /usr.
package_of() {
  local file
  file=$(realpath -m "$1")
  { dpkg-query --search "$file" || dpkg-query --search "${file#/usr}"; } 2>/dev/null | sed -n '/^diversion /!s/[:,] .*//p'
}

# add_package PACKAGE: copies its licence, and prints what is needed to fetch its source.
add_package() {
  local name=${1%%:*}
  install -D -m 0644 "/usr/share/doc/$name/copyright" "$docs/$name/copyright" &&
    dpkg-query --show --showformat '${Package}: apt-get source ${source:Package}=${source:Version}\n' "$1"
}

install -D -m 0644 --target-directory "$docs/memring" "$checkout"/LICENSE-{APACHE,MIT}
"$checkout/scripts/notices.py" >"$docs/memring/third-party-licences.txt"

# The binary also contains Rust's standard library.
standard_library=$(rustc --print sysroot)/share/doc/rust/COPYRIGHT-library.html
if [ -f "$standard_library" ]; then
  install -D -m 0644 --target-directory "$docs/rust" "$standard_library"
else
  echo "licences: the image lacks the licence of Rust's standard library, because there is no $standard_library" >&2
fi

for file; do
  if ! package=$(package_of "$file") || ! add_package "$package"; then
    echo "licences: the image lacks the licence of $file; to publish it, build it on Debian or with the Containerfile" >&2
  fi
done | sort --unique >"$docs/sources.txt"

# Debian's copyright files refer to these texts.
if [ -d /usr/share/common-licenses ]; then cp -R /usr/share/common-licenses "$root/usr/share/"; fi
