# shellcheck shell=bash
# Counts the checks of a test script. Each result begins with the name of that script.
suite=$(basename "$0" .sh)
passed=0 failed=0

# check NAME COMMAND…: passes if the command succeeds. Its output goes to $work/log, and is shown if it fails.
# `set -e` has no effect inside the command, so a function must join its steps with `&&`.
check() {
  local name=$1
  shift

  if "$@" >"${work:?}/log" 2>&1; then
    passed=$((passed + 1))
    echo "$suite: ok $name"
  else
    failed=$((failed + 1))
    echo "$suite: FAILED $name"
    sed 's/^/    /' "$work/log"
  fi
}

# Prints the counts, and fails if a check has failed.
report_checks() {
  echo "$passed passed, $failed failed"
  [ "$failed" = 0 ]
}
