#!/usr/bin/env bash
# Counts the instructions and allocations of reading one request, of one call of the store, of gets and sets at quorum on
# three nodes, and of plain requests of a real server, under valgrind's callgrind; fails above the limits. Each case runs TIMES
# and twice TIMES times; the difference, by TIMES, is the cost of one, so start-up cancels out. In a full cluster it also counts page faults.
# scripts/count-cluster.py has the cases and limits of four real nodes with their sockets.
#
# `scripts/instructions.sh COMMIT` counts that commit's programs instead, to compare with.
#
# Instructions inside memcpy and memmove are told beside the others and have no limit but in the cases of reading: how many
# they are follows from the value's length and the processor's widest moves, not from what is counted.
set -euo pipefail
cd "$(dirname "$0")/.."
times=1000
# Writes that evict, of 1 KB each: so many that what is done for many of them at once evens out.
evicting_times=4000
# Whole pipelines of 32; and requests of 100 keys.
piped_times=960
many_times=40

# What a call of the store may cost. Reading a request costs about 150, and a system call some thousands.
# A get finds the key in a table of its partition (hash, probe, compare: about 150), checks flush and expiry, and counts. These are
# first reads, for which eviction also finds the item's position in its queue (about 70).
store_get_max=490
# An overwrite finds the same, and accounts for what goes and comes: queues, digest, size class. It counts as a use.
store_overwrite_max=1020
# A new key pushes an old one out, so it finds two keys, and changes table, queues and accounts for both. It also
# counts the item's size and the eviction, to which the queues adapt, and the refills, by which the policy is chosen.
store_evict_max=3280
# Nothing is allocated but the tables of partitions, which in a full store grow and shrink from time to time: less than once in
# two calls.
store_get_allocations=0
store_overwrite_allocations=0
store_evict_allocations=0
# What sharing popularity with two replicas may add to a get of a hot key, in all three stores: 2 % of a plain get. The first three
# reads of an item are all reported; that figure is only shown.
popularity_max=68
# What sampling and simulating for the estimate of the hit rate may add to a get, in all threads. With the ten instructions that
# decide whether to sample, which every case includes, that is 1 % of a plain get.
estimate_max=24
# Enough gets for the sample rate to settle.
estimating_times=100000

# A request of a lone node from bytes to bytes: reading it (about 120 a get, 280 a set of 100 B), the key's SHA-1 (about
# 1,250 here, and 700 where keys come together: valgrind has no instructions for it, processors do), the store's part above, the reply's line. What comes
# together touches its memory before, about 100 a key.
alone_get_max=2660
alone_set_max=3190
alone_pipelined_get_max=77000
alone_pipelined_set_max=94000
alone_mget_max=235000

# What a set of 1 KB at quorum on three nodes costs, twenty at a time, as busy links carry them; its copies told apart too.
# About 1250 are the key's SHA-1, on the node that is asked: valgrind has no instructions for it, processors do.
# All of it: the asked node leads a third of the keys; the others are short writes.
cluster_quorum_max=18300
# The asked node leads: two operations, two calls, their timers, the store's part, two frames, two acknowledgements.
cluster_coordinator_max=11600
# Another home: a frame read in place, the store's part, two bytes of a frame. Beside it, putting it on the link copies.
cluster_replica_max=2170
# Key and value together, and what shares them between the operations; a leader elsewhere decodes both anew. Another home
# allocates nothing.
cluster_quorum_allocations=5
cluster_coordinator_allocations=2
cluster_replica_allocations=0
# A get of 1 KB at quorum on three nodes that all hold it, handed over as frames: about a twentieth above what was reached.
# The coordinator hashes the key, and valgrind's processor has no instructions for SHA-1: 1,500 are that, and with
# them a few dozen. The coordinator reads its own copy (about 1,000, with the value's allocation), asks one peer for the
# version, and puts both together; the rest is frames, the operation, the call, the timer and the reply's lists. The peer
# does as much as for a get, and no copy of the value. In a pipeline, 32 gets are confirmed like one get of 32 keys.
quorum_get_max=9800
quorum_get_replica_max=1700
quorum_pipelined_max=4900
# A get of many keys is compared: values come from the coordinator's copies, a key is hashed there alone, and the peer says in
# one word whether it holds the same. Both sides touch what 32 keys at a time will want before they look: 100 instructions a
# key, for waiting less. The second limit is for the peer's part.
quorum_mget_max=375000
quorum_mget_replica_max=105000
# Coordinator: the key's bytes, its own copy of the value, and the list of values. The peer answers in place.
quorum_get_allocations=3
quorum_get_replica_allocations=0
quorum_pipelined_allocations=1
# The keys' bytes, their being shared, the list of keys, that of the message, and its rows. The values' buffer comes back, but
# sharing it and taking it from the pool allocate once each.
quorum_mget_allocations=7
quorum_mget_replica_allocations=0

