# When each alert of alerts.yaml fires, and when it does not yet: promtool test rules alerts_test.yaml
rule_files:
  - alerts.yaml
evaluation_interval: 1m
tests:
  - name: MemringNodeDown
    interval: 1m
    input_series:
      - series: 'up{instance="n1:11213", job="memring"}'
        values: '1x5 0x30'
      - series: 'memring_build_info{instance="n1:11213", job="memring",version="1"}'
        values: '1x5'
    alert_rule_test:
      - {eval_time: 9m, alertname: MemringNodeDown, exp_alerts: []}
      - eval_time: 20m
        alertname: MemringNodeDown
        exp_alerts:
          - exp_labels: {severity: "critical", instance: "n1:11213", job: "memring"}
            exp_annotations:
              summary: "memring node n1:11213 is down"
              description: "Prometheus cannot scrape the node. Other nodes serve its keys, but if another node fails, data can be lost."
              runbook_url: docs/runbooks.md#memringnodedown
  - name: MemringNotReady
    interval: 1m
    input_series:
      - series: 'memring_ready{instance="n1:11213", job="memring"}'
        values: '1x5 0x30'
    alert_rule_test:
      - {eval_time: 14m, alertname: MemringNotReady, exp_alerts: []}
      - eval_time: 20m
        alertname: MemringNotReady
        exp_alerts:
          - exp_labels: {severity: "warning", instance: "n1:11213", job: "memring"}
            exp_annotations:
              summary: "memring node n1:11213 is not in a ring"
              description: "The /readyz probe fails, so clients are not sent to the node. It finds no ring, or it takes long to stop."
              runbook_url: docs/runbooks.md#memringnotready
  - name: MemringQuorumLost
    interval: 1m
    input_series:
      - series: 'memring_partitions_without_quorum{instance="n1:11213", job="memring"}'
        values: '0x5 16384x30'
      - series: 'memring_majority_lost{instance="n1:11213", job="memring"}'
        values: '0x5 1x30'
    alert_rule_test:
      - {eval_time: 6m, alertname: MemringQuorumLost, exp_alerts: []}
      - eval_time: 8m
        alertname: MemringQuorumLost
        exp_alerts:
          - exp_labels: {severity: "critical", instance: "n1:11213", job: "memring"}
            exp_annotations:
              summary: "memring node n1:11213 has lost its quorum"
              description: "Too few members are up. Writes fail and reads miss, or no node can join or leave the ring."
              runbook_url: docs/runbooks.md#memringquorumlost
  - name: MemringReplicasShareZone
    interval: 1m
    input_series:
      - series: 'memring_partitions_in_shared_zone{instance="n1:11213", job="memring"}'
        values: '0x5 16384x30'
      - series: 'memring_partitions_in_shared_zone{instance="n2:11213", job="memring"}'
        values: '0x5 16384x30'
    alert_rule_test:
      - {eval_time: 19m, alertname: MemringReplicasShareZone, exp_alerts: []}
      - eval_time: 25m
        alertname: MemringReplicasShareZone
        exp_alerts:
          - exp_labels: {severity: "warning", job: "memring"}
            exp_annotations:
              summary: "memring replicas share a failure domain"
              description: "The loss of one zone, or of one machine with failureDomain=machine, would take several copies of an item. memring doctor names the nodes."
              runbook_url: docs/runbooks.md#memringreplicassharezone
  - name: MemringMemberFailed
    interval: 1m
    input_series:
      - series: 'memring_members{instance="n1:11213", job="memring",state="failed"}'
        values: '0x5 1x30'
    alert_rule_test:
      - {eval_time: 9m, alertname: MemringMemberFailed, exp_alerts: []}
      - eval_time: 20m
        alertname: MemringMemberFailed
        exp_alerts:
          - exp_labels: {severity: "critical", job: "memring"}
            exp_annotations:
              summary: "memring members have failed"
              description: "Failed members of the ring: 1. After --remove-after (15 minutes by default), the other nodes replace their copies."
              runbook_url: docs/runbooks.md#memringmemberfailed
  - name: MemringRingDisagrees
    interval: 1m
    input_series:
      - series: 'memring_ring_epoch{instance="n1:11213", job="memring"}'
        values: '3x30'
      - series: 'memring_ring_epoch{instance="n2:11213", job="memring"}'
        values: '3x5 2x30'
    alert_rule_test:
      - {eval_time: 14m, alertname: MemringRingDisagrees, exp_alerts: []}
      - eval_time: 20m
        alertname: MemringRingDisagrees
        exp_alerts:
          - exp_labels: {severity: "warning", job: "memring"}
            exp_annotations:
              summary: "memring nodes disagree about the ring"
              description: "Nodes of the same job have different ring configs. Some nodes are cut off, or have formed a ring of their own."
              runbook_url: docs/runbooks.md#memringringdisagrees
  - name: MemringRingDisagrees, two caches in one job
    interval: 1m
    input_series:
      - series: 'memring_ring_epoch{instance="n1:11213", job="memring", memring_cluster="chunks"}'
        values: '3x30'
      - series: 'memring_ring_epoch{instance="n2:11213", job="memring", memring_cluster="results"}'
        values: '2x30'
      - series: 'memring_members{instance="n1:11213", job="memring", memring_cluster="chunks", state="alive"}'
        values: '1x30'
      - series: 'memring_members{instance="n2:11213", job="memring", memring_cluster="results", state="alive"}'
        values: '1x30'
    alert_rule_test:
      - {eval_time: 20m, alertname: MemringRingDisagrees, exp_alerts: []}
  - name: MemringRingDisagrees, two rings with the same epoch
    interval: 1m
    input_series:
      - series: 'memring_ring_epoch{instance="n1:11213", job="memring"}'
        values: '1x60'
      - series: 'memring_ring_epoch{instance="n2:11213", job="memring"}'
        values: '1x60'
      - series: 'memring_members{instance="n1:11213", job="memring", state="alive"}'
        values: '2x20 1x40'
      - series: 'memring_members{instance="n2:11213", job="memring", state="alive"}'
        values: '2x20 1x40'
    alert_rule_test:
      - {eval_time: 20m, alertname: MemringRingDisagrees, exp_alerts: []}
      - eval_time: 40m
        alertname: MemringRingDisagrees
        exp_alerts:
          - exp_labels: {severity: "warning", job: "memring"}
            exp_annotations:
              summary: "memring nodes disagree about the ring"
              description: "Nodes of the same job have different ring configs. Some nodes are cut off, or have formed a ring of their own."
              runbook_url: docs/runbooks.md#memringringdisagrees
  - name: MemringRingSplit
    interval: 1m
    input_series:
      - series: 'memring_other_rings{instance="n1:11213", job="memring"}'
        values: '0x5 1 1 0x10 1x20'
    alert_rule_test:
      - {eval_time: 7m, alertname: MemringRingSplit, exp_alerts: []}
      - eval_time: 30m
        alertname: MemringRingSplit
        exp_alerts:
          - exp_labels: {severity: "warning", instance: "n1:11213", job: "memring"}
            exp_annotations:
              summary: "memring is split into several rings"
              description: "The --join of n1:11213 leads to another ring, and the rings have not merged. Clients may read outdated values."
              runbook_url: docs/runbooks.md#memringringsplit
  - name: MemringPartitionsNotSynced
    interval: 1m
    input_series:
      - series: 'memring_partitions{instance="n1:11213", job="memring",state="recovering"}'
        values: '0x5 7x60'
    alert_rule_test:
      - {eval_time: 34m, alertname: MemringPartitionsNotSynced, exp_alerts: []}
      - eval_time: 40m
        alertname: MemringPartitionsNotSynced
        exp_alerts:
          - exp_labels: {severity: "warning", instance: "n1:11213", job: "memring", state: "recovering"}
            exp_annotations:
              summary: "memring node n1:11213 has incomplete copies"
              description: "Incomplete partitions: 7. Other nodes serve their reads, and these copies do not count for a quorum."
              runbook_url: docs/runbooks.md#memringpartitionsnotsynced
  - name: MemringDrainStuck
    interval: 1m
    input_series:
      - series: 'memring_drain_state{instance="n1:11213", job="memring",state="draining"}'
        values: '1x90'
      - series: 'memring_drain_partitions_left{instance="n1:11213", job="memring"}'
        values: '9x90'
    alert_rule_test:
      - {eval_time: 29m, alertname: MemringDrainStuck, exp_alerts: []}
      - eval_time: 60m
        alertname: MemringDrainStuck
        exp_alerts:
          - exp_labels: {severity: "warning", instance: "n1:11213", job: "memring", state: "draining"}
            exp_annotations:
              summary: "memring node n1:11213 cannot finish its drain"
              description: "The node is leaving the ring, but has not handed over a partition for at least 30 minutes."
              runbook_url: docs/runbooks.md#memringdrainstuck
  - name: MemringHintsDropped
    interval: 1m
    input_series:
      - series: 'memring_hints_dropped_total{instance="n1:11213", job="memring"}'
        values: '0x10 5x30'
    alert_rule_test:
      - {eval_time: 9m, alertname: MemringHintsDropped, exp_alerts: []}
      - eval_time: 12m
        alertname: MemringHintsDropped
        exp_alerts:
          - exp_labels: {severity: "warning", instance: "n1:11213", job: "memring"}
            exp_annotations:
              summary: "memring node n1:11213 has dropped hints"
              description: "Hints for an absent member were lost. The member gets these writes only when copies are compared. Raise --hint-memory, or set --data-dir."
              runbook_url: docs/runbooks.md#memringhintsdropped
  - name: MemringHintsOld
    interval: 1m
    input_series:
      - series: 'memring_hint_oldest_age_seconds{instance="n1:11213", job="memring"}'
        values: '0x10 1500x30'
    alert_rule_test:
      - {eval_time: 14m, alertname: MemringHintsOld, exp_alerts: []}
      - eval_time: 20m
        alertname: MemringHintsOld
        exp_alerts:
          - exp_labels: {severity: "warning", instance: "n1:11213", job: "memring"}
            exp_annotations:
              summary: "memring node n1:11213 holds old hints"
              description: "A member has not received writes that are older than 20 minutes. It is down, unreachable from this node, or too slow."
              runbook_url: docs/runbooks.md#memringhintsold
  - name: MemringHintDiskFailing
    interval: 1m
    input_series:
      - series: 'memring_hint_segments_bad_total{instance="n1:11213", job="memring"}'
        values: '0x10 1x30'
    alert_rule_test:
      - {eval_time: 9m, alertname: MemringHintDiskFailing, exp_alerts: []}
      - eval_time: 12m
        alertname: MemringHintDiskFailing
        exp_alerts:
          - exp_labels: {severity: "warning", instance: "n1:11213", job: "memring"}
            exp_annotations:
              summary: "memring node n1:11213 has found damaged hint files"
              description: "Files in --data-dir have unexpected content. The missed writes are found by comparing copies. Check the disk."
              runbook_url: docs/runbooks.md#memringhintdiskfailing
  - name: MemringDiskFailing
    interval: 1m
    input_series:
      - series: 'memring_disks_failing{instance="n1:11213", job="memring"}'
        values: '0x10 1x30'
      - series: 'memring_disk_failures_total{instance="n2:11213", job="memring", reason="slow_read"}'
        values: '0x10 0+60x30'
      - series: 'memring_disk_failures_total{instance="n3:11213", job="memring", reason="damaged"}'
        values: '0x10 1x30'
    alert_rule_test:
      - {eval_time: 20m, alertname: MemringDiskFailing, exp_alerts: []}
      - eval_time: 30m
        alertname: MemringDiskFailing
        exp_alerts:
          - exp_labels: {severity: "warning", instance: "n1:11213", job: "memring"}
            exp_annotations:
              summary: "The disk of memring node n1:11213 is failing or too slow"
              description: "The node serves from memory and from other copies, with fewer hits. Its log names the file and the cause."
              runbook_url: docs/runbooks.md#memringdiskfailing
          - exp_labels: {severity: "warning", instance: "n2:11213", job: "memring"}
            exp_annotations:
              summary: "The disk of memring node n2:11213 is failing or too slow"
              description: "The node serves from memory and from other copies, with fewer hits. Its log names the file and the cause."
              runbook_url: docs/runbooks.md#memringdiskfailing
  - name: MemringReadsUnmet
    interval: 1m
    input_series:
      - series: 'memring_reads_unmet_total{instance="n1:11213", job="memring"}'
        values: '0x10 0+60x30'
    alert_rule_test:
      - {eval_time: 14m, alertname: MemringReadsUnmet, exp_alerts: []}
      - eval_time: 20m
        alertname: MemringReadsUnmet
        exp_alerts:
          - exp_labels: {severity: "warning", job: "memring"}
            exp_annotations:
              summary: "memring reads do not reach their level"
              description: "Too few copies answer. Reads reported as misses or errors: 1 per second."
              runbook_url: docs/runbooks.md#memringreadsunmet
  - name: MemringWritesUnmet
    interval: 1m
    input_series:
      - series: 'memring_writes_unmet_total{instance="n1:11213", job="memring"}'
        values: '0x10 0+60x30'
    alert_rule_test:
      - {eval_time: 14m, alertname: MemringWritesUnmet, exp_alerts: []}
      - eval_time: 20m
        alertname: MemringWritesUnmet
        exp_alerts:
          - exp_labels: {severity: "critical", job: "memring"}
            exp_annotations:
              summary: "memring writes do not reach their level"
              description: "Too few copies answer. Writes in doubt: 1 per second."
              runbook_url: docs/runbooks.md#memringwritesunmet
  - name: MemringPartitionsRefounded
    interval: 1m
    input_series:
      - series: 'memring_partitions_refounded_total{instance="n1:11213", job="memring"}'
        values: '0x10 4x30'
      - series: 'memcached_uptime_seconds{instance="n1:11213", job="memring"}'
        values: '900+60x40'
    alert_rule_test:
      - {eval_time: 9m, alertname: MemringPartitionsRefounded, exp_alerts: []}
      - eval_time: 12m
        alertname: MemringPartitionsRefounded
        exp_alerts:
          - exp_labels: {severity: "critical", instance: "n1:11213", job: "memring"}
            exp_annotations:
              summary: "memring node n1:11213 may have lost data"
              description: "Too many replicas failed at once. The items of those partitions miss until clients write them again, or more copies return."
              runbook_url: docs/runbooks.md#memringpartitionsrefounded
  - name: MemringTombstonesDropped
    interval: 1m
    input_series:
      - series: 'memring_tombstones_dropped_total{instance="n1:11213", job="memring"}'
        values: '0x10 4x30'
    alert_rule_test:
      - {eval_time: 9m, alertname: MemringTombstonesDropped, exp_alerts: []}
      - eval_time: 12m
        alertname: MemringTombstonesDropped
        exp_alerts:
          - exp_labels: {severity: "info", instance: "n1:11213", job: "memring"}
            exp_annotations:
              summary: "memring node n1:11213 forgets deletions early"
              description: "There is no room for all records of deletions. Members that return after an absence may have to start empty."
              runbook_url: docs/runbooks.md#memringtombstonesdropped
  - name: MemringOutOfMemory
    interval: 1m
    input_series:
      - series: 'memcached_item_no_memory_total{instance="n1:11213", job="memring"}'
        values: '0x10 4x30'
    alert_rule_test:
      - {eval_time: 9m, alertname: MemringOutOfMemory, exp_alerts: []}
      - eval_time: 12m
        alertname: MemringOutOfMemory
        exp_alerts:
          - exp_labels: {severity: "warning", instance: "n1:11213", job: "memring"}
            exp_annotations:
              summary: "memring node n1:11213 refuses values"
              description: "There is no memory for values from clients. With --disable-evictions the store is full, otherwise too many large values are in transfer."
              runbook_url: docs/runbooks.md#memringoutofmemory
  - name: MemringItemsTooLarge
    interval: 1m
    input_series:
      - series: 'memcached_item_too_large_total{instance="n1:11213", job="memring"}'
        values: '0x5 0+2x30'
      - series: 'memcached_item_too_large_total{instance="n2:11213", job="memring"}'
        values: '0x5 1x30'
    alert_rule_test:
      - {eval_time: 14m, alertname: MemringItemsTooLarge, exp_alerts: []}
      - eval_time: 20m
        alertname: MemringItemsTooLarge
        exp_alerts:
          - exp_labels: {severity: "warning", instance: "n1:11213", job: "memring"}
            exp_annotations:
              summary: "memring node n1:11213 refuses large values"
              description: "Clients send values above --max-item-size. The node does not store them, so each read of them is a miss."
              runbook_url: docs/runbooks.md#memringitemstoolarge
  - name: MemringMemoryAboveReserve in a control group
    interval: 1m
    input_series:
      - series: 'process_resident_memory_bytes{instance="n1:11213", job="memring"}'
        values: '960000000x50'
      - series: 'process_resident_memory_bytes{instance="n2:11213", job="memring"}'
        values: '940000000x50'
      - series: 'memring_memory_limit_bytes{instance="n1:11213", job="memring",part="store"}'
        values: '900000000x50'
      - series: 'memring_memory_limit_bytes{instance="n2:11213", job="memring",part="store"}'
        values: '67108864x50'
      - series: 'memring_control_group_memory_limit_bytes{instance="n1:11213", job="memring"}'
        values: '1000000000x50'
      - series: 'memring_control_group_memory_limit_bytes{instance="n2:11213", job="memring"}'
        values: '1000000000x50'
    alert_rule_test:
      - eval_time: 30m
        alertname: MemringMemoryAboveReserve
        exp_alerts:
          - exp_labels: {severity: "warning", instance: "n1:11213", job: "memring"}
            exp_annotations:
              summary: "memring node n1:11213 is near its memory limit"
              description: "The process uses more than 95 % of the limit of its control group. Without such a limit, it uses more than 1.2 times --memory-limit plus 100 MiB. The system may kill it. memring_memory_bytes shows what uses the memory."
              runbook_url: docs/runbooks.md#memringmemoryabovereserve
  - name: MemringMemoryAboveReserve
    interval: 1m
    input_series:
      - series: 'process_resident_memory_bytes{instance="n1:11213", job="memring"}'
        values: '1000000x10 300000000x30'
      - series: 'memring_memory_limit_bytes{instance="n1:11213", job="memring",part="store"}'
        values: '67108864x50'
      - series: 'memring_control_group_memory_limit_bytes{instance="n1:11213", job="memring"}'
        values: '0x50'
    alert_rule_test:
      - {eval_time: 19m, alertname: MemringMemoryAboveReserve, exp_alerts: []}
      - eval_time: 30m
        alertname: MemringMemoryAboveReserve
        exp_alerts:
          - exp_labels: {severity: "warning", instance: "n1:11213", job: "memring"}
            exp_annotations:
              summary: "memring node n1:11213 is near its memory limit"
              description: "The process uses more than 95 % of the limit of its control group. Without such a limit, it uses more than 1.2 times --memory-limit plus 100 MiB. The system may kill it. memring_memory_bytes shows what uses the memory."
              runbook_url: docs/runbooks.md#memringmemoryabovereserve
  - name: MemringWorkingSetTooLarge
    interval: 1m
    input_series:
      - series: 'memcached_slab_items_evicted_total{instance="n1:11213", job="memring",slab="5"}'
        values: '0+90x120'
      - series: 'memcached_slab_items_evicted_unfetched_total{instance="n1:11213", job="memring",slab="5"}'
        values: '0+30x120'
    alert_rule_test:
      - {eval_time: 59m, alertname: MemringWorkingSetTooLarge, exp_alerts: []}
      - eval_time: 90m
        alertname: MemringWorkingSetTooLarge
        exp_alerts:
          - exp_labels: {severity: "info", job: "memring"}
            exp_annotations:
              summary: "memring evicts items that clients read"
              description: "Clients had read most of the evicted items. More memory or more nodes would raise the hit rate."
              runbook_url: docs/runbooks.md#memringworkingsettoolarge
  - name: MemringConnectionsNearLimit
    interval: 1m
    input_series:
      - series: 'memcached_current_connections{instance="n1:11213", job="memring"}'
        values: '10x10 90x30'
      - series: 'memcached_max_connections{instance="n1:11213", job="memring"}'
        values: '100x50'
    alert_rule_test:
      - {eval_time: 14m, alertname: MemringConnectionsNearLimit, exp_alerts: []}
      - eval_time: 20m
        alertname: MemringConnectionsNearLimit
        exp_alerts:
          - exp_labels: {severity: "warning", instance: "n1:11213", job: "memring"}
            exp_annotations:
              summary: "memring node n1:11213 is near its connection limit"
              description: "90% of the allowed connections are in use. At the limit, the node refuses clients. Raise --conn-limit."
              runbook_url: docs/runbooks.md#memringconnectionsnearlimit
  - name: MemringConnectionsRefused
    interval: 1m
    input_series:
      - series: 'memcached_connections_rejected_total{instance="n1:11213", job="memring"}'
        values: '0x10 4x30'
    alert_rule_test:
      - {eval_time: 9m, alertname: MemringConnectionsRefused, exp_alerts: []}
      - eval_time: 12m
        alertname: MemringConnectionsRefused
        exp_alerts:
          - exp_labels: {severity: "warning", instance: "n1:11213", job: "memring"}
            exp_annotations:
              summary: "memring node n1:11213 refuses clients"
              description: "The node has reached its connection limit. This is --conn-limit, or less if the system allows too few open files."
              runbook_url: docs/runbooks.md#memringconnectionsrefused
  - name: MemringPeerAvoided
    interval: 1m
    input_series:
      - series: 'memring_peer_breaker_state{instance="n1:11213", job="memring",peer="n2",state="silent"}'
        values: '0x5 1x30'
    alert_rule_test:
      - {eval_time: 14m, alertname: MemringPeerAvoided, exp_alerts: []}
      - eval_time: 20m
        alertname: MemringPeerAvoided
        exp_alerts:
          - exp_labels: {severity: "warning", job: "memring", peer: "n2"}
            exp_annotations:
              summary: "memring node n2 is avoided by other nodes"
              description: "At least one node gets no reliable answers from it. The node hangs, or the network between them fails."
              runbook_url: docs/runbooks.md#memringpeeravoided
  - name: MemringPeerSlow
    interval: 1m
    input_series:
      - series: 'memring_peer_slow{instance="n1:11213", job="memring",peer="n2"}'
        values: '0x5 1x30'
    alert_rule_test:
      - {eval_time: 19m, alertname: MemringPeerSlow, exp_alerts: []}
      - eval_time: 25m
        alertname: MemringPeerSlow
        exp_alerts:
          - exp_labels: {severity: "info", job: "memring", peer: "n2"}
            exp_annotations:
              summary: "memring node n2 is slow"
              description: "It takes at least five times as long to answer as the other nodes. They ask it last."
              runbook_url: docs/runbooks.md#memringpeerslow
  - name: MemringSlowCommands
    interval: 1m
    input_series:
      - series: 'memring_request_duration_seconds_bucket{instance="n1:11213", job="memring",level="one",le="0.05"}'
        values: '0x60'
      - series: 'memring_request_duration_seconds_bucket{instance="n1:11213", job="memring",level="one",le="0.5"}'
        values: '0+60x60'
      - series: 'memring_request_duration_seconds_bucket{instance="n1:11213", job="memring",level="one",le="+Inf"}'
        values: '0+60x60'
    alert_rule_test:
      - {eval_time: 9m, alertname: MemringSlowCommands, exp_alerts: []}
      - eval_time: 20m
        alertname: MemringSlowCommands
        exp_alerts:
          - exp_labels: {severity: "warning", job: "memring"}
            exp_annotations:
              summary: "memring is slow"
              description: "1 % of the commands take longer than 495.5ms. Clients with short timeouts fail."
              runbook_url: docs/runbooks.md#memringslowcommands
  - name: MemringCertificateExpires
    interval: 1m
    input_series:
      # Promtool's time begins at 0.
      - series: 'memring_tls_certificate_expiry_timestamp_seconds{instance="n1:11213", job="memring"}'
        values: '9000000x5 604500x30'
    alert_rule_test:
      - {eval_time: 15m, alertname: MemringCertificateExpires, exp_alerts: []}
      - eval_time: 20m
        alertname: MemringCertificateExpires
        exp_alerts:
          - exp_labels: {severity: "warning", instance: "n1:11213", job: "memring"}
            exp_annotations:
              summary: "memring node n1:11213 needs a new certificate"
              description: "Its certificate expires in 6d 23h 35m 0s. After that, clients and other nodes refuse the node."
              runbook_url: docs/runbooks.md#memringcertificateexpires
  - name: MemringCaExpires
    interval: 1m
    input_series:
      - series: 'memring_tls_ca_expiry_timestamp_seconds{instance="n1:11213", job="memring"}'
        values: '9000000x5 2418900x30'
    alert_rule_test:
      - {eval_time: 15m, alertname: MemringCaExpires, exp_alerts: []}
      - eval_time: 20m
        alertname: MemringCaExpires
        exp_alerts:
          - exp_labels: {severity: "warning", instance: "n1:11213", job: "memring"}
            exp_annotations:
              summary: "memring node n1:11213 needs a new CA"
              description: "A CA expires in 27d 23h 35m 0s. After that, all certificates that it has issued are refused."
              runbook_url: docs/runbooks.md#memringcaexpires
  - name: MemringPeersRefused
    interval: 1m
    input_series:
      - series: 'memring_peers_refused_total{instance="n1:11213", job="memring"}'
        values: '0x10 1x30 2+1x40'
    alert_rule_test:
      - {eval_time: 35m, alertname: MemringPeersRefused, exp_alerts: []}
      - eval_time: 70m
        alertname: MemringPeersRefused
        exp_alerts:
          - exp_labels: {severity: "warning", instance: "n1:11213", job: "memring"}
            exp_annotations:
              summary: "memring node n1:11213 refuses other nodes"
              description: "Another host connects to the port for nodes, but has no valid certificate or gossip key. The log names its address."
              runbook_url: docs/runbooks.md#memringpeersrefused
  - name: MemringClockOff
    interval: 1m
    input_series:
      - series: 'memring_clock_offset_seconds{instance="n1:11213", job="memring"}'
        values: '0x5 -3x30'
    alert_rule_test:
      - {eval_time: 9m, alertname: MemringClockOff, exp_alerts: []}
      - eval_time: 20m
        alertname: MemringClockOff
        exp_alerts:
          - exp_labels: {severity: "warning", instance: "n1:11213", job: "memring"}
            exp_annotations:
              summary: "memring node n1:11213 has a wrong clock"
              description: "Its clock differs from the time of the ring by more than two seconds. Expiry follows the time of the ring, but the log uses this clock."
              runbook_url: docs/runbooks.md#memringclockoff
  - name: MemringOverloaded
    interval: 1m
    input_series:
      - series: 'memring_overload_seconds_total{instance="n1:11213", job="memring", shortage="threads"}'
        values: '0x10 30+30x30'
      - series: 'memring_overload_seconds_total{instance="n2:11213", job="memring", shortage="nodes"}'
        values: '0+3x40'
    alert_rule_test:
      - {eval_time: 14m, alertname: MemringOverloaded, exp_alerts: []}
      - eval_time: 25m
        alertname: MemringOverloaded
        exp_alerts:
          - exp_labels: {severity: "warning", instance: "n1:11213", job: "memring"}
            exp_annotations:
              summary: "memring node n1:11213 is overloaded"
              description: "For 50% of the time, clients wait 50 ms or more before their requests start. `memring doctor` says what is short."
              runbook_url: docs/runbooks.md#memringoverloaded
  - name: MemringMirrorBehind
    interval: 1m
    input_series:
      - series: 'memring_mirror_lag_seconds{instance="well", job="memring"}'
        values: '1x20'
      - series: 'memring_mirror_lag_seconds{instance="slow", job="memring"}'
        values: '0x5 60+60x15'
      - series: 'memring_mirror_gap_open{instance="gap", job="memring"}'
        values: '0x5 1x15'
      - series: 'memring_mirror_gap_open{instance="down", job="memring"}'
        values: '0x5'
      - series: 'up{instance="down", job="memring"}'
        values: '1x5 0x15'
    alert_rule_test:
      - {eval_time: 7m, alertname: MemringMirrorBehind, exp_alerts: []}
      - eval_time: 15m
        alertname: MemringMirrorBehind
        exp_alerts:
          - exp_labels: {severity: "warning", instance: "slow", job: "memring"}
            exp_annotations:
              summary: "memring mirror slow is behind"
              description: "It is down, lags by more than 30 s, or has an open gap. Its target may serve outdated values."
              runbook_url: docs/runbooks.md#memringmirrorbehind
          - exp_labels: {severity: "warning", instance: "gap", job: "memring"}
            exp_annotations:
              summary: "memring mirror gap is behind"
              description: "It is down, lags by more than 30 s, or has an open gap. Its target may serve outdated values."
              runbook_url: docs/runbooks.md#memringmirrorbehind
          - exp_labels: {severity: "warning", instance: "down", job: "memring"}
            exp_annotations:
              summary: "memring mirror down is behind"
              description: "It is down, lags by more than 30 s, or has an open gap. Its target may serve outdated values."
              runbook_url: docs/runbooks.md#memringmirrorbehind
  - name: MemringLogStorm
    interval: 1m
    input_series:
      - series: 'memring_log_lines_suppressed_total{instance="n1:11213", job="memring"}'
        values: '0x10 40x30'
    alert_rule_test:
      - {eval_time: 9m, alertname: MemringLogStorm, exp_alerts: []}
      - eval_time: 12m
        alertname: MemringLogStorm
        exp_alerts:
          - exp_labels: {severity: "info", instance: "n1:11213", job: "memring"}
            exp_annotations:
              summary: "memring node n1:11213 suppresses log lines"
              description: "One place in the code logged too many lines. The log names this place."
              runbook_url: docs/runbooks.md#memringlogstorm
