# What somebody has to act on. Each alert is a heading of docs/operations/alerts.md, which says what to do.
# Descriptions and severities are those of storage-node/src/server/overview/kinds.rs: the console says the same.
# `namespace` and `kvcluster` are labels that the chart's PodMonitors give. Critical is for waking somebody.
groups:
  - name: annulus
    rules:
      - alert: AnnulusUnavailable
        # `Available` is also 0 if it is Unknown. That must fire: it is all that the operator knows when several owners of the same keys mend them.
        # While a cluster is being founded it is not available either, but not degraded.
        # Nor is a site that joins, and it has no clients yet. A node without a placement does not know whether its site has joined.
        expr: |
          max by (namespace, kvcluster) (annulus_operator_cluster_condition{condition="Available"}) == 0
            and on (namespace, kvcluster) annulus_operator_cluster_condition{condition="Degraded"} == 1
            unless on (namespace, kvcluster) min by (namespace, kvcluster) (annulus_node_site_joining and annulus_node_ring_epoch > 0) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.kvcluster }}: some keys can''t be read or written'
          description: 'Too few replicas of some keys are up, or their disks are full: these keys can''t be read or written. Bring back the nodes that are down, first those that share a machine or a zone. Delete none of their disks.'
      - alert: AnnulusRequestsFail
        # Requests that are refused because there are too many are not in the histogram: nobody has worked on them.
        expr: |
          sum by (namespace, kvcluster) (rate({__name__=~"annulus_node_request_duration_seconds_count|annulus_node_requests_overloaded_total",outcome!~"ok|not_found|conflict|invalid_argument|too_large|elsewhere|unauthenticated|permission_denied"}[5m]))
            / sum by (namespace, kvcluster) (rate({__name__=~"annulus_node_request_duration_seconds_count|annulus_node_requests_overloaded_total"}[5m])) > 0.01
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.kvcluster }}: {{ $value | humanizePercentage }} of the requests fail'
          description: 'More than 1 % of requests fail. Look at the console''s first page, and at the label `outcome`, which says how they fail.'
      - alert: AnnulusOverloaded
        expr: sum by (namespace, kvcluster) (rate(annulus_node_requests_overloaded_total[5m])) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.kvcluster }}: {{ $value | humanize }} requests a second are rejected because of overload'
          description: 'Nodes reject requests because too many are in flight. If it is one node, check its disk and machine; if all, add nodes or reduce the load.'
      - alert: AnnulusStalled
        expr: |
          max by (namespace, kvcluster) (annulus_operator_cluster_condition{condition="Stalled"}) == 1
            unless on (namespace, kvcluster) annulus_operator_cluster_waiting{reason="AwaitingApproval"} == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.kvcluster }} needs manual action'
          description: 'Something needs manual action; everything else continues. `kubectl describe kvc` says what was refused, why, and what to do.'
      - alert: AnnulusChangeWaits
        # Turning encryption on or off takes a rollout, so each node that starts begins the hour anew.
        expr: |
          max by (namespace, kvcluster, reason) (annulus_operator_cluster_waiting) == 1
            unless on (namespace, kvcluster) time() - process_start_time_seconds{kvcluster!=""} < 600
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.kvcluster }}: a change has waited for an hour ({{ $labels.reason }})'
          description: 'A change of the cluster makes no progress; requests are still served. `kubectl describe kvc` says what it waits for.'
      - alert: AnnulusDegraded
        # None of the three conditions is true while nodes do not answer the operator. A node that keeps crashing may serve in between.
        # In a rollout one node or another is away nearly all the time, so each node that starts begins the ten minutes anew.
        expr: |
          max by (namespace, kvcluster) (annulus_operator_cluster_condition{condition="Degraded"}) == 1
            unless (
              max by (namespace, kvcluster) (annulus_operator_cluster_condition{condition="Progressing"}) == 1
                and max by (namespace, kvcluster) (process_start_time_seconds{kvcluster!=""})
                  > max by (namespace, kvcluster) (max_over_time(process_start_time_seconds{kvcluster!=""}[1h] offset 2m))
            )
            or max by (namespace, kvcluster) (annulus_operator_cluster_condition{condition=~"Ready|Reconciling|Stalled"}) == 0
            or max by (namespace, kvcluster) (changes(process_start_time_seconds{kvcluster!=""}[1h])) >= 3
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.kvcluster }}: a node or a disk is missing, or something is wrong with one'
          description: 'Requests are still served, and missed writes are kept as hints. Find out why the node or its disk is down. Lose no further node.'
      - alert: AnnulusCopiesNotSpread
        expr: |
          max by (namespace, kvcluster) (annulus_operator_cluster_condition{condition="TopologySatisfied"}) == 0
            and on (namespace, kvcluster) max_over_time(annulus_operator_cluster_condition{condition="TopologySatisfied"}[7d]) == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.kvcluster }}: replicas of the same keys share a machine or a zone'
          description: 'Replicas that were spread now share a machine or a zone, so one failure may cost their quorum. Add a machine where one is missing, and move a node there.'
      - alert: AnnulusDiskNearlyFull
        expr: annulus_node_disk_free_bytes / annulus_node_disk_total_bytes < 0.1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: 'The disk of {{ $labels.namespace }}/{{ $labels.pod }} has {{ $value | humanizePercentage }} left'
          description: 'At 5 % free space it refuses writes, but still accepts deletes. Expand the disk, add nodes, or delete data.'
      - alert: AnnulusDiskLosesData
        # Counters may begin above zero: what a node finds when it starts is there before the first look at it.
        expr: |
          increase(sum by (namespace, kvcluster, pod) ({__name__=~"annulus_node_disks_lost_total|annulus_node_databases_set_aside_total|annulus_node_logs_cut_total|annulus_node_older_disks_served_total|annulus_node_replica_forgotten_events_total|annulus_node_replica_corrupt_records_total|annulus_node_storage_background_errors_total"})[6h:1m]) > 0
            or sum by (namespace, kvcluster, pod) ({__name__=~"annulus_node_disks_lost_total|annulus_node_databases_set_aside_total|annulus_node_logs_cut_total|annulus_node_older_disks_served_total|annulus_node_replica_forgotten_events_total|annulus_node_replica_corrupt_records_total|annulus_node_storage_background_errors_total"}) > 0
              and on (namespace, kvcluster, pod) time() - process_start_time_seconds < 21600
        labels: {severity: critical}
        annotations:
          summary: 'The disk of {{ $labels.namespace }}/{{ $labels.pod }} has lost or damaged data'
          description: 'A disk has lost or corrupted data, or fails to write. The data is repaired from the other replicas. Replace this disk, and touch no other meanwhile.'
      - alert: AnnulusSumsCorrected
        expr: |
          sum by (namespace, kvcluster, pod) (increase(annulus_node_scrub_wrong_sums_total[6h])) > 0
            or sum by (namespace, kvcluster, pod) (annulus_node_scrub_wrong_sums_total) > 0
              and on (namespace, kvcluster, pod) time() - process_start_time_seconds < 21600
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.pod }} has corrected wrong hashes in a Merkle tree'
          description: 'The scrub has corrected hashes in a Merkle tree that did not match their data. After a power cut, nothing has to be done. Otherwise look at the disk; if it is healthy, keep the node''s log and report a bug.'
      - alert: AnnulusDiskSlow
        # A node that is asked last may read too little to measure. Its disk then counts as normal for a minute or two.
        expr: max_over_time(annulus_node_disk_slow[5m]) == 1
        for: 20m
        labels: {severity: warning}
        annotations:
          summary: 'The disk of {{ $labels.namespace }}/{{ $labels.pod }} is ten times slower than the others'
          description: 'The disk is ten times slower than the others. Its node is asked last meanwhile. Look at the machine and the volume.'
      - alert: AnnulusClockWrong
        # A node that has heard too few others doubts a clock that may be right. Earlier releases lack `clock_unheard`.
        expr: annulus_node_clock_doubtful == 1 unless annulus_node_clock_unheard == 1 unless annulus_node_ring_epoch == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'The clock of {{ $labels.namespace }}/{{ $labels.pod }} is wrong'
          description: 'The node can''t timestamp writes until its clock is right. Set the clock of its machine; don''t restart the node.'
      - alert: AnnulusViewsDiffer
        # A node that waits to join the ring has no placement yet, and knows of nobody.
        expr: |
          max by (namespace, kvcluster) (annulus_node_gossip_peers{state="alive"} and on (namespace, kvcluster, pod) annulus_node_ring_epoch > 0)
            != min by (namespace, kvcluster) (annulus_node_gossip_peers{state="alive"} and on (namespace, kvcluster, pod) annulus_node_ring_epoch > 0)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.kvcluster }}: nodes disagree about which nodes are alive'
          description: 'Nodes disagree about which nodes are alive: some reach a node that others don''t. Look for a NetworkPolicy or a bad link; the console''s page Gossip shows who suspects whom. Restart nothing.'
      - alert: AnnulusNodeCutOff
        expr: min_over_time(annulus_node_gossip_local_health[10m]) > 2
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.pod }} is slow, or cut off from the others'
          description: 'The node is slow, or cut off: its view of the others may be wrong. Ask another node, too. Look at this one''s machine and its network.'
      - alert: AnnulusPlacementConflict
        expr: |
          sum by (namespace, kvcluster, pod) (increase(annulus_node_gossip_placement_conflicts_total[6h])) > 0
            or sum by (namespace, kvcluster, pod) (annulus_node_gossip_placement_conflicts_total) > 0
              and on (namespace, kvcluster, pod) time() - process_start_time_seconds < 21600
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.pod }} has met a node with another placement of the same epoch'
          description: 'Two nodes hold different placements of the same epoch: somebody besides the operator writes them, or disks of two rings are mixed. Find out who, and stop that.'
      - alert: AnnulusCopiesNotMended
        # The pod must be there at both ends of the hour. Each end looks back ten minutes, so that a restart leaves no gap.
        expr: |
          min_over_time(annulus_node_vnodes_unsound[1h]) > 0
              and last_over_time(annulus_node_vnodes_unsound[10m]) >= last_over_time(annulus_node_vnodes_unsound[10m] offset 1h)
              unless increase(annulus_node_rebuild_bytes_total[1h]) > 0
            or min_over_time(annulus_node_move_copies_aside[1h]) > 0
              and last_over_time(annulus_node_move_copies_aside[10m]) >= last_over_time(annulus_node_move_copies_aside[10m] offset 1h)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.pod }} makes no progress with repairing its replicas'
          description: 'Repair has made no progress for an hour with replicas that are damaged, or that no other owner is known to have: their other owners are down, full or damaged themselves. Bring those back, or see `annulus accept-loss`. Lose no further disk.'
      - alert: AnnulusCopiesNotCompared
        expr: annulus_node_anti_entropy_overdue_pairs > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.pod }} has not compared {{ $value }} replicas in time'
          description: 'Anti-entropy has not compared replicas in time, so differences may stay, and tombstones are kept. Bring back their other owners. If all are up, the nodes are too busy: add some.'
      - alert: AnnulusHintsExpire
        expr: max by (namespace, kvcluster) (annulus_node_hints_oldest_age_seconds) > 7200
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.kvcluster }}: hints for a node that is down have been kept for {{ $value | humanizeDuration }}'
          description: 'Hints for a node that is down are kept for 3 h; after that it needs anti-entropy repair, which takes longer. Bring the node back before they expire.'
      - alert: AnnulusMovesStuck
        expr: |
          sum by (namespace, kvcluster) (annulus_node_moves) > 0
            and max by (namespace, kvcluster) (changes(annulus_node_ring_epoch[30m])) == 0
            and sum by (namespace, kvcluster) (increase(annulus_node_move_filled_bytes_total[30m])) == 0
            unless sum by (namespace, kvcluster) (increase(annulus_node_move_comparison_progress_total[30m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.kvcluster }}: partition moves are stuck'
          description: 'Partitions are to move, but no data has moved for half an hour. `kubectl describe kvc` says what it waits for.'
      - alert: AnnulusChangeStuck
        # Moves and missing nodes have alerts of their own. Each node that starts, as in a rollout, begins the hour anew.
        expr: |
          max by (namespace, kvcluster) (annulus_operator_cluster_condition{condition="Reconciling"}) == 1
            unless max by (namespace, kvcluster) (annulus_operator_cluster_condition{condition="Degraded"}) == 1
            unless sum by (namespace, kvcluster) (annulus_node_moves) > 0
            unless time() - max by (namespace, kvcluster) (process_start_time_seconds{kvcluster!=""}) < 120
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.kvcluster }} does not become ready'
          description: 'The cluster has not become ready for an hour, and neither moves data nor restarts nodes. The condition `Reconciling` in `kubectl describe kvc` says what it waits for.'
      - alert: AnnulusCertificateEnds
        expr: |
          min by (namespace, kvcluster, pod) ({__name__=~"annulus_node_certificate_ends_timestamp_seconds|annulus_node_client_certificate_ends_timestamp_seconds"} > 0) - time() < 14 * 86400
            or max by (namespace, kvcluster, pod) (annulus_node_certificates_refused) > 0
        for: 1h
        labels: {severity: critical}
        annotations:
          summary: 'A certificate of {{ $labels.namespace }}/{{ $labels.pod }} expires within 14 days, or is refused'
          description: 'A certificate has expired, or expires within 14 days: its renewal has stopped. Or the node refuses the new one. Check that the operator runs and makes progress. Renew a certificate from your own CA yourself.'
      - alert: AnnulusRequestsDenied
        expr: sum by (namespace, kvcluster) (rate(annulus_node_requests_denied_total[5m])) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.kvcluster }} denies {{ $value | humanize }} requests a second'
          description: 'An application has an old password or lacks a permission, or somebody is guessing passwords. The label `code` says which.'
      - alert: AnnulusSiteBehind
        expr: |
          max by (namespace, kvcluster, site) (annulus_node_site_unreached_seconds) > 300
            or max by (namespace, kvcluster, site) (annulus_node_site_lag_seconds) > 21600
            or max by (namespace, kvcluster, site) (annulus_node_site_refused_keyspaces) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.kvcluster }}: the site {{ $labels.site }} lacks writes'
          description: 'Another site lacks writes: applications that fail over to it read stale data. It catches up by itself once it is reachable, unless it is refused. The nodes'' log says why it is not.'
      - alert: AnnulusKeyspaceNotReady
        expr: max by (namespace, kvcluster, kvkeyspace) (annulus_operator_keyspace_ready) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.kvcluster }}: the KVKeyspace {{ $labels.kvkeyspace }} is not ready'
          description: 'A keyspace was not created, changed or deleted as its KVKeyspace asks. `kubectl describe kvk` says why.'
      - alert: AnnulusTombstonesStay
        # A busy cluster may always have some that wait for a move or a merge, each for a short time.
        expr: sum by (namespace, kvcluster, reason) (annulus_node_tombstones_blocked{reason!~"moving|placement_changing|copies_differ|site_differs"}) > 0
        for: 24h
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.kvcluster }}: {{ $value | humanize }} tombstones are kept because of {{ $labels.reason }}'
          description: 'Tombstones could not be removed for a day, and take disk space. The label `reason` and `annulus status` say what blocks them.'
      - alert: AnnulusBackupMissing
        # A backup was due, and none has ended well since. kube-state-metrics, if it is there, knows that sooner than the operator.
        # The time of the last schedule stands still while no Job is made; the next one is then in the past.
        # It looks back ten minutes, so that a restart of the operator or of kube-state-metrics does not begin the twelve hours anew.
        expr: |
          max by (namespace, kvcluster) (label_replace(
            last_over_time(kube_cronjob_status_last_schedule_time{cronjob=~".+-backup"}[10m])
                > (last_over_time(kube_cronjob_status_last_successful_time[10m]) or last_over_time(kube_cronjob_created[10m]))
              or last_over_time(kube_cronjob_next_schedule_time{cronjob=~".+-backup"}[10m]) < time(),
            "kvcluster", "$1", "cronjob", "(.+)-backup"
          )) and on (namespace, kvcluster) last_over_time(annulus_operator_cluster_condition[10m])
            or max by (namespace, kvcluster) (last_over_time(annulus_operator_cluster_condition{condition="BackupsFailing"}[10m])) == 1
        for: 12h
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.kvcluster }}: the last backup has failed'
          description: 'A backup was due twelve hours ago, and none has succeeded since. The log of its last Job says why.'
      - alert: AnnulusBackupsSuspended
        # Needs kube-state-metrics, and looks back ten minutes for the same reason.
        expr: |
          max by (namespace, kvcluster) (label_replace(
            last_over_time(kube_cronjob_spec_suspend{cronjob=~".+-backup"}[10m]), "kvcluster", "$1", "cronjob", "(.+)-backup"
          )) == 1 and on (namespace, kvcluster) last_over_time(annulus_operator_cluster_condition[10m])
        for: 24h
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.kvcluster }}: backups are suspended'
          description: 'Scheduled backups have been suspended for a day, so none is made. Remove `backup.suspended` from the KVCluster, or silence this alert if that is meant to last.'
      - alert: AnnulusOperatorSilent
        # Each cluster needs an operator that gets on: there may be several. Without labels, `for` runs on through a crash loop.
        # A cluster that can't be read has no conditions, and its nodes may be down: then only the failed runs tell.
        expr: |
          absent(annulus_operator_leader == 1) or count(
            (annulus_operator_cluster_condition or annulus_node_ring_epoch) unless on (namespace, kvcluster)
              (annulus_operator_cluster_condition and on (instance) time() - annulus_operator_last_success_timestamp_seconds <= 600)
              or (increase(annulus_operator_reconcile_errors_total[5m]) > 0 and time() - annulus_operator_last_success_timestamp_seconds > 600)
          )
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: No operator reconciles some or all of the clusters
          description: 'No operator runs, or all its reconciles fail. Clusters serve as before, but nothing heals or changes them. Look at the operator''s pod and its log, above all for RBAC errors. Restarting it touches no node.'
      - alert: AnnulusMetricsMissing
        expr: max by (namespace, kvcluster) (annulus_operator_cluster_condition{condition="Available"}) == 1 unless on (namespace, kvcluster) annulus_node_ring_epoch
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.kvcluster }}: its nodes are not monitored'
          description: 'Prometheus gets no metrics of these nodes, so no alert about them can fire. Let it list the pods of all namespaces, and reach port 9603.'
