# Prometheus alerts for riverrun. `severity: page` means that clients fail or data is at risk. `severity: ticket` needs
# attention within a few days. docs/alerts.md explains how to handle each alert.
groups:
  - name: riverrun
    rules:
      - alert: RiverrunNodeDown
        expr: up{job="riverrun"} == 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} does not respond"
      - alert: RiverrunNodeFault
        expr: max by (node, cause) (riverrun_node_fault{cause!~"no_heartbeat|no_controller|missing_claim|broken_link|slow_follower"}) == 1
        labels: { severity: page }
        annotations:
          summary: "node {{ $labels.node }} cannot do its work: {{ $labels.cause }}"
      - alert: RiverrunFaultBetweenNodes
        expr: max by (node, peer, cause) (riverrun_peer_fault) == 1
        for: 30s
        labels: { severity: page }
        annotations:
          summary: "nodes {{ $labels.node }} and {{ $labels.peer }} do not work together: {{ $labels.cause }}"
      # A restart also causes these faults, so they must last.
      - alert: RiverrunNodeCutOff
        expr: max by (node, cause) (riverrun_node_fault{cause=~"no_heartbeat|no_controller"}) == 1
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "node {{ $labels.node }} has no contact with the controller: {{ $labels.cause }}"
      - alert: RiverrunPartitionsWithoutLeader
        expr: max(riverrun_partitions_without_leader) > 0
        for: 30s
        labels: { severity: page }
        annotations:
          summary: "{{ $value }} partitions have no leader and cannot be read or written"
      - alert: RiverrunWritesRefused
        expr: sum by (instance) (riverrun_partitions_under_min_in_sync) > 0
        for: 30s
        labels: { severity: page }
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.instance }} refuse writes with acks=all: too few replicas are in sync"
      - alert: RiverrunNoController
        expr: sum(riverrun_controller_active) != 1
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "{{ $value }} nodes have the active controller instead of one"
      - alert: RiverrunDataDirectoryOffline
        expr: max by (instance, directory) (riverrun_log_directory_offline) == 1
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.directory }} of {{ $labels.instance }} is offline"
      - alert: RiverrunDiskFull
        expr: max by (instance, directory) (riverrun_disk_full) == 1
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.directory }} of {{ $labels.instance }} is full: writes are refused"
      - alert: RiverrunDiskFillsUp
        expr: >-
          riverrun_disk_free_bytes < 0.1 * riverrun_disk_size_bytes
          or predict_linear(riverrun_disk_free_bytes[6h], 24 * 3600) < 0
        for: 30m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.directory }} of {{ $labels.instance }} is nearly full, or will be within a day"
      - alert: RiverrunPartitionsFaulty
        expr: sum by (instance) (riverrun_partitions_faulty) > 0
        for: 2m
        labels: { severity: page }
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.instance }} are offline or damaged: /healthz lists them"
      - alert: RiverrunUnderReplicated
        expr: sum by (instance) (riverrun_partitions_under_replicated) > 0
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.instance }} are under-replicated"
      - alert: RiverrunSegmentsRepaired
        expr: sum by (instance, directory) (increase(riverrun_segments_repaired_total[1h])) > 0
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.directory }} of {{ $labels.instance }} had damaged data, which other replicas repaired: check the disk"
      - alert: RiverrunSegmentsDamaged
        expr: sum by (instance, directory) (increase(riverrun_segments_damaged_total[1h])) > 0
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.directory }} of {{ $labels.instance }} returned corrupt data or a read error: check the disk"
      - alert: RiverrunScrubberOverdue
        expr: max by (instance, directory) (riverrun_scrubber_overdue) == 1
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: "the scrubber has not checked all of {{ $labels.directory }} of {{ $labels.instance }} within its period"
      - alert: RiverrunJournalFull
        expr: sum by (instance) (increase(riverrun_journal_stalls_total[5m])) > 10
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "writes of {{ $labels.instance }} wait for space in the journal: the disk is too slow for the load"
      - alert: RiverrunStalls
        expr: sum by (instance) (increase(riverrun_shard_stalls_total[5m])) > 10
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "shards of {{ $labels.instance }} keep being blocked for 100 ms or longer"
      - alert: RiverrunConnectionsRefused
        expr: sum by (instance, bound) (increase(riverrun_connections_refused_total[5m])) > 0
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} refuses connections: the limit ({{ $labels.bound }}) is reached"
      - alert: RiverrunFilesNearLimit
        expr: process_open_fds{job="riverrun"} > 0.9 * process_max_fds{job="riverrun"}
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} open files, close to its limit"
      # Adjust the threshold to the lag that your applications tolerate.
      - alert: RiverrunGroupBehind
        expr: max by (group, topic) (riverrun_group_lag_seconds) > 900
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "group {{ $labels.group }} is {{ $value | humanizeDuration }} behind in {{ $labels.topic }}"
      # A counter that begins with its first error has no rate yet, so this reads the time since the last error.
      - alert: RiverrunRequestsRejected
        expr: min by (topic, api, error) (riverrun_rejected_requests_age_seconds) < 120
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.api }} requests for topic '{{ $labels.topic }}' keep being rejected with {{ $labels.error }}"
      - alert: RiverrunGroupNearRetention
        expr: >-
          max by (group, topic) (riverrun_group_lag_seconds
            / on (topic) group_left () max by (topic) (riverrun_retention_seconds)) > 0.75
          or max by (group, topic) (riverrun_group_lag_records
            / on (topic, partition) group_left () max by (topic, partition) (riverrun_retention_records)) > 0.75
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "group {{ $labels.group }} is about to lose records of {{ $labels.topic }}: its lag is {{ $value | humanizePercentage }} of the retention"
      # The metric disappears when the group's consumer skips the records, so the alert looks back.
      - alert: RiverrunGroupLostRecords
        expr: sum by (group, topic) (max by (group, topic, partition) (max_over_time(riverrun_group_lost_records[6h]))) > 0
        labels: { severity: ticket }
        annotations:
          summary: "group {{ $labels.group }} has lost {{ $value }} records of {{ $labels.topic }}, which were deleted before it read them"
      - alert: RiverrunGroupBeyondEnd
        expr: max by (group, topic) (riverrun_group_beyond_end_records) > 0
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "group {{ $labels.group }} has committed an offset {{ $value }} beyond the end of {{ $labels.topic }}"
      # Keep the threshold above the longest transaction of your applications, such as Flink's checkpoint interval.
      - alert: RiverrunTransactionOpen
        expr: riverrun_transaction_oldest_age_seconds > 600
        labels: { severity: ticket }
        annotations:
          summary: "a transaction on {{ $labels.instance }} has held up read_committed consumers for {{ $value | humanizeDuration }}"
      - alert: RiverrunMarkersPending
        expr: >-
          min_over_time(riverrun_transaction_markers_pending[5m]) > 0
          and on () (max(riverrun_partitions_without_leader) > 0 or sum(riverrun_partitions_under_min_in_sync) > 0)
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} cannot complete transactions, because partitions are unavailable"
      - alert: RiverrunTransactionsLost
        expr: increase(riverrun_transaction_orphans_aborted_total[1h]) > 0
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} aborted transactions that no coordinator knew: records were lost"
      - alert: RiverrunJobsLost
        expr: sum by (group, outcome) (increase(riverrun_share_records_total{outcome=~"given_up|deleted"}[1h])) > 0
        labels: { severity: ticket }
        annotations:
          summary: "share group {{ $labels.group }} has not finished some records: {{ $labels.outcome }}"
      - alert: RiverrunDeadLettersBlocked
        expr: sum by (group, topic) (riverrun_share_blocked_dead_letters) > 0
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "share group {{ $labels.group }} cannot copy records of {{ $labels.topic }} to its dead-letter topic"
      # These three need a job that scrapes `riverrun mirror run --metrics`.
      - alert: RiverrunCopierDown
        expr: up{job="riverrun-mirror"} == 0
        for: 2m
        labels: { severity: page }
        annotations:
          summary: "the copier {{ $labels.instance }} does not respond"
      - alert: RiverrunMirrorStopped
        expr: riverrun_mirror_topic_state{state!~"mirroring|promoted"} == 1
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "the mirror {{ $labels.topic }} has the state {{ $labels.state }}"
      # Group offsets wait for all earlier records, so their age covers both. It is absent until the first are copied.
      - alert: RiverrunMirrorBehind
        expr: riverrun_mirror_buffered_bytes unless riverrun_mirror_group_sync_age_seconds < 300
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "the copier {{ $labels.instance }} is over five minutes behind, or cannot reach a cluster"
      # A quiet partition is uploaded after an hour.
      - alert: RiverrunUploadsOverdue
        expr: max by (topic) (riverrun_remote_pending_age_seconds) > 2 * 3600
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "records of {{ $labels.topic }} have waited {{ $value | humanizeDuration }} for their upload"
      # A healthy store also fails a request now and then.
      - alert: RiverrunRemoteRequestsFail
        expr: >-
          sum by (instance, operation) (rate(riverrun_remote_requests_total{result="failed"}[2m]))
            > 0.1 * sum by (instance, operation) (rate(riverrun_remote_requests_total[2m]))
        for: 10m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.operation }} requests of {{ $labels.instance }} to the object store fail: its log has the reason"
      - alert: RiverrunClaimMissing
        expr: max by (node) (riverrun_node_fault{cause="missing_claim"}) == 1
        for: 2m
        labels: { severity: page }
        annotations:
          summary: "node {{ $labels.node }} has stopped tiering: check remote.storage.url, or run recover-quorum if the cluster was started from backups"
      - alert: RiverrunObjectDamaged
        expr: sum by (instance) (increase(riverrun_remote_damaged_reads_total[1h])) > 0
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} found a damaged or missing object: riverrun cluster health names it"