# What a plain request may cost a real server in all, SHA-1 in software included: reading it, the store's part above, the value's
# copy, three system calls through the C library, and the way between them.
plain_get_max=3650
plain_set_max=4250
# So many that what a worker does by the clock, up to 200,000 instructions at a time, hardly shows.
plain_rounds=20000
# Three full nodes with --cold-replicas 1, as scripts/count-full-cluster.py counts them: the instructions of one request, copies
# included, and the page faults of 100. Batching and compaction depend on timing, so the limits are about a fifth above the counts.
declare -A full_cluster_max=([refill]=145000 [delete]=43000 [large_refill]=180000 [forward]=43000)
# The low limits only allow for the allocator's noise. A value that is mapped anew adds 400 at 16 KB, and 6,300 at 256 KB.
declare -A full_cluster_faults_max=([refill]=300 [delete]=30 [large_refill]=2000 [forward]=1000)
# memcached's figure is only shown.
yardstick_rounds=2000

# What a get may cost a real server more where it is timed: rounds of one get, and of 32 that come together. One more reading of
# the clock a round, and a bucket; 32 alike are one addition. The count varies from 125 to 140 with the load of the machine.
timing_max=160
timing_rounds_of_many=600

counts=$(mktemp -d)
trap 'rm -rf "$counts"' EXIT
failed=0

