# Alert rules for memring. Thresholds are starting points: adapt them. docs/runbooks.md has a runbook for each alert.
# If one job scrapes several caches, give each a label memring_cluster, as the chart does.
# Each runbook_url is relative to the repository: put the address of your copy before it, as the chart does.
# tests/e2e/metrics.py checks that the metrics exist, and alerts_test.yaml when each alert fires.
groups:
  - name: memring
    rules:
      - alert: MemringNodeDown
        expr: up == 0 and on (job, instance) last_over_time(memring_build_info[1d])
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "memring node {{ $labels.instance }} is down"
          description: "Prometheus cannot scrape the node. Other nodes serve its keys, but if another node fails, data can be lost."
          runbook_url: docs/runbooks.md#memringnodedown
      - alert: MemringNotReady
        expr: memring_ready == 0 unless on (job, instance) memring_drain_state{state="drained"} == 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "memring node {{ $labels.instance }} is not in a ring"
          description: "The /readyz probe fails, so clients are not sent to the node. It finds no ring, or it takes long to stop."
          runbook_url: docs/runbooks.md#memringnotready
      - alert: MemringMemberFailed
        expr: max by (cluster, namespace, job, memring_cluster) (memring_members{state="failed"}) > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "memring members have failed"
          description: "Failed members of the ring: {{ $value }}. After --remove-after (15 minutes by default), the other nodes replace their copies."
          runbook_url: docs/runbooks.md#memringmemberfailed
      - alert: MemringQuorumLost
        expr: memring_partitions_without_quorum > 0 or memring_majority_lost == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "memring node {{ $labels.instance }} has lost its quorum"
          description: "Too few members are up. Writes fail and reads miss, or no node can join or leave the ring."
          runbook_url: docs/runbooks.md#memringquorumlost
      - alert: MemringReplicasShareZone
        expr: max by (cluster, namespace, job, memring_cluster) (memring_partitions_in_shared_zone) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "memring replicas share a failure domain"
          description: "The loss of one zone, or of one machine with failureDomain=machine, would take several copies of an item. memring doctor names the nodes."
          runbook_url: docs/runbooks.md#memringreplicassharezone
      - alert: MemringRingDisagrees
        # The second part finds separate rings with the same epoch: more nodes are in a ring than any node knows as members.
        expr: >-
          max by (cluster, namespace, job, memring_cluster) (memring_ring_epoch) != min by (cluster, namespace, job, memring_cluster) (memring_ring_epoch)
          or count by (cluster, namespace, job, memring_cluster) (memring_ring_epoch > 0 unless on (cluster, namespace, job, memring_cluster, instance) memring_drain_state{state="none"} == 0)
          > max by (cluster, namespace, job, memring_cluster) (sum by (cluster, namespace, job, memring_cluster, instance) (memring_members))
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "memring nodes disagree about the ring"
          description: "Nodes of the same job have different ring configs. Some nodes are cut off, or have formed a ring of their own."
          runbook_url: docs/runbooks.md#memringringdisagrees
      - alert: MemringRingSplit
        expr: memring_other_rings > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "memring is split into several rings"
          description: "The --join of {{ $labels.instance }} leads to another ring, and the rings have not merged. Clients may read outdated values."
          runbook_url: docs/runbooks.md#memringringsplit
      - alert: MemringPartitionsNotSynced
        expr: memring_partitions{state="recovering"} > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "memring node {{ $labels.instance }} has incomplete copies"
          description: "Incomplete partitions: {{ $value }}. Other nodes serve their reads, and these copies do not count for a quorum."
          runbook_url: docs/runbooks.md#memringpartitionsnotsynced
      - alert: MemringDrainStuck
        expr: memring_drain_state{state="draining"} == 1 and on (job, instance) delta(memring_drain_partitions_left[15m]) >= 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "memring node {{ $labels.instance }} cannot finish its drain"
          description: "The node is leaving the ring, but has not handed over a partition for at least 30 minutes."
          runbook_url: docs/runbooks.md#memringdrainstuck
      - alert: MemringHintsDropped
        expr: increase(memring_hints_dropped_total[10m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "memring node {{ $labels.instance }} has dropped hints"
          description: "Hints for an absent member were lost. The member gets these writes only when copies are compared. Raise --hint-memory, or set --data-dir."
          runbook_url: docs/runbooks.md#memringhintsdropped
      - alert: MemringHintsOld
        expr: memring_hint_oldest_age_seconds > 1200
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "memring node {{ $labels.instance }} holds old hints"
          description: "A member has not received writes that are older than 20 minutes. It is down, unreachable from this node, or too slow."
          runbook_url: docs/runbooks.md#memringhintsold
      - alert: MemringHintDiskFailing
        expr: increase(memring_hint_segments_bad_total[1h]) > 0
        labels:
          severity: warning
        annotations:
          summary: "memring node {{ $labels.instance }} has found damaged hint files"
          description: "Files in --data-dir have unexpected content. The missed writes are found by comparing copies. Check the disk."
          runbook_url: docs/runbooks.md#memringhintdiskfailing
      - alert: MemringDiskFailing
        expr: memring_disks_failing > 0 or sum without (reason) (rate(memring_disk_failures_total[5m])) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "The disk of memring node {{ $labels.instance }} is failing or too slow"
          description: "The node serves from memory and from other copies, with fewer hits. Its log names the file and the cause."
          runbook_url: docs/runbooks.md#memringdiskfailing
      - alert: MemringReadsUnmet
        expr: sum by (cluster, namespace, job, memring_cluster) (rate(memring_reads_unmet_total[5m])) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "memring reads do not reach their level"
          description: "Too few copies answer. Reads reported as misses or errors: {{ $value }} per second."
          runbook_url: docs/runbooks.md#memringreadsunmet
      - alert: MemringWritesUnmet
        expr: sum by (cluster, namespace, job, memring_cluster) (rate(memring_writes_unmet_total[5m])) > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "memring writes do not reach their level"
          description: "Too few copies answer. Writes in doubt: {{ $value }} per second."
          runbook_url: docs/runbooks.md#memringwritesunmet
      - alert: MemringPartitionsRefounded
        expr: increase(memring_partitions_refounded_total[15m]) > 0 and on (job, instance) memcached_uptime_seconds > 900
        labels:
          severity: critical
        annotations:
          summary: "memring node {{ $labels.instance }} may have lost data"
          description: "Too many replicas failed at once. The items of those partitions miss until clients write them again, or more copies return."
          runbook_url: docs/runbooks.md#memringpartitionsrefounded
      - alert: MemringTombstonesDropped
        expr: increase(memring_tombstones_dropped_total[10m]) > 0
        labels:
          severity: info
        annotations:
          summary: "memring node {{ $labels.instance }} forgets deletions early"
          description: "There is no room for all records of deletions. Members that return after an absence may have to start empty."
          runbook_url: docs/runbooks.md#memringtombstonesdropped
      - alert: MemringOutOfMemory
        expr: increase(memcached_item_no_memory_total[10m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "memring node {{ $labels.instance }} refuses values"
          description: "There is no memory for values from clients. With --disable-evictions the store is full, otherwise too many large values are in transfer."
          runbook_url: docs/runbooks.md#memringoutofmemory
      - alert: MemringItemsTooLarge
        expr: increase(memcached_item_too_large_total[10m]) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "memring node {{ $labels.instance }} refuses large values"
          description: "Clients send values above --max-item-size. The node does not store them, so each read of them is a miss."
          runbook_url: docs/runbooks.md#memringitemstoolarge
      - alert: MemringMemoryAboveReserve
        expr: process_resident_memory_bytes > on (job, instance) 0.95 * (memring_control_group_memory_limit_bytes > 0) or process_resident_memory_bytes > on (job, instance) (1.2 * memring_memory_limit_bytes{part="store"} + 100 * 1024 * 1024 unless on (job, instance) memring_control_group_memory_limit_bytes > 0)
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "memring node {{ $labels.instance }} is near its memory limit"
          description: "The process uses more than 95 % of the limit of its control group. Without such a limit, it uses more than 1.2 times --memory-limit plus 100 MiB. The system may kill it. memring_memory_bytes shows what uses the memory."
          runbook_url: docs/runbooks.md#memringmemoryabovereserve
      - alert: MemringWorkingSetTooLarge
        expr: sum by (cluster, namespace, job, memring_cluster) (rate(memcached_slab_items_evicted_total[15m])) > 2 * sum by (cluster, namespace, job, memring_cluster) (rate(memcached_slab_items_evicted_unfetched_total[15m]))
        for: 1h
        labels:
          severity: info
        annotations:
          summary: "memring evicts items that clients read"
          description: "Clients had read most of the evicted items. More memory or more nodes would raise the hit rate."
          runbook_url: docs/runbooks.md#memringworkingsettoolarge
      - alert: MemringConnectionsNearLimit
        expr: memcached_current_connections / on (job, instance) memcached_max_connections > 0.8
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "memring node {{ $labels.instance }} is near its connection limit"
          description: "{{ $value | humanizePercentage }} of the allowed connections are in use. At the limit, the node refuses clients. Raise --conn-limit."
          runbook_url: docs/runbooks.md#memringconnectionsnearlimit
      - alert: MemringConnectionsRefused
        expr: increase(memcached_connections_rejected_total[5m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "memring node {{ $labels.instance }} refuses clients"
          description: "The node has reached its connection limit. This is --conn-limit, or less if the system allows too few open files."
          runbook_url: docs/runbooks.md#memringconnectionsrefused
      - alert: MemringPeerAvoided
        expr: max by (cluster, namespace, job, memring_cluster, peer) (memring_peer_breaker_state{state!="closed"}) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "memring node {{ $labels.peer }} is avoided by other nodes"
          description: "At least one node gets no reliable answers from it. The node hangs, or the network between them fails."
          runbook_url: docs/runbooks.md#memringpeeravoided
      - alert: MemringPeerSlow
        expr: max by (cluster, namespace, job, memring_cluster, peer) (memring_peer_slow) > 0
        for: 15m
        labels:
          severity: info
        annotations:
          summary: "memring node {{ $labels.peer }} is slow"
          description: "It takes at least five times as long to answer as the other nodes. They ask it last."
          runbook_url: docs/runbooks.md#memringpeerslow
      - alert: MemringSlowCommands
        expr: histogram_quantile(0.99, sum by (cluster, namespace, job, memring_cluster, le) (rate(memring_request_duration_seconds_bucket{level!="none"}[5m]))) > 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "memring is slow"
          description: "1 % of the commands take longer than {{ $value | humanizeDuration }}. Clients with short timeouts fail."
          runbook_url: docs/runbooks.md#memringslowcommands
      - alert: MemringOverloaded
        expr: sum without (shortage) (rate(memring_overload_seconds_total[5m])) > 0.2
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "memring node {{ $labels.instance }} is overloaded"
          description: "For {{ $value | humanizePercentage }} of the time, clients wait 50 ms or more before their requests start. `memring doctor` says what is short."
          runbook_url: docs/runbooks.md#memringoverloaded
      - alert: MemringCertificateExpires
        expr: memring_tls_certificate_expiry_timestamp_seconds - time() < 7 * 86400
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "memring node {{ $labels.instance }} needs a new certificate"
          description: "Its certificate expires in {{ $value | humanizeDuration }}. After that, clients and other nodes refuse the node."
          runbook_url: docs/runbooks.md#memringcertificateexpires
      - alert: MemringCaExpires
        # By default, cert-manager renews a certificate 30 days before it expires.
        expr: memring_tls_ca_expiry_timestamp_seconds - time() < 28 * 86400
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "memring node {{ $labels.instance }} needs a new CA"
          description: "A CA expires in {{ $value | humanizeDuration }}. After that, all certificates that it has issued are refused."
          runbook_url: docs/runbooks.md#memringcaexpires
      - alert: MemringPeersRefused
        # One refusal is in sight for ten minutes.
        expr: increase(memring_peers_refused_total[10m]) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "memring node {{ $labels.instance }} refuses other nodes"
          description: "Another host connects to the port for nodes, but has no valid certificate or gossip key. The log names its address."
          runbook_url: docs/runbooks.md#memringpeersrefused
      - alert: MemringMirrorBehind
        expr: memring_mirror_lag_seconds > 30 or memring_mirror_gap_open == 1 or (up == 0 and on (job, instance) last_over_time(memring_mirror_gap_open[1d]))
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "memring mirror {{ $labels.instance }} is behind"
          description: "It is down, lags by more than 30 s, or has an open gap. Its target may serve outdated values."
          runbook_url: docs/runbooks.md#memringmirrorbehind
      - alert: MemringClockOff
        expr: abs(memring_clock_offset_seconds) > 2
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "memring node {{ $labels.instance }} has a wrong clock"
          description: "Its clock differs from the time of the ring by more than two seconds. Expiry follows the time of the ring, but the log uses this clock."
          runbook_url: docs/runbooks.md#memringclockoff
      - alert: MemringLogStorm
        expr: increase(memring_log_lines_suppressed_total[10m]) > 0
        labels:
          severity: info
        annotations:
          summary: "memring node {{ $labels.instance }} suppresses log lines"
          description: "One place in the code logged too many lines. The log names this place."
          runbook_url: docs/runbooks.md#memringlogstorm
