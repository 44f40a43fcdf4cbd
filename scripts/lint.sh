#!/usr/bin/env bash
# `make lint`: scripts/lint.sh [rust|scripts]…, both by default.
#   rust     rustfmt, clippy and rustdoc; the first two also on the fuzz targets
#   scripts  ruff and shellcheck on new Python and shell files, and mypy on the harness and on new Python files that are not tests
set -uo pipefail
cd "$(dirname "$0")/.." || exit
# shellcheck source=scripts/steps.sh
. scripts/steps.sh

# The scripts of this commit were written before the linters, and are exempt.
exempt_commit=b9dcb6297ed747857f09e4c0b99802f5457b9a2e

lint_rust() {
  step "rustfmt" cargo fmt --all --check
  step "clippy" cargo clippy --locked --workspace --all-targets -- -D warnings
  step "rustdoc" env RUSTDOCFLAGS="-D warnings" cargo doc --locked --workspace --no-deps

  # They are outside the workspace.
  step "rustfmt of the fuzz targets" cargo fmt --manifest-path tests/fuzz/Cargo.toml --check
  step "clippy of the fuzz targets" cargo clippy --locked --manifest-path tests/fuzz/Cargo.toml \
    --target-dir "${CARGO_TARGET_DIR:-target}/fuzz-lint" -- -D warnings
}

# Prints the files, committed or not, that the exempt commit lacks. Each name ends with a NUL byte.
new_files() {
  comm -z -23 <(git ls-files -z --cached --others --exclude-standard | sort -zu) \
    <(git ls-tree -z -r --name-only "$exempt_commit" | sort -z)
}

# language FILE: prints `python`, `shell` or nothing, by the file's extension or its interpreter.
language() {
  case $1 in
    *.py) echo python ;;
    *.sh | *.bash) echo shell ;;
    *) LC_ALL=C sed -nE '1 { s/^#!.*\bpython.*/python/p; s/^#!.*\b(ba|da)?sh\b.*/shell/p; q }' "$1" ;;
  esac
}

# The code that it checks may import the harness, and exempt modules.
mypy=(env MYPYPATH=tests:scripts .tools/linters/bin/python -m mypy --cache-dir .tools/linters/cache --strict --allow-untyped-calls
  --follow-imports=silent --ignore-missing-imports --)

lint_scripts() {
  local file exempt_files python=() shell=()
  if ! git cat-file -e "$exempt_commit^{commit}" 2>/dev/null; then
    echo "lint: git's history is needed to tell which scripts are new (git fetch --unshallow)" >&2
    exit 1
  fi
  scripts/install-tools.sh linters || exit
  exempt_files=$(git ls-tree -r "$exempt_commit")
  while IFS= read -r -d '' file; do
    [ -f "$file" ] || continue
    # A script that has only moved is still exempt.
    if grep -qF "$(git hash-object -- "$file")" <<<"$exempt_files"; then continue; fi
    case $(language "$file") in
      python) python+=("$file") ;;
      shell) shell+=("$file") ;;
    esac
  done < <(new_files)
  echo "lint: ${#python[@]} new Python files, ${#shell[@]} new shell files"
  if [ "${#shell[@]}" -gt 0 ]; then
    step "shellcheck" shellcheck --external-sources -- "${shell[@]}"
  fi
  if [ "${#python[@]}" -gt 0 ]; then
    step "ruff" .tools/linters/bin/ruff check --no-cache --target-version py315 -- "${python[@]}"
  fi
  step "mypy tests/harness" "${mypy[@]}" tests/harness
  for file in "${python[@]}"; do
    case /$file in */tests/* | */test_*.py | *_test.py) continue ;; esac
    # One file at a time, because scripts of different folders may share a module name.
    step "mypy $file" "${mypy[@]}" "$file"
  done
}

if [ $# = 0 ]; then set -- rust scripts; fi
for part; do
  case $part in
    rust) lint_rust ;;
    scripts) lint_scripts ;;
    *)
      echo "lint: unknown part $part: rust or scripts" >&2
      exit 2
      ;;
  esac
done
summary "make lint"