scripts/install-tools.sh counting memcached
target=${CARGO_TARGET_DIR:-target} source=.
if [ $# -gt 0 ]; then
  # With the time of now: cargo goes by it, and may have built a later commit there.
  target=$target/counted source=$counts/source
  mkdir "$source"
  git archive "$1" | tar -x --touch -C "$source"
fi
# Before the profile `dist`, packages were built with `release`.
profile=dist
grep -q '^\[profile.dist\]' "$source/Cargo.toml" || profile=release
cargo build --locked --profile "$profile" --quiet --package memring-instructions --package memring \
  --manifest-path "$source/Cargo.toml" --target-dir "$target"
binary=$target/$profile/memring-instructions
server=${MEMRING_BIN:-$target/$profile/memring}

# run CASE TIMES: instructions, calls of malloc and its kin, and those of the instructions that copy, of the whole process.
run() {
  local out=$counts/$1-$2
  valgrind --tool=callgrind --compress-strings=no --callgrind-out-file="$out" "$binary" "$1" "$2" >"$out.log" 2>&1 ||
    { cat "$out.log" >&2; echo "instructions: valgrind failed" >&2; exit 1; }
  # The line after `calls=` is what the called function costs: that is told where the function itself is.
  awk '/^summary:/ { instructions = $2 }
       /^fn=/ { copies = $0 ~ /^fn=_*(memcpy|memmove)/ }
       /^cfn=/ { allocates = $0 ~ /^cfn=(malloc|calloc|realloc|aligned_alloc|posix_memalign|memalign)(@.*)?$/ }
       /^calls=/ { if (allocates) { split($1, words, "="); allocations += words[2] } called = 1; next }
       /^[-+*0-9]/ { if (called) called = 0; else if (copies) copying += $2 }
       END { if (!instructions) exit 1; print instructions, allocations + 0, copying + 0 }' "$out"
}

# per_time ONCE TWICE TIMES: rounded up, for a limit is not met by a fraction.
per_time() {
  echo $((($2 - $1 + $3 - 1) / $3))
}

# measure CASE TIMES: what once costs, into `instructions`, `allocations` and `copying`.
measure() {
  local once twice
  # Both at a time: what else runs changes no count.
  run "$1" "$2" >"$counts/once" &
  read -ra twice <<<"$(run "$1" $((2 * $2)))"
  wait $!
  read -ra once <"$counts/once"
  instructions=$(per_time "${once[0]}" "${twice[0]}" "$2")
  # To the nearest: a table that grows now and then is no allocation of each.
  allocations=$(((twice[1] - once[1] + $2 / 2) / $2))
  copying=$(per_time "${once[2]}" "${twice[2]}" "$2")
}

# hold NAME INSTRUCTIONS ALLOCATIONS: holds what was measured against limits; `-` is no limit.
hold() {
  if [ "$2" = - ]; then
    echo "instructions: $1 $instructions, allocations $allocations"
  else
    echo "instructions: $1 $instructions (limit $2), allocations $allocations"
    if [ "$instructions" -gt "$2" ]; then failed=1; fi
  fi
  if [ "$allocations" != "$3" ]; then
    echo "instructions: $1: $allocations allocations and not $3"
    failed=1
  fi
}

# check CASE NAME INSTRUCTIONS ALLOCATIONS: one case of reading.
check() {
  measure "$1" "$times"
  hold "$2" "$3" "$4"
}

# check_store CASE NAME TIMES INSTRUCTIONS ALLOCATIONS: one case of the store or of a cluster, without its copies.
check_store() {
  measure "$1" "$3"
  instructions=$((instructions - copying))
  hold "$2, $copying in copies and" "$4" "$5"
}

# serve SERVER VERB ROUNDS AT-ONCE [ARGUMENT…]: see scripts/count-server.py.
serve() {
  local out binary=$server
  out=$(mktemp --tmpdir="$counts" served.XXXXXX)
  if [ "$1" = memcached ]; then binary=.tools/bin/memcached; fi
  scripts/count-server.py "$out" "$1" "$binary" "${@:2}" 2>"$out.log" ||
    { cat "$out.log" >&2; echo "instructions: the server cannot be counted" >&2; exit 1; }
}

# a_request SERVER VERB AT-ONCE ROUNDS [ARGUMENT…]: what one request costs the server, into `request`.
a_request() {
  serve "$1" "$2" "$4" "$3" "${@:5}" >"$counts/once" &
  local once twice
  twice=$(serve "$1" "$2" $((2 * $4)) "$3" "${@:5}")
  wait $!
  once=$(<"$counts/once")
  request=$(per_time "$once" "$twice" $(($4 * $3)))
}

# plain VERB LIMIT: a plain request of a real server, which is one at a time on each connection, beside memcached's.
plain() {
  a_request memring "$1" 1 "$plain_rounds"
  ours=$request
  # A worker also wakes now and then, whatever it is asked: on a busy machine that can only add.
  if [ "$ours" -gt "$2" ]; then
    a_request memring "$1" 1 "$plain_rounds"
    ours=$((request < ours ? request : ours))
  fi
  a_request memcached "$1" 1 "$yardstick_rounds"
  echo "instructions: a real server: plain $1 of 1 KB $ours (limit $2), of which SHA-1 in software $digest; memcached: $request"
  if [ "$ours" -gt "$2" ]; then failed=1; fi
}

# time_gets NAME ROUNDS GETS TIMED: what a get costs without timing, and how much more TIMED is.
time_gets() {
  a_request memring get "$3" "$2" --metrics off
  local more=$(($4 - request))
  echo "instructions: $1 $request, timed $more more (limit $timing_max)"
  if [ "$more" -gt "$timing_max" ]; then failed=1; fi
}

# full_cluster: see scripts/count-full-cluster.py.
full_cluster() {
  local name count faults limit faults_limit
  scripts/count-full-cluster.py "$server" >"$counts/full"
  while read -r name count faults; do
    limit=${full_cluster_max[$name]} faults_limit=${full_cluster_faults_max[$name]}
    echo "instructions: three full nodes: $name $count (limit $limit), page faults of 100: $faults (limit $faults_limit)"
    if [ "$count" -gt "$limit" ] || [ "$faults" -gt "$faults_limit" ]; then failed=1; fi
  done <"$counts/full"
}

check copy "a copy of 36 bytes, to see that allocations are counted:" - 1
check digest "SHA-1 of a 30-byte key, without the processor's instructions for it:" - 0
digest=$instructions
check get "get 30-byte key" 130 0
check mg "mg 30-byte key v t" 200 0
check get-100 "get of 100 keys" - 0
check set "set 30-byte key, 100 bytes" - 0
check ms "ms 30-byte key, 100 bytes, T0 F5" - 0
check_store store-get-1k "store: get of 1 KB" "$times" "$store_get_max" "$store_get_allocations"
for reads in hot first; do
  measure "store-get-$reads" "$evicting_times"
  unshared=$instructions
  measure "store-get-$reads-shared" "$evicting_times"
  instructions=$((instructions - unshared))
  hold "store: popularity, for each of the $reads reads" "$([ $reads = hot ] && echo $popularity_max || echo -)" 0
done
check_store store-overwrite-1k "store: overwrite of 1 KB" "$times" "$store_overwrite_max" "$store_overwrite_allocations"
check_store store-evict-1k "store: new key of 1 KB, evicting" \
  "$evicting_times" "$store_evict_max" "$store_evict_allocations"
measure estimate-off "$estimating_times"
without_estimate=$instructions
measure estimate-on "$estimating_times"
instructions=$((instructions - without_estimate))
hold "one node: the estimate, for each get" "$estimate_max" 0
check_store alone-get-1k "one node: get of 1 KB" "$times" "$alone_get_max" 0
check_store alone-set-1k "one node: set of 1 KB" "$times" "$alone_set_max" 0
check_store alone-pipelined-get "one node: 32 gets of 100 B that come together" "$times" "$alone_pipelined_get_max" 0
check_store alone-pipelined-set "one node: 32 sets of 100 B that come together" "$times" "$alone_pipelined_set_max" 0
check_store alone-mget "one node: get of 100 keys of 100 B" "$times" "$alone_mget_max" 0
check_store cluster-set-quorum "cluster: set of 1 KB at quorum" "$times" "$cluster_quorum_max" "$cluster_quorum_allocations"
check_store cluster-set-coordinator "cluster: the same, where it is asked for and ordered" \
  "$times" "$cluster_coordinator_max" "$cluster_coordinator_allocations"
check_store cluster-set-replica "cluster: the same, at another home" \
  "$times" "$cluster_replica_max" "$cluster_replica_allocations"
check_store cluster-get-quorum "three nodes: get of 1 KB at quorum" "$times" "$quorum_get_max" "$quorum_get_allocations"
check_store cluster-get-quorum-replica "three nodes: the peer's part of it" \
  "$times" "$quorum_get_replica_max" "$quorum_get_replica_allocations"
check_store cluster-get-quorum-pipelined "three nodes: one of 32 such gets that come together" \
  "$piped_times" "$quorum_pipelined_max" "$quorum_pipelined_allocations"
check_store cluster-mget-quorum "three nodes: get of 100 keys at quorum" \
  "$many_times" "$quorum_mget_max" "$quorum_mget_allocations"
check_store cluster-mget-quorum-replica "three nodes: the peers' part of it" \
  "$many_times" "$quorum_mget_replica_max" "$quorum_mget_replica_allocations"
plain get "$plain_get_max"
# By the binary protocol it must not cost more.
a_request memring binary-get 1 "$plain_rounds"
echo "instructions: a real server: the same by the binary protocol $request (limit $ours)"
if [ "$request" -gt "$ours" ]; then failed=1; fi
time_gets "a real server: get of 1 KB" "$plain_rounds" 1 "$ours"
a_request memring get 32 "$timing_rounds_of_many"
time_gets "a real server: one of 32 such gets that come together" "$timing_rounds_of_many" 32 "$request"
plain set "$plain_set_max"
scripts/count-cluster.py "$server" || failed=1
full_cluster
if [ "$failed" != 0 ]; then
  echo "instructions: above a limit" >&2
  exit 1
fi
