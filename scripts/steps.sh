# For test.sh, lint.sh and test-all.sh: `step` runs a gate, a line for each with its time, `beside` one that only computes beside those
# that follow, and `summary` counts them.
logs=$(mktemp -d)
passed=0 skipped=0 failures=() began=$SECONDS

# A step that hangs is ended, and its log shown, long before whoever runs this gives up on all.
step_seconds_max=${STEP_SECONDS_MAX:-1500}
# A background step gets only spare processor time, so it can last as long as a full run.
beside_seconds_max=$((10 * step_seconds_max))
running= besides=()
# The log of each step. When a step has ended, LOG.end has its status and its seconds.
step_logs=()
trap 'signal_besides CONT; for one in $running "${besides[@]%% *}"; do kill "$one" 2>/dev/null; done; exit 130' INT TERM

# step NAME COMMAND…: lines that start with a part's name are figures for people and shown; the rest only on failure.
step() {
  local name=$1 log start=$SECONDS status=0
  log=$(mktemp --tmpdir="$logs")
  step_logs+=("$log")
  shift
  timeout --kill-after=30 "$step_seconds_max" "$@" >"$log" 2>&1 &
  running=$!
  wait "$running" || status=$?
  running=
  echo "$status $((SECONDS - start))" >"$log.end"
  tell "$name" "$log" "$status" $((SECONDS - start))
}

# beside NAME COMMAND…: in the background, while steps go on; told by `summary`, which waits for it. For what asks no clock: it
# should leave the processors to the steps, as `idly` does.
beside() {
  local name=$1 log
  log=$(mktemp --tmpdir="$logs")
  step_logs+=("$log")
  shift
  (
    status=0 start=$SECONDS
    trap 'kill "$own" 2>/dev/null' TERM
    timeout --kill-after=30 "$beside_seconds_max" "$@" >"$log" 2>&1 &
    own=$!
    echo "$own" >"$log.group"
    wait "$own" || status=$?
    echo "$status $((SECONDS - start))" >"$log.end"
  ) &
  besides+=("$! $log $name")
}

# For cargo: the programs of tests run when no processor has other work, and cargo itself as always, since others wait for it.
idly=(--config 'target."cfg(all())".runner = ["chrt", "--idle", "0"]')

# alone NAME COMMAND…: a step that measures processor time, while whatever is beside the steps stands still. It must not build: cargo
# might wait for a cargo that does.
alone() {
  signal_besides STOP
  step "$@"
  signal_besides CONT
}

signal_besides() {
  local group
  # `timeout` has a group of its own, with all that it started.
  for group in "$logs"/*.group; do
    [ ! -e "$group" ] || kill "-$1" -- "-$(<"$group")" 2>/dev/null
  done
}

# tell NAME LOG STATUS SECONDS: how a gate went.
tell() {
  local name=$1 log=$2 status=$3 seconds=$4
  if [ "$status" = 0 ]; then
    passed=$((passed + 1))
    printf '%-34s ok     %4d s  %s\n' "$name" "$seconds" "$(figures "$log")"
    grep -E '^(ring|sim( [a-z]+)*|files|kill|large|semantics|text|random|binary|import|top|client|clients|charts|chart|leases|metrics|snapshot|instructions|container|packages|idle|soak|faults|kubernetes|tls|secure|fuzz|abuse|page|shares|disks|mutants|io|kernel|targets|interface|planned|mirror): ' "$log" |
      grep -vE '^[a-z]+: ok ' | sed 's/^/    /'
  else
    failures+=("$log $name")
    printf '%-34s FAILED %4d s\n' "$name" "$seconds"
    [ "$status" != 124 ] || echo "it had not ended after so long"
    tail -n 200 "$log"
  fi
  skips "$log" | sed 's/^/    /'
  skipped=$((skipped + $(skips "$log" | wc -l)))
}

# skips LOG: the tests that lacked a prerequisite, as tests/launcher/src/prerequisite.rs reports them.
skips() { grep -ao 'SKIPPED: .*' "$1" | sort -u; }

# What a log says in numbers: the sum of cargo's test counts, or of our own scripts'.
figures() {
  # cargo counts a skipped test as passed.
  awk -v skipped="$(skips "$1" | wc -l)" '
       /^test result:/ { tests += $4 } /^[0-9]+ passed, [0-9]+ failed/ { passed += $1; failed += $3 }
       END { if (tests) printf "%d tests passed", tests - skipped; else if (passed + failed) printf "%d passed, %d failed", passed, failed
             if (skipped) printf ", %d skipped", skipped }' "$1"
}

# summary NAME: ends the script.
summary() {
  local one process log name status seconds
  for one in "${besides[@]}"; do
    read -r process log name <<<"$one"
    wait "$process"
    read -r status seconds <"$log.end"
    tell "$name" "$log" "$status" "$seconds"
  done
  # Once more: whoever sees only the end of a long run must learn what failed.
  for one in "${failures[@]}"; do
    read -r log name <<<"$one"
    echo "FAILED: $name"
    { grep -m 8 -A 1 --no-group-separator -E '^test .* FAILED$|: FAILED: |panicked at|ERROR: ' "$log"; tail -n 12 "$log"; } | sed 's/^/    /'
  done
  echo "$1: $((SECONDS - began)) s"
  [ "$skipped" = 0 ] || echo "tests skipped for a missing prerequisite: $skipped"
  echo "$passed passed, ${#failures[@]} failed"
  if [ "${#failures[@]}" -gt 0 ]; then
    echo "full logs: $logs"
    exit 1
  fi
  rm -rf "$logs"
  exit 0
}
