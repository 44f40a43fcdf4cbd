# shellcheck shell=bash
# For test-all.sh, after steps.sh: skips the parts that scripts/record.py has on record, and records those that pass.

# These variables change what a part checks, so a run with one of them neither reads nor writes the record.
part_settings='(SIM|MEMRING|PROPTEST|CARGO_PROFILE)_.*|.*RUSTFLAGS|COMMANDS|FAULT_SEED|HELM|IP_FAMILY|KERNEL_PACKAGE|LARGE_MB|LOAD_SECONDS'
part_settings+='|MEMCACHED_BIN|MUTANTS?|OLDER_BIN|QUICK|RELEASES|REQUESTS|SECONDS_A_FAULT|SEEDS?|SMOKE|SNAPSHOT|SOAK_MINUTES|STORE_CASES'
part_settings+='|UPDATE_DOCS|WRITES?'

# The run sets MEMRING_BIN itself when it has built a binary. Only a binary that the user names is an input.
given_binary=${MEMRING_BIN:-}

# By part: the hash of its inputs before the run, whether it has passed with them, and the logs of its steps until it is recorded.
declare -A hashes=() states=() unrecorded_logs=()

# An interruption must not lose a part that has passed in the background.
trap record_finished_parts EXIT

# read_record PART…
read_record() {
  local settings lines part hash state

  settings=$(compgen -e | grep -xE "$part_settings" | grep -vx MEMRING_BIN | paste -sd ' ')
  if [ -n "$settings" ]; then
    echo "test-all: the record is not used, because of $settings"
    return
  fi
  if [ ! -e .git ]; then
    echo "test-all: the record is not used, because this is not a git checkout"
    return
  fi

  lines=$(scripts/record.py status "$@") || exit
  while read -r part hash state; do
    hashes[$part]=$hash
    states[$part]=$state
  done <<<"$lines"
}

# resume_part PART: calls `run_part`, unless the part is on record.
resume_part() {
  if [ "${states[$1]:-}" = passed ]; then
    printf '%-34s has passed with these inputs\n' "$1"
    return
  fi

  step_logs=()
  run_part "$1"

  if [ -n "${hashes[$1]:-}" ] && [ "${#step_logs[@]}" -gt 0 ]; then
    unrecorded_logs[$1]=$(printf '%s\n' "${step_logs[@]}")
  fi
  record_finished_parts
}

# Records each part as soon as its steps in the background have ended.
await_parts() {
  while [ "${#unrecorded_logs[@]}" -gt 0 ] && [ -n "$(jobs -rp)" ]; do
    sleep 1
    record_finished_parts
  done

  record_finished_parts
}

record_finished_parts() {
  local part
  for part in "${!unrecorded_logs[@]}"; do record_if_finished "$part"; done
}

# record_if_finished PART
record_if_finished() {
  local part_logs log status seconds total=0
  mapfile -t part_logs <<<"${unrecorded_logs[$1]}"

  for log in "${part_logs[@]}"; do
    [ -s "$log.end" ] || return 0
  done
  unset "unrecorded_logs[$1]"

  for log in "${part_logs[@]}"; do
    read -r status seconds <"$log.end"
    [ "$status" = 0 ] || return 0

    if [ -n "$(skips "$log")" ]; then
      echo "$1 is not recorded, because it has skipped tests"
      return
    fi
    total=$((total + seconds))
  done

  MEMRING_BIN=$given_binary scripts/record.py add "$1" "${hashes[$1]}" "$total"
}
