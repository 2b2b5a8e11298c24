# For each alert one cluster, `bad`, that it has to name, and others beside it that it may not.
rule_files: [../files/monitoring/alerts.yaml]
evaluation_interval: 1m
tests:
  - name: 'AnnulusUnavailable: one that is being founded, or joins other sites, is none'
    interval: 1m
    input_series:
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="joins",condition="Available"}', values: '0x800'}
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="joins",condition="Degraded"}', values: '1x800'}
      - {series: 'annulus_node_site_joining{namespace="shop",kvcluster="joins",pod="joins-0"}', values: '1x800'}
      - {series: 'annulus_node_ring_epoch{namespace="shop",kvcluster="joins",pod="joins-0"}', values: '1x800'}
      - {series: 'annulus_node_site_joining{namespace="shop",kvcluster="bad",pod="bad-0"}', values: '1x800'}
      - {series: 'annulus_node_ring_epoch{namespace="shop",kvcluster="bad",pod="bad-0"}', values: '0x800'}
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="bad",condition="Available"}', values: '0x800'}
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="bad",condition="Degraded"}', values: '1x800'}
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="founding",condition="Available"}', values: '0x800'}
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="founding",condition="Degraded"}', values: '0x800'}
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="well",condition="Available"}', values: '1x800'}
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="well",condition="Degraded"}', values: '1x800'}
    promql_expr_test:
      - expr: 'count by (kvcluster) (ALERTS{alertname="AnnulusUnavailable",alertstate="firing"})'
        eval_time: 5m
        exp_samples: [{labels: '{kvcluster="bad"}', value: 1}]
  - name: 'AnnulusRequestsFail: what is the client''s affair is no failure'
    interval: 1m
    input_series:
      - {series: 'annulus_node_request_duration_seconds_count{namespace="shop",kvcluster="bad",pod="bad-0",outcome="ok"}', values: '0+100x800'}
      - {series: 'annulus_node_request_duration_seconds_count{namespace="shop",kvcluster="bad",pod="bad-0",outcome="timeout"}', values: '0+2x800'}
      - {series: 'annulus_node_request_duration_seconds_count{namespace="shop",kvcluster="well",pod="well-0",outcome="ok"}', values: '0+100x800'}
      - {series: 'annulus_node_request_duration_seconds_count{namespace="shop",kvcluster="well",pod="well-0",outcome="conflict"}', values: '0+90x800'}
      - {series: 'annulus_node_request_duration_seconds_count{namespace="shop",kvcluster="full",pod="full-0",outcome="ok"}', values: '0+100x800'}
      - {series: 'annulus_node_requests_overloaded_total{namespace="shop",kvcluster="full",pod="full-0"}', values: '0+2x800'}
      - {series: 'annulus_node_requests_overloaded_total{namespace="shop",kvcluster="well",pod="well-0"}', values: '0x800'}
    promql_expr_test:
      - expr: 'count by (kvcluster) (ALERTS{alertname="AnnulusRequestsFail",alertstate="firing"})'
        eval_time: 15m
        exp_samples: [{labels: '{kvcluster="bad"}', value: 1}, {labels: '{kvcluster="full"}', value: 1}]
  - name: 'AnnulusOverloaded: single ones are no reason'
    interval: 1m
    input_series:
      - {series: 'annulus_node_requests_overloaded_total{namespace="shop",kvcluster="bad",pod="bad-0"}', values: '0+120x800'}
      - {series: 'annulus_node_requests_overloaded_total{namespace="shop",kvcluster="well",pod="well-0"}', values: '0+1x800'}
    promql_expr_test:
      - expr: 'count by (kvcluster) (ALERTS{alertname="AnnulusOverloaded",alertstate="firing"})'
        eval_time: 20m
        exp_samples: [{labels: '{kvcluster="bad"}', value: 1}]
  - name: 'AnnulusCopiesNotSpread: a cluster on one machine never was'
    interval: 1m
    input_series:
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="bad",condition="TopologySatisfied"}', values: '1x10 0x800'}
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="well",condition="TopologySatisfied"}', values: '1x800'}
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="small",condition="TopologySatisfied"}', values: '0x800'}
    promql_expr_test:
      - expr: 'count by (kvcluster) (ALERTS{alertname="AnnulusCopiesNotSpread",alertstate="firing"})'
        eval_time: 60m
        exp_samples: [{labels: '{kvcluster="bad"}', value: 1}]
  - name: 'AnnulusStalled'
    interval: 1m
    input_series:
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="bad",condition="Stalled"}', values: '1x800'}
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="well",condition="Stalled"}', values: '0x800'}
    promql_expr_test:
      - expr: 'count by (kvcluster) (ALERTS{alertname="AnnulusStalled",alertstate="firing"})'
        eval_time: 10m
        exp_samples: [{labels: '{kvcluster="bad"}', value: 1}]
  - name: 'AnnulusChangeWaits: a plan that waits for approval wakes nobody'
    interval: 1m
    input_series:
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="asks",condition="Stalled"}', values: '1x70'}
      - {series: 'annulus_operator_cluster_waiting{namespace="shop",kvcluster="asks",reason="AwaitingApproval"}', values: '1x70'}
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="bad",condition="Stalled"}', values: '1x70'}
      - {series: 'annulus_operator_cluster_waiting{namespace="shop",kvcluster="bad",reason="AwaitingApproval"}', values: '0x70'}
    promql_expr_test:
      - expr: 'count by (kvcluster) (ALERTS{alertname="AnnulusStalled",alertstate="firing"})'
        eval_time: 65m
        exp_samples: [{labels: '{kvcluster="bad"}', value: 1}]
      - expr: 'count by (kvcluster) (ALERTS{alertname="AnnulusChangeWaits",alertstate="firing"})'
        eval_time: 65m
        exp_samples: [{labels: '{kvcluster="asks"}', value: 1}]
  - name: 'AnnulusChangeWaits: a change of encryption may take as long as its rollout gets on'
    interval: 1m
    input_series:
      - {series: 'annulus_operator_cluster_waiting{namespace="shop",kvcluster="bad",reason="EncryptionChanging"}', values: '1x70'}
      - {series: 'process_start_time_seconds{namespace="shop",kvcluster="bad",pod="bad-0"}', values: '-3600x70'}
      - {series: 'annulus_operator_cluster_waiting{namespace="shop",kvcluster="rolls",reason="EncryptionChanging"}', values: '1x70'}
      - {series: 'process_start_time_seconds{namespace="shop",kvcluster="rolls",pod="rolls-0"}', values: '-3600x29 1800x40'}
    promql_expr_test:
      - expr: 'count by (kvcluster) (ALERTS{alertname="AnnulusChangeWaits",alertstate="firing"})'
        eval_time: 65m
        exp_samples: [{labels: '{kvcluster="bad"}', value: 1}]
  - name: 'AnnulusUnavailable, AnnulusStalled and AnnulusCopiesNotSpread name the cluster, and not the pod of the operator'
    interval: 1m
    input_series:
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="bad",condition="Available",pod="operator-0"}', values: '0x40'}
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="bad",condition="Degraded",pod="operator-0"}', values: '1x40'}
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="bad",condition="Stalled",pod="operator-0"}', values: '1x40'}
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="bad",condition="TopologySatisfied",pod="operator-0"}', values: '1 0x40'}
    promql_expr_test:
      - expr: 'count by (namespace, kvcluster, pod) (ALERTS{alertname=~"AnnulusUnavailable|AnnulusStalled|AnnulusCopiesNotSpread",alertstate="firing"})'
        eval_time: 35m
        exp_samples: [{labels: '{namespace="shop",kvcluster="bad"}', value: 3}]
  - name: 'AnnulusDegraded: nor is a node that restarts'
    interval: 1m
    input_series:
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="bad",condition="Degraded"}', values: '1x800'}
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="well",condition="Degraded"}', values: '0x800'}
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="restarts",condition="Degraded"}', values: '0x9 1x3 0x800'}
    promql_expr_test:
      - expr: 'count by (kvcluster) (ALERTS{alertname="AnnulusDegraded",alertstate="firing"})'
        eval_time: 15m
        exp_samples: [{labels: '{kvcluster="bad"}', value: 1}]
  - name: 'AnnulusDiskNearlyFull'
    interval: 1m
    input_series:
      - {series: 'annulus_node_disk_free_bytes{namespace="shop",kvcluster="bad",pod="bad-0"}', values: '9x800'}
      - {series: 'annulus_node_disk_total_bytes{namespace="shop",kvcluster="bad",pod="bad-0"}', values: '100x800'}
      - {series: 'annulus_node_disk_free_bytes{namespace="shop",kvcluster="well",pod="well-0"}', values: '11x800'}
      - {series: 'annulus_node_disk_total_bytes{namespace="shop",kvcluster="well",pod="well-0"}', values: '100x800'}
    promql_expr_test:
      - expr: 'count by (kvcluster) (ALERTS{alertname="AnnulusDiskNearlyFull",alertstate="firing"})'
        eval_time: 10m
        exp_samples: [{labels: '{kvcluster="bad"}', value: 1}]
  - name: 'AnnulusDiskLosesData: the first look at a node that was started anew may already show it'
    interval: 1m
    input_series:
      - {series: 'process_start_time_seconds{namespace="shop",kvcluster="bad",pod="bad-0"}', values: '0x800'}
      - {series: 'process_start_time_seconds{namespace="shop",kvcluster="well",pod="well-0"}', values: '0x800'}
      - {series: 'annulus_node_disks_lost_total{namespace="shop",kvcluster="bad",pod="bad-0"}', values: '1x800'}
      - {series: 'annulus_node_disks_lost_total{namespace="shop",kvcluster="well",pod="well-0"}', values: '0x800'}
      - {series: 'annulus_node_replica_corrupt_records_total{namespace="shop",kvcluster="well",pod="well-0"}', values: '0x800'}
    promql_expr_test:
      - expr: 'count by (kvcluster) (ALERTS{alertname="AnnulusDiskLosesData",alertstate="firing"})'
        eval_time: 2m
        exp_samples: [{labels: '{kvcluster="bad"}', value: 1}]
  - name: 'AnnulusDiskLosesData: what was told hours ago is over'
    interval: 1m
    input_series:
      - {series: 'process_start_time_seconds{namespace="shop",kvcluster="bad",pod="bad-0"}', values: '0x800'}
      - {series: 'process_start_time_seconds{namespace="shop",kvcluster="well",pod="well-0"}', values: '0x800'}
      - {series: 'annulus_node_storage_background_errors_total{namespace="shop",kvcluster="bad",pod="bad-0"}', values: '0x500 1x300'}
      - {series: 'annulus_node_disks_lost_total{namespace="shop",kvcluster="well",pod="well-0"}', values: '1x800'}
    promql_expr_test:
      - expr: 'count by (kvcluster) (ALERTS{alertname="AnnulusDiskLosesData",alertstate="firing"})'
        eval_time: 600m
        exp_samples: [{labels: '{kvcluster="bad"}', value: 1}]
  - name: 'AnnulusDiskLosesData: a restart hides no loss, and a gap in what was seen makes none'
    interval: 1m
    input_series:
      - {series: 'process_start_time_seconds{namespace="shop",kvcluster="bad",pod="bad-0"}', values: '0x499 30000x300'}
      - {series: 'process_start_time_seconds{namespace="shop",kvcluster="well",pod="well-0"}', values: '0x499 30000x300'}
      - {series: 'process_start_time_seconds{namespace="shop",kvcluster="gap",pod="gap-0"}', values: '0x800'}
      - {series: 'annulus_node_replica_corrupt_records_total{namespace="shop",kvcluster="bad",pod="bad-0"}', values: '5x499 1x300'}
      - {series: 'annulus_node_replica_corrupt_records_total{namespace="shop",kvcluster="well",pod="well-0"}', values: '5x499 0x300'}
      - {series: 'annulus_node_replica_corrupt_records_total{namespace="shop",kvcluster="gap",pod="gap-0"}', values: '5x100 _x100 5x600'}
    promql_expr_test:
      - expr: 'count by (kvcluster) (ALERTS{alertname="AnnulusDiskLosesData",alertstate="firing"})'
        eval_time: 510m
        exp_samples: [{labels: '{kvcluster="bad"}', value: 1}]
  - name: 'AnnulusDiskSlow: for minutes any disk may be'
    interval: 1m
    input_series:
      - {series: 'annulus_node_disk_slow{namespace="shop",kvcluster="bad",pod="bad-0"}', values: '1x800'}
      - {series: 'annulus_node_disk_slow{namespace="shop",kvcluster="well",pod="well-0"}', values: '0x17 1x800'}
    promql_expr_test:
      - expr: 'count by (kvcluster) (ALERTS{alertname="AnnulusDiskSlow",alertstate="firing"})'
        eval_time: 20m
        exp_samples: [{labels: '{kvcluster="bad"}', value: 1}]
  - name: 'AnnulusDiskSlow: one that reads slowly gets further chances'
    interval: 1m
    input_series:
      - {series: 'annulus_node_disk_slow{namespace="shop",kvcluster="bad",pod="bad-0"}', values: '1x1 0x1 1x1 0x1 1x1 0x1 1x1 0x1 1x1 0x1 1x1 0x1'}
      - {series: 'annulus_node_disk_slow{namespace="shop",kvcluster="well",pod="well-0"}', values: '0x4 1x11 0x800'}
    promql_expr_test:
      - expr: 'count by (kvcluster) (max_over_time(ALERTS{alertname="AnnulusDiskSlow",alertstate="firing"}[30m]))'
        eval_time: 30m
        exp_samples: [{labels: '{kvcluster="bad"}', value: 1}]
  - name: 'AnnulusClockWrong: nodes that have just started compare clocks first'
    interval: 1m
    input_series:
      - {series: 'annulus_node_clock_doubtful{namespace="shop",kvcluster="bad",pod="bad-0"}', values: '1x800'}
      - {series: 'annulus_node_clock_doubtful{namespace="shop",kvcluster="well",pod="well-0"}', values: '1x2 0x800'}
      - {series: 'annulus_node_clock_doubtful{namespace="shop",kvcluster="well",pod="empty-0"}', values: '1x800'}
      - {series: 'annulus_node_ring_epoch{namespace="shop",kvcluster="well",pod="empty-0"}', values: '0x800'}
    promql_expr_test:
      - expr: 'count by (kvcluster) (ALERTS{alertname="AnnulusClockWrong",alertstate="firing"})'
        eval_time: 10m
        exp_samples: [{labels: '{kvcluster="bad"}', value: 1}]
  - name: 'AnnulusClockWrong: a node that has heard too few others knows nothing of its clock'
    interval: 1m
    input_series:
      - {series: 'annulus_node_clock_doubtful{namespace="shop",kvcluster="bad",pod="bad-0"}', values: '1x20'}
      - {series: 'annulus_node_clock_unheard{namespace="shop",kvcluster="bad",pod="bad-0"}', values: '0x20'}
      - {series: 'annulus_node_clock_doubtful{namespace="shop",kvcluster="bad",pod="bad-1"}', values: '1x20'}
      - {series: 'annulus_node_clock_unheard{namespace="shop",kvcluster="bad",pod="bad-1"}', values: '1x20'}
      - {series: 'annulus_node_clock_doubtful{namespace="shop",kvcluster="well",pod="well-0"}', values: '1x20'}
      - {series: 'annulus_node_clock_unheard{namespace="shop",kvcluster="well",pod="well-0"}', values: '1x20'}
    promql_expr_test:
      - expr: 'count by (kvcluster) (ALERTS{alertname="AnnulusClockWrong",alertstate="firing"})'
        eval_time: 10m
        exp_samples: [{labels: '{kvcluster="bad"}', value: 1}]
  - name: 'AnnulusViewsDiffer: a node that all find down is no disagreement, nor is one that waits to join'
    interval: 1m
    input_series:
      - {series: 'annulus_node_gossip_peers{namespace="shop",kvcluster="bad",pod="bad-0",state="alive"}', values: '2x800'}
      - {series: 'annulus_node_gossip_peers{namespace="shop",kvcluster="bad",pod="bad-1",state="alive"}', values: '1x800'}
      - {series: 'annulus_node_gossip_peers{namespace="shop",kvcluster="well",pod="well-0",state="alive"}', values: '1x800'}
      - {series: 'annulus_node_gossip_peers{namespace="shop",kvcluster="well",pod="well-1",state="alive"}', values: '1x800'}
      - {series: 'annulus_node_gossip_peers{namespace="shop",kvcluster="well",pod="well-2",state="alive"}', values: '0x800'}
      - {series: 'annulus_node_ring_epoch{namespace="shop",kvcluster="bad",pod="bad-0"}', values: '4x800'}
      - {series: 'annulus_node_ring_epoch{namespace="shop",kvcluster="bad",pod="bad-1"}', values: '4x800'}
      - {series: 'annulus_node_ring_epoch{namespace="shop",kvcluster="well",pod="well-0"}', values: '4x800'}
      - {series: 'annulus_node_ring_epoch{namespace="shop",kvcluster="well",pod="well-1"}', values: '4x800'}
      - {series: 'annulus_node_ring_epoch{namespace="shop",kvcluster="well",pod="well-2"}', values: '0x800'}
    promql_expr_test:
      - expr: 'count by (kvcluster) (ALERTS{alertname="AnnulusViewsDiffer",alertstate="firing"})'
        eval_time: 15m
        exp_samples: [{labels: '{kvcluster="bad"}', value: 1}]
  - name: 'AnnulusNodeCutOff'
    interval: 1m
    input_series:
      - {series: 'annulus_node_gossip_local_health{namespace="shop",kvcluster="bad",pod="bad-0"}', values: '4x800'}
      - {series: 'annulus_node_gossip_local_health{namespace="shop",kvcluster="well",pod="well-0"}', values: '4 0 4 0 4 0x800'}
    promql_expr_test:
      - expr: 'count by (kvcluster) (ALERTS{alertname="AnnulusNodeCutOff",alertstate="firing"})'
        eval_time: 20m
        exp_samples: [{labels: '{kvcluster="bad"}', value: 1}]
  - name: 'AnnulusPlacementConflict: a restart hides none, and a gap in what was seen makes none'
    interval: 1m
    input_series:
      - {series: 'process_start_time_seconds{namespace="shop",kvcluster="bad",pod="bad-0"}', values: '0x499 30000x300'}
      - {series: 'process_start_time_seconds{namespace="shop",kvcluster="well",pod="well-0"}', values: '0x499 30000x300'}
      - {series: 'process_start_time_seconds{namespace="shop",kvcluster="gap",pod="gap-0"}', values: '0x800'}
      - {series: 'annulus_node_gossip_placement_conflicts_total{namespace="shop",kvcluster="bad",pod="bad-0"}', values: '5x499 1x300'}
      - {series: 'annulus_node_gossip_placement_conflicts_total{namespace="shop",kvcluster="well",pod="well-0"}', values: '5x499 0x300'}
      - {series: 'annulus_node_gossip_placement_conflicts_total{namespace="shop",kvcluster="gap",pod="gap-0"}', values: '5x100 _x100 5x600'}
    promql_expr_test:
      - expr: 'count by (kvcluster) (ALERTS{alertname="AnnulusPlacementConflict",alertstate="firing"})'
        eval_time: 510m
        exp_samples: [{labels: '{kvcluster="bad"}', value: 1}]
  - name: 'AnnulusPlacementConflict'
    interval: 1m
    input_series:
      - {series: 'process_start_time_seconds{namespace="shop",kvcluster="bad",pod="bad-0"}', values: '0x800'}
      - {series: 'process_start_time_seconds{namespace="shop",kvcluster="well",pod="well-0"}', values: '0x800'}
      - {series: 'annulus_node_gossip_placement_conflicts_total{namespace="shop",kvcluster="bad",pod="bad-0"}', values: '1x800'}
      - {series: 'annulus_node_gossip_placement_conflicts_total{namespace="shop",kvcluster="well",pod="well-0"}', values: '0x800'}
    promql_expr_test:
      - expr: 'count by (kvcluster) (ALERTS{alertname="AnnulusPlacementConflict",alertstate="firing"})'
        eval_time: 2m
        exp_samples: [{labels: '{kvcluster="bad"}', value: 1}]
  - name: 'AnnulusCopiesNotMended: while they get fewer all is well'
    interval: 1m
    input_series:
      - {series: 'annulus_node_vnodes_unsound{namespace="shop",kvcluster="bad",pod="bad-0"}', values: '5x800'}
      - {series: 'annulus_node_vnodes_unsound{namespace="shop",kvcluster="well",pod="well-0"}', values: '500-1x490'}
    promql_expr_test:
      - expr: 'count by (kvcluster) (ALERTS{alertname="AnnulusCopiesNotMended",alertstate="firing"})'
        eval_time: 90m
        exp_samples: [{labels: '{kvcluster="bad"}', value: 1}]
  - name: 'AnnulusCopiesNotMended: copies of which too few owners have theirs count, too'
    interval: 1m
    input_series:
      - {series: 'annulus_node_move_copies_aside{namespace="shop",kvcluster="bad",pod="bad-0"}', values: '5x800'}
      - {series: 'annulus_node_move_copies_aside{namespace="shop",kvcluster="well",pod="well-0"}', values: '0x800'}
    promql_expr_test:
      - expr: 'count by (kvcluster) (ALERTS{alertname="AnnulusCopiesNotMended",alertstate="firing"})'
        eval_time: 90m
        exp_samples: [{labels: '{kvcluster="bad"}', value: 1}]
  - name: 'AnnulusCopiesNotMended: a new pod has its hour, and one that is gone mends nothing'
    interval: 1m
    input_series:
      - {series: 'annulus_node_vnodes_unsound{namespace="shop",kvcluster="damaged",pod="damaged-0"}', values: '5x90'}
      - {series: 'annulus_node_vnodes_unsound{namespace="shop",kvcluster="gone",pod="gone-0"}', values: '0x5 5x15 stale'}
      - {series: 'annulus_node_move_copies_aside{namespace="shop",kvcluster="aside",pod="aside-0"}', values: '5x90'}
      - {series: 'annulus_node_move_copies_aside{namespace="shop",kvcluster="gone",pod="gone-0"}', values: '0x5 5x15 stale'}
    promql_expr_test:
      - expr: 'count by (kvcluster) (ALERTS{alertname="AnnulusCopiesNotMended",alertstate="firing"})'
        eval_time: 55m
        exp_samples: []
      - expr: 'count by (kvcluster) (ALERTS{alertname="AnnulusCopiesNotMended",alertstate="firing"})'
        eval_time: 77m
        exp_samples: [{labels: '{kvcluster="aside"}', value: 1}, {labels: '{kvcluster="damaged"}', value: 1}]
  - name: 'AnnulusCopiesNotCompared'
    interval: 1m
    input_series:
      - {series: 'annulus_node_anti_entropy_overdue_pairs{namespace="shop",kvcluster="bad",pod="bad-0"}', values: '3x800'}
      - {series: 'annulus_node_anti_entropy_overdue_pairs{namespace="shop",kvcluster="well",pod="well-0"}', values: '3x9 0x800'}
    promql_expr_test:
      - expr: 'count by (kvcluster) (ALERTS{alertname="AnnulusCopiesNotCompared",alertstate="firing"})'
        eval_time: 40m
        exp_samples: [{labels: '{kvcluster="bad"}', value: 1}]
  - name: 'AnnulusHintsExpire'
    interval: 1m
    input_series:
      - {series: 'annulus_node_hints_oldest_age_seconds{namespace="shop",kvcluster="bad",pod="bad-0",target="a"}', values: '7300x800'}
      - {series: 'annulus_node_hints_oldest_age_seconds{namespace="shop",kvcluster="well",pod="well-0",target="a"}', values: '600x800'}
    promql_expr_test:
      - expr: 'count by (kvcluster) (ALERTS{alertname="AnnulusHintsExpire",alertstate="firing"})'
        eval_time: 10m
        exp_samples: [{labels: '{kvcluster="bad"}', value: 1}]
  - name: 'AnnulusMovesStuck: large ones take their time'
    interval: 1m
    input_series:
      - {series: 'annulus_node_moves{namespace="shop",kvcluster="bad",pod="bad-0",stage="stream"}', values: '3x800'}
      - {series: 'annulus_node_moves{namespace="shop",kvcluster="well",pod="well-0",stage="stream"}', values: '3x800'}
      - {series: 'annulus_node_ring_epoch{namespace="shop",kvcluster="bad",pod="bad-0"}', values: '4x800'}
      - {series: 'annulus_node_ring_epoch{namespace="shop",kvcluster="well",pod="well-0"}', values: '4x800'}
      - {series: 'annulus_node_move_filled_bytes_total{namespace="shop",kvcluster="bad",pod="bad-0"}', values: '9x800'}
      - {series: 'annulus_node_move_filled_bytes_total{namespace="shop",kvcluster="well",pod="well-0"}', values: '0+9x800'}
    promql_expr_test:
      - expr: 'count by (kvcluster) (ALERTS{alertname="AnnulusMovesStuck",alertstate="firing"})'
        eval_time: 60m
        exp_samples: [{labels: '{kvcluster="bad"}', value: 1}]
  - name: 'AnnulusMovesStuck: so do comparisons, unless they fail at one place'
    interval: 1m
    input_series:
      - {series: 'annulus_node_moves{namespace="shop",kvcluster="bad",pod="bad-0",stage="verify"}', values: '1x800'}
      - {series: 'annulus_node_moves{namespace="shop",kvcluster="well",pod="well-0",stage="verify"}', values: '1x800'}
      - {series: 'annulus_node_ring_epoch{namespace="shop",kvcluster="bad",pod="bad-0"}', values: '4x800'}
      - {series: 'annulus_node_ring_epoch{namespace="shop",kvcluster="well",pod="well-0"}', values: '4x800'}
      - {series: 'annulus_node_move_filled_bytes_total{namespace="shop",kvcluster="bad",pod="bad-0"}', values: '9x800'}
      - {series: 'annulus_node_move_filled_bytes_total{namespace="shop",kvcluster="well",pod="well-0"}', values: '9x800'}
      - {series: 'annulus_node_move_comparison_progress_total{namespace="shop",kvcluster="bad",pod="bad-0"}', values: '0+256x5 1280x800'}
      - {series: 'annulus_node_move_comparison_progress_total{namespace="shop",kvcluster="well",pod="well-0"}', values: '0+256x800'}
    promql_expr_test:
      - expr: 'count by (kvcluster) (ALERTS{alertname="AnnulusMovesStuck",alertstate="firing"})'
        eval_time: 60m
        exp_samples: [{labels: '{kvcluster="bad"}', value: 1}]
  - name: 'AnnulusChangeStuck: moves and rollouts take their time, and what is degraded has an alert of its own'
    interval: 1m
    input_series:
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="founding",condition="Reconciling"}', values: '1x200'}
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="bad",condition="Reconciling"}', values: '1x200'}
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="moves",condition="Reconciling"}', values: '1x200'}
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="rolls",condition="Reconciling"}', values: '1x200'}
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="degraded",condition="Reconciling"}', values: '1x200'}
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="well",condition="Reconciling"}', values: '0x200'}
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="degraded",condition="Degraded"}', values: '1x200'}
      - {series: 'annulus_node_moves{namespace="shop",kvcluster="bad",pod="bad-0"}', values: '0x200'}
      - {series: 'process_start_time_seconds{namespace="shop",kvcluster="bad",pod="bad-0"}', values: '0x200'}
      - {series: 'annulus_node_moves{namespace="shop",kvcluster="moves",pod="moves-0"}', values: '3x200'}
      - {series: 'process_start_time_seconds{namespace="shop",kvcluster="rolls",pod="rolls-0"}', values: '0x39 2400x39 4800x120'}
    promql_expr_test:
      - expr: 'count by (kvcluster) (ALERTS{alertname="AnnulusChangeStuck",alertstate="firing"})'
        eval_time: 100m
        exp_samples: [{labels: '{kvcluster="bad"}', value: 1}, {labels: '{kvcluster="founding"}', value: 1}]
  - name: 'AnnulusCertificateEnds: tests begin at 0, and 14 days are 1,209,600 s'
    interval: 1m
    input_series:
      - {series: 'annulus_node_certificate_ends_timestamp_seconds{namespace="shop",kvcluster="bad",pod="bad-0"}', values: '1000000x800'}
      - {series: 'annulus_node_client_certificate_ends_timestamp_seconds{namespace="shop",kvcluster="bad",pod="bad-0"}', values: '9000000x800'}
      - {series: 'annulus_node_certificate_ends_timestamp_seconds{namespace="shop",kvcluster="well",pod="well-0"}', values: '2000000x800'}
      - {series: 'annulus_node_certificate_ends_timestamp_seconds{namespace="shop",kvcluster="plain",pod="plain-0"}', values: '0x800'}
    promql_expr_test:
      - expr: 'count by (kvcluster) (ALERTS{alertname="AnnulusCertificateEnds",alertstate="firing"})'
        eval_time: 90m
        exp_samples: [{labels: '{kvcluster="bad"}', value: 1}]
  - name: 'AnnulusRequestsDenied'
    interval: 1m
    input_series:
      - {series: 'annulus_node_requests_denied_total{namespace="shop",kvcluster="bad",pod="bad-0",code="unauthenticated"}', values: '0+120x800'}
      - {series: 'annulus_node_requests_denied_total{namespace="shop",kvcluster="well",pod="well-0",code="unauthenticated"}', values: '0+1x800'}
    promql_expr_test:
      - expr: 'count by (kvcluster) (ALERTS{alertname="AnnulusRequestsDenied",alertstate="firing"})'
        eval_time: 20m
        exp_samples: [{labels: '{kvcluster="bad"}', value: 1}]
  - name: 'AnnulusSiteBehind: one that is compared anew after a restart is none'
    interval: 1m
    input_series:
      - {series: 'annulus_node_site_unreached_seconds{namespace="shop",kvcluster="bad",pod="bad-0",site="ams"}', values: '0+60x800'}
      - {series: 'annulus_node_site_unreached_seconds{namespace="shop",kvcluster="well",pod="well-0",site="ams"}', values: '0x800'}
      - {series: 'annulus_node_site_lag_seconds{namespace="shop",kvcluster="well",pod="well-0",site="ams"}', values: '0+60x60 0x700'}
      - {series: 'annulus_node_site_refused_keyspaces{namespace="shop",kvcluster="well",pod="well-0",site="ams"}', values: '0x800'}
    promql_expr_test:
      - expr: 'count by (kvcluster) (ALERTS{alertname="AnnulusSiteBehind",alertstate="firing"})'
        eval_time: 30m
        exp_samples: [{labels: '{kvcluster="bad"}', value: 1}]
  - name: 'AnnulusBackupMissing: one that never ended well counts, schedules of others do not'
    interval: 1m
    input_series:
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="bad",condition="Ready"}', values: '1x800'}
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="well",condition="Ready"}', values: '1x800'}
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="new",condition="Ready"}', values: '1x800'}
      - {series: 'kube_cronjob_status_last_schedule_time{namespace="shop",cronjob="bad-backup"}', values: '200x800'}
      - {series: 'kube_cronjob_status_last_schedule_time{namespace="shop",cronjob="well-backup"}', values: '200x800'}
      - {series: 'kube_cronjob_status_last_schedule_time{namespace="shop",cronjob="stranger-backup"}', values: '200x800'}
      - {series: 'kube_cronjob_created{namespace="shop",cronjob="bad-backup"}', values: '50x800'}
      - {series: 'kube_cronjob_created{namespace="shop",cronjob="well-backup"}', values: '50x800'}
      - {series: 'kube_cronjob_created{namespace="shop",cronjob="new-backup"}', values: '50x800'}
      - {series: 'kube_cronjob_created{namespace="shop",cronjob="stranger-backup"}', values: '50x800'}
      - {series: 'kube_cronjob_status_last_successful_time{namespace="shop",cronjob="well-backup"}', values: '260x800'}
    promql_expr_test:
      - expr: 'count by (kvcluster) (ALERTS{alertname="AnnulusBackupMissing",alertstate="firing"})'
        eval_time: 780m
        exp_samples: [{labels: '{kvcluster="bad"}', value: 1}]
  - name: 'AnnulusBackupMissing: one for which no Job is made counts, as does what only the operator tells; a suspended schedule does not'
    interval: 1m
    input_series:
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="told",condition="BackupsFailing"}', values: '1x800'}
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="well",condition="BackupsFailing"}', values: '0x800'}
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="bad",condition="Ready"}', values: '1x800'}
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="well",condition="Ready"}', values: '1x800'}
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="suspended",condition="Ready"}', values: '1x800'}
      - {series: 'kube_cronjob_status_last_schedule_time{namespace="shop",cronjob="bad-backup"}', values: '0x800'}
      - {series: 'kube_cronjob_status_last_successful_time{namespace="shop",cronjob="bad-backup"}', values: '60x800'}
      - {series: 'kube_cronjob_next_schedule_time{namespace="shop",cronjob="bad-backup"}', values: '600x800'}
      - {series: 'kube_cronjob_status_last_schedule_time{namespace="shop",cronjob="well-backup"}', values: '0x800'}
      - {series: 'kube_cronjob_status_last_successful_time{namespace="shop",cronjob="well-backup"}', values: '60x800'}
      - {series: 'kube_cronjob_next_schedule_time{namespace="shop",cronjob="well-backup"}', values: '86400x800'}
      - {series: 'kube_cronjob_status_last_schedule_time{namespace="shop",cronjob="suspended-backup"}', values: '0x800'}
      - {series: 'kube_cronjob_status_last_successful_time{namespace="shop",cronjob="suspended-backup"}', values: '60x800'}
    promql_expr_test:
      - expr: 'count by (kvcluster) (ALERTS{alertname="AnnulusBackupMissing",alertstate="firing"})'
        eval_time: 780m
        exp_samples: [{labels: '{kvcluster="bad"}', value: 1}, {labels: '{kvcluster="told"}', value: 1}]
  - name: 'AnnulusBackupMissing: a restart of the operator, or of kube-state-metrics, does not begin the hours anew'
    interval: 1m
    input_series:
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="operator",condition="Ready",instance="a"}', values: '1x400 stale'}
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="operator",condition="Ready",instance="b"}', values: '_x403 1x400'}
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="metrics",condition="Ready"}', values: '1x800'}
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="well",condition="Ready"}', values: '1x800'}
      - {series: 'kube_cronjob_status_last_schedule_time{namespace="shop",cronjob="operator-backup"}', values: '200x800'}
      - {series: 'kube_cronjob_status_last_successful_time{namespace="shop",cronjob="operator-backup"}', values: '60x800'}
      - {series: 'kube_cronjob_status_last_schedule_time{namespace="shop",cronjob="metrics-backup",instance="a"}', values: '200x400 stale'}
      - {series: 'kube_cronjob_status_last_successful_time{namespace="shop",cronjob="metrics-backup",instance="a"}', values: '60x400 stale'}
      - {series: 'kube_cronjob_status_last_schedule_time{namespace="shop",cronjob="metrics-backup",instance="b"}', values: '_x403 200x400'}
      - {series: 'kube_cronjob_status_last_successful_time{namespace="shop",cronjob="metrics-backup",instance="b"}', values: '_x403 60x400'}
      - {series: 'kube_cronjob_status_last_schedule_time{namespace="shop",cronjob="well-backup"}', values: '200x800'}
      - {series: 'kube_cronjob_status_last_successful_time{namespace="shop",cronjob="well-backup"}', values: '60x700 42000x100'}
    promql_expr_test:
      - expr: 'count by (kvcluster) (ALERTS{alertname="AnnulusBackupMissing",alertstate="firing"})'
        eval_time: 780m
        exp_samples: [{labels: '{kvcluster="operator"}', value: 1}, {labels: '{kvcluster="metrics"}', value: 1}]
  - name: 'AnnulusBackupsSuspended: a pause of hours is none, nor are schedules of others'
    interval: 1m
    input_series:
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="bad",condition="Ready"}', values: '1x1500'}
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="well",condition="Ready"}', values: '1x1500'}
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="paused",condition="Ready"}', values: '1x1500'}
      - {series: 'kube_cronjob_spec_suspend{namespace="shop",cronjob="bad-backup"}', values: '1x1500'}
      - {series: 'kube_cronjob_spec_suspend{namespace="shop",cronjob="well-backup"}', values: '0x1500'}
      - {series: 'kube_cronjob_spec_suspend{namespace="shop",cronjob="paused-backup"}', values: '0x1000 1x500'}
      - {series: 'kube_cronjob_spec_suspend{namespace="shop",cronjob="stranger-backup"}', values: '1x1500'}
    promql_expr_test:
      - expr: 'count by (kvcluster) (ALERTS{alertname="AnnulusBackupsSuspended",alertstate="firing"})'
        eval_time: 1450m
        exp_samples: [{labels: '{kvcluster="bad"}', value: 1}]
  - name: 'AnnulusOperatorSilent: there is none'
    interval: 1m
    input_series:
    promql_expr_test:
      - expr: 'count by (kvcluster) (ALERTS{alertname="AnnulusOperatorSilent",alertstate="firing"})'
        eval_time: 20m
        exp_samples: [{labels: '{}', value: 1}]
  - name: 'AnnulusOperatorSilent: there is one, and it gets nothing done'
    interval: 1m
    input_series:
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="any",condition="Ready"}', values: '1x800'}
      - {series: 'annulus_operator_leader{pod="operator-0"}', values: '1x800'}
      - {series: 'annulus_operator_last_success_timestamp_seconds{pod="operator-0"}', values: '60x800'}
    promql_expr_test:
      - expr: 'count by (kvcluster) (ALERTS{alertname="AnnulusOperatorSilent",alertstate="firing"})'
        eval_time: 40m
        exp_samples: [{labels: '{}', value: 1}]
  - name: 'AnnulusOperatorSilent: it can read no cluster, and no node reports'
    interval: 1m
    input_series:
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="any",condition="Ready"}', values: '1 1 stale'}
      - {series: 'annulus_operator_leader{pod="operator-0"}', values: '1x50'}
      - {series: 'annulus_operator_last_success_timestamp_seconds{pod="operator-0"}', values: '60x50'}
      - {series: 'annulus_operator_reconcile_errors_total{pod="operator-0"}', values: '0+1x50'}
    promql_expr_test:
      - expr: 'count by (kvcluster) (ALERTS{alertname="AnnulusOperatorSilent",alertstate="firing"})'
        eval_time: 40m
        exp_samples: [{labels: '{}', value: 1}]
  - name: 'AnnulusOperatorSilent: it works'
    interval: 1m
    input_series:
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="any",condition="Ready"}', values: '1x800'}
      - {series: 'annulus_operator_leader{pod="operator-0"}', values: '1x800'}
      - {series: 'annulus_operator_last_success_timestamp_seconds{pod="operator-0"}', values: '0+60x800'}
    promql_expr_test:
      - expr: 'count by (kvcluster) (ALERTS{alertname="AnnulusOperatorSilent",alertstate="firing"})'
        eval_time: 40m
        exp_samples: []
  - name: 'AnnulusOperatorSilent: it has nothing to do'
    interval: 1m
    input_series:
      - {series: 'annulus_operator_leader{pod="operator-0"}', values: '1x800'}
      - {series: 'annulus_operator_last_success_timestamp_seconds{pod="operator-0"}', values: '0x800'}
    promql_expr_test:
      - expr: 'count by (kvcluster) (ALERTS{alertname="AnnulusOperatorSilent",alertstate="firing"})'
        eval_time: 40m
        exp_samples: []
  - name: 'AnnulusOperatorSilent: it has never got as far as a condition'
    interval: 1m
    input_series:
      - {series: 'annulus_operator_leader{pod="operator-0"}', values: '1x800'}
      - {series: 'annulus_operator_last_success_timestamp_seconds{pod="operator-0"}', values: '0x800'}
      - {series: 'annulus_node_ring_epoch{namespace="shop",kvcluster="any",pod="any-0"}', values: '4x800'}
    promql_expr_test:
      - expr: 'count by (kvcluster) (ALERTS{alertname="AnnulusOperatorSilent",alertstate="firing"})'
        eval_time: 40m
        exp_samples: [{labels: '{}', value: 1}]
  - name: 'AnnulusOperatorSilent: one works, and that of another namespace is gone'
    interval: 1m
    input_series:
      - {series: 'annulus_operator_leader{instance="a"}', values: '1x50'}
      - {series: 'annulus_operator_last_success_timestamp_seconds{instance="a"}', values: '0+60x50'}
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="any",condition="Ready",instance="a"}', values: '1x50'}
      - {series: 'annulus_node_ring_epoch{namespace="shop",kvcluster="any",pod="any-0"}', values: '4x50'}
      - {series: 'annulus_node_ring_epoch{namespace="bank",kvcluster="any",pod="any-0"}', values: '4x50'}
    promql_expr_test:
      - expr: 'count by (kvcluster) (ALERTS{alertname="AnnulusOperatorSilent",alertstate="firing"})'
        eval_time: 40m
        exp_samples: [{labels: '{}', value: 1}]
  - name: 'AnnulusOperatorSilent: one works, and that of another namespace gets nothing done'
    interval: 1m
    input_series:
      - {series: 'annulus_operator_leader{instance="a"}', values: '1x50'}
      - {series: 'annulus_operator_last_success_timestamp_seconds{instance="a"}', values: '0+60x50'}
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="any",condition="Ready",instance="a"}', values: '1x50'}
      - {series: 'annulus_node_ring_epoch{namespace="shop",kvcluster="any",pod="any-0"}', values: '4x50'}
      - {series: 'annulus_node_ring_epoch{namespace="bank",kvcluster="any",pod="any-0"}', values: '4x50'}
      - {series: 'annulus_operator_leader{instance="b"}', values: '1x50'}
      - {series: 'annulus_operator_last_success_timestamp_seconds{instance="b"}', values: '60x50'}
      - {series: 'annulus_operator_cluster_condition{namespace="bank",kvcluster="any",condition="Ready",instance="b"}', values: '1x50'}
    promql_expr_test:
      - expr: 'count by (kvcluster) (ALERTS{alertname="AnnulusOperatorSilent",alertstate="firing"})'
        eval_time: 40m
        exp_samples: [{labels: '{}', value: 1}]
  - name: 'AnnulusOperatorSilent: two work, each in its namespace'
    interval: 1m
    input_series:
      - {series: 'annulus_operator_leader{instance="a"}', values: '1x50'}
      - {series: 'annulus_operator_last_success_timestamp_seconds{instance="a"}', values: '0+60x50'}
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="any",condition="Ready",instance="a"}', values: '1x50'}
      - {series: 'annulus_node_ring_epoch{namespace="shop",kvcluster="any",pod="any-0"}', values: '4x50'}
      - {series: 'annulus_node_ring_epoch{namespace="bank",kvcluster="any",pod="any-0"}', values: '4x50'}
      - {series: 'annulus_operator_leader{instance="b"}', values: '1x50'}
      - {series: 'annulus_operator_last_success_timestamp_seconds{instance="b"}', values: '0+60x50'}
      - {series: 'annulus_operator_cluster_condition{namespace="bank",kvcluster="any",condition="Ready",instance="b"}', values: '1x50'}
    promql_expr_test:
      - expr: 'count by (kvcluster) (ALERTS{alertname="AnnulusOperatorSilent",alertstate="firing"})'
        eval_time: 40m
        exp_samples: []
  - name: 'AnnulusDegraded: nodes do not answer the operator'
    interval: 1m
    input_series:
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="bad",condition="Degraded"}', values: '0x800'}
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="bad",condition="Ready"}', values: '0x800'}
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="bad",condition="Reconciling"}', values: '0x800'}
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="bad",condition="Stalled"}', values: '0x800'}
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="well",condition="Ready"}', values: '0x800'}
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="well",condition="Reconciling"}', values: '1x800'}
    promql_expr_test:
      - expr: 'count by (kvcluster) (ALERTS{alertname="AnnulusDegraded",alertstate="firing"})'
        eval_time: 15m
        exp_samples: [{labels: '{kvcluster="bad"}', value: 1}]
  - name: 'AnnulusDegraded: a long rollout is none while it gets on'
    interval: 1m
    input_series:
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="well",condition="Degraded"}', values: '1x25'}
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="well",condition="Progressing"}', values: '1x25'}
      - {series: 'process_start_time_seconds{namespace="shop",kvcluster="well",pod="well-0"}', values: '0x5 360x19'}
      - {series: 'process_start_time_seconds{namespace="shop",kvcluster="well",pod="well-1"}', values: '0x11 720x13'}
      - {series: 'process_start_time_seconds{namespace="shop",kvcluster="well",pod="well-2"}', values: '0x17 1080x7'}
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="halted",condition="Degraded"}', values: '1x25'}
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="halted",condition="Progressing"}', values: '1x25'}
      - {series: 'process_start_time_seconds{namespace="shop",kvcluster="halted",pod="halted-0"}', values: '0x5 360x19'}
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="bad",condition="Degraded"}', values: '1x25'}
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="bad",condition="Progressing"}', values: '0x25'}
      - {series: 'process_start_time_seconds{namespace="shop",kvcluster="bad",pod="bad-0"}', values: '0x5 360x19'}
      - {series: 'process_start_time_seconds{namespace="shop",kvcluster="bad",pod="bad-1"}', values: '0x11 720x13'}
      - {series: 'process_start_time_seconds{namespace="shop",kvcluster="bad",pod="bad-2"}', values: '0x17 1080x7'}
    promql_expr_test:
      - expr: 'count by (kvcluster) (ALERTS{alertname="AnnulusDegraded",alertstate="firing"})'
        eval_time: 18m
        exp_samples: [{labels: '{kvcluster="bad"}', value: 1}, {labels: '{kvcluster="halted"}', value: 1}]
  - name: 'AnnulusDegraded: a node serves between its crashes'
    interval: 1m
    input_series:
      - {series: 'process_start_time_seconds{namespace="shop",kvcluster="bad",pod="bad-0"}', values: '0x9 600x9 1200x9 1800x800'}
      - {series: 'process_start_time_seconds{namespace="shop",kvcluster="well",pod="well-0"}', values: '0x9 600x800'}
    promql_expr_test:
      - expr: 'count by (kvcluster) (ALERTS{alertname="AnnulusDegraded",alertstate="firing"})'
        eval_time: 45m
        exp_samples: [{labels: '{kvcluster="bad"}', value: 1}]
  - name: 'AnnulusCertificateEnds: the next one is refused'
    interval: 1m
    input_series:
      - {series: 'annulus_node_certificates_refused{namespace="shop",kvcluster="bad",pod="bad-0"}', values: '1x800'}
      - {series: 'annulus_node_certificates_refused{namespace="shop",kvcluster="well",pod="well-0"}', values: '1x6 0x800'}
    promql_expr_test:
      - expr: 'count by (kvcluster) (ALERTS{alertname="AnnulusCertificateEnds",alertstate="firing"})'
        eval_time: 65m
        exp_samples: [{labels: '{kvcluster="bad"}', value: 1}]
  - name: 'AnnulusCopiesNotMended: a long rebuild gets on'
    interval: 1m
    input_series:
      - {series: 'annulus_node_vnodes_unsound{namespace="shop",kvcluster="bad",pod="bad-0"}', values: '200x800'}
      - {series: 'annulus_node_vnodes_unsound{namespace="shop",kvcluster="well",pod="well-0"}', values: '200x800'}
      - {series: 'annulus_node_rebuild_bytes_total{namespace="shop",kvcluster="bad",pod="bad-0"}', values: '9x800'}
      - {series: 'annulus_node_rebuild_bytes_total{namespace="shop",kvcluster="well",pod="well-0"}', values: '0+9x800'}
    promql_expr_test:
      - expr: 'count by (kvcluster) (ALERTS{alertname="AnnulusCopiesNotMended",alertstate="firing"})'
        eval_time: 75m
        exp_samples: [{labels: '{kvcluster="bad"}', value: 1}]
  - name: 'AnnulusDiskLosesData: a start has set the database aside'
    interval: 1m
    input_series:
      - {series: 'process_start_time_seconds{namespace="shop",kvcluster="bad",pod="bad-0"}', values: '0x800'}
      - {series: 'process_start_time_seconds{namespace="shop",kvcluster="well",pod="well-0"}', values: '0x800'}
      - {series: 'annulus_node_databases_set_aside_total{namespace="shop",kvcluster="bad",pod="bad-0"}', values: '1x800'}
      - {series: 'annulus_node_databases_set_aside_total{namespace="shop",kvcluster="well",pod="well-0"}', values: '0x800'}
    promql_expr_test:
      - expr: 'count by (kvcluster) (ALERTS{alertname="AnnulusDiskLosesData",alertstate="firing"})'
        eval_time: 2m
        exp_samples: [{labels: '{kvcluster="bad"}', value: 1}]
  - name: 'AnnulusDiskLosesData: a start has found that the log lost writes'
    interval: 1m
    input_series:
      - {series: 'process_start_time_seconds{namespace="shop",kvcluster="bad",pod="bad-0"}', values: '0x5'}
      - {series: 'process_start_time_seconds{namespace="shop",kvcluster="well",pod="well-0"}', values: '0x5'}
      - {series: 'annulus_node_logs_cut_total{namespace="shop",kvcluster="bad",pod="bad-0"}', values: '1x5'}
      - {series: 'annulus_node_logs_cut_total{namespace="shop",kvcluster="well",pod="well-0"}', values: '0x5'}
    promql_expr_test:
      - expr: 'count by (kvcluster) (ALERTS{alertname="AnnulusDiskLosesData",alertstate="firing"})'
        eval_time: 2m
        exp_samples: [{labels: '{kvcluster="bad"}', value: 1}]
  - name: 'AnnulusSumsCorrected: what a power cut may leave blames no disk'
    interval: 1m
    input_series:
      - {series: 'process_start_time_seconds{namespace="shop",kvcluster="started",pod="started-0"}', values: '0x2'}
      - {series: 'process_start_time_seconds{namespace="shop",kvcluster="well",pod="well-0"}', values: '0x2'}
      - {series: 'annulus_node_scrub_wrong_sums_total{namespace="shop",kvcluster="started",pod="started-0"}', values: '1x2'}
      - {series: 'annulus_node_scrub_wrong_sums_total{namespace="shop",kvcluster="bad",pod="bad-0"}', values: '0 1 1'}
      - {series: 'annulus_node_scrub_wrong_sums_total{namespace="shop",kvcluster="well",pod="well-0"}', values: '0x2'}
    promql_expr_test:
      - expr: 'count by (kvcluster) (ALERTS{alertname="AnnulusSumsCorrected",alertstate="firing"})'
        eval_time: 2m
        exp_samples: [{labels: '{kvcluster="bad"}', value: 1}, {labels: '{kvcluster="started"}', value: 1}]
      - expr: 'ALERTS{alertname="AnnulusDiskLosesData"}'
        eval_time: 2m
        exp_samples: []
  - name: 'AnnulusMetricsMissing: only the operator is scraped'
    interval: 1m
    input_series:
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="bad",condition="Available"}', values: '1x800'}
      - {series: 'annulus_operator_cluster_condition{namespace="shop",kvcluster="well",condition="Available"}', values: '1x800'}
      - {series: 'annulus_node_ring_epoch{namespace="shop",kvcluster="well",pod="well-0"}', values: '4x800'}
    promql_expr_test:
      - expr: 'count by (kvcluster) (ALERTS{alertname="AnnulusMetricsMissing",alertstate="firing"})'
        eval_time: 20m
        exp_samples: [{labels: '{kvcluster="bad"}', value: 1}]
  - name: 'AnnulusKeyspaceNotReady: one that was just made is none'
    interval: 1m
    input_series:
      - {series: 'annulus_operator_keyspace_ready{namespace="shop",kvcluster="bad",kvkeyspace="a"}', values: '0x30'}
      - {series: 'annulus_operator_keyspace_ready{namespace="shop",kvcluster="bad",kvkeyspace="b"}', values: '1x30'}
      - {series: 'annulus_operator_keyspace_ready{namespace="shop",kvcluster="new",kvkeyspace="c"}', values: '_x15 0x15'}
      - {series: 'annulus_operator_keyspace_ready{namespace="shop",kvcluster="well",kvkeyspace="d"}', values: '1x30'}
    promql_expr_test:
      - expr: 'count by (kvcluster) (ALERTS{alertname="AnnulusKeyspaceNotReady",alertstate="firing"})'
        eval_time: 20m
        exp_samples: [{labels: '{kvcluster="bad"}', value: 1}]
  - name: 'AnnulusTombstonesStay: what passes by itself does not count'
    interval: 1m
    input_series:
      - {series: 'annulus_node_tombstones_blocked{namespace="shop",kvcluster="bad",pod="bad-0",reason="site_replaced"}', values: '9x1500'}
      - {series: 'annulus_node_tombstones_blocked{namespace="shop",kvcluster="busy",pod="busy-0",reason="copies_differ"}', values: '9x1500'}
      - {series: 'annulus_node_tombstones_blocked{namespace="shop",kvcluster="well",pod="well-0",reason="owner_down"}', values: '0x900 9x600'}
    promql_expr_test:
      - expr: 'count by (kvcluster) (ALERTS{alertname="AnnulusTombstonesStay",alertstate="firing"})'
        eval_time: 25h
        exp_samples: [{labels: '{kvcluster="bad"}', value: 1}]
