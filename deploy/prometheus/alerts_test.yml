# promtool test rules alerts_test.yml
# Each case names all alerts that fire, with their numbers. A sample stands for 15 seconds.
rule_files: [alerts.yml]
evaluation_interval: 15s

tests:
  - name: a healthy cluster
    interval: 15s
    input_series:
      - series: 'up{job="redoubt",instance="a"}'
        values: 1x240
      - series: 'redoubt_metadata_has_leader{job="redoubt",instance="a"}'
        values: 1x240
      - series: 'redoubt_slots{job="redoubt",instance="a",state="down"}'
        values: 0x240
      - series: 'redoubt_nodes_down{job="redoubt",instance="a"}'
        values: 0x240
      - series: 'redoubt_slots{job="redoubt",instance="a",state="unassigned"}'
        values: 0x240
      - series: 'redoubt_group_leader_changes_total{job="redoubt",instance="a",group="g"}'
        values: 0x240
      - series: 'redoubt_errors_total{job="redoubt",instance="a",code="INDETERMINATE"}'
        values: 0x240
      - series: 'redoubt_group_sync_duration_seconds_bucket{job="redoubt",instance="a",le="0.25"}'
        values: 0+1000x240
      - series: 'redoubt_group_sync_duration_seconds_bucket{job="redoubt",instance="a",le="+Inf"}'
        values: 0+1001x240
      - series: 'redoubt_disk_free_bytes{job="redoubt",instance="a"}'
        values: 1000000-10x240
      - series: 'redoubt_memory_used_bytes{job="redoubt",instance="a"}'
        values: 950x240
      - series: 'redoubt_memory_max_bytes{job="redoubt",instance="a",policy="noeviction"}'
        values: 0x240
      - series: 'redoubt_memory_used_bytes{job="redoubt",instance="cache"}'
        values: 1000x240
      - series: 'redoubt_memory_max_bytes{job="redoubt",instance="cache",policy="allkeys-lru"}'
        values: 1000x240
      - series: 'redoubt_clients{job="redoubt",instance="a"}'
        values: 100x240
      - series: 'redoubt_clients_max{job="redoubt",instance="a"}'
        values: 10000x240
      - series: 'redoubt_certificate_expiry_timestamp_seconds{job="redoubt",instance="a"}'
        values: 1300000x240
      - series: 'redoubt_clock_error_seconds{job="redoubt",instance="a"}'
        values: 0x240
      - series: 'redoubt_log_time_ahead_seconds{job="redoubt",instance="a"}'
        values: 0x240
      - series: 'redoubt_finding{job="redoubt",instance="a",code="disk-full"}'
        values: 0x240
      - series: 'redoubt_finding{job="redoubt",instance="a",code="one-machine"}'
        values: 1x240
    promql_expr_test:
      - expr: &ever count by (alertname) (count_over_time(ALERTS{alertstate="firing"}[1h]))
        eval_time: 1h
        exp_samples: []

  - name: an ordinary failover, in which the master and metadata leader is back within a minute
    interval: 15s
    input_series:
      - series: 'up{job="redoubt",instance="a"}'
        values: 1x240
      - series: 'up{job="redoubt",instance="b"}'
        values: 1x9 0 0 0 1x220
      - series: 'redoubt_metadata_has_leader{job="redoubt",instance="a"}'
        values: 1x9 0 1x230
      - series: 'redoubt_slots{job="redoubt",instance="a",state="down"}'
        values: 0x9 5461 0x230
      - series: 'redoubt_nodes_down{job="redoubt",instance="a"}'
        values: 0x10 1 1 1 0x220
      - series: 'redoubt_group_leader_changes_total{job="redoubt",instance="a",group="g"}'
        values: 0x9 1x230
      - series: 'redoubt_errors_total{job="redoubt",instance="a",code="INDETERMINATE"}'
        values: 0x9 20x230
      - series: 'redoubt_finding{job="redoubt",instance="a",code="no-spare-node"}'
        values: 0x9 1 1 1 1 0x220
      - series: 'redoubt_finding{job="redoubt",instance="a",code="link-cut"}'
        values: 0x12 1 0x220
      - series: 'redoubt_finding{job="redoubt",instance="a",code="group-pending"}'
        values: 0x12 1x8 0x220
    promql_expr_test:
      - expr: *ever
        eval_time: 1h
        exp_samples: []

  - name: two of three machines die, and come back
    interval: 15s
    input_series:
      - series: 'up{job="redoubt",instance="a"}'
        values: 1x40
      - series: 'up{job="redoubt",instance="b"}'
        values: 1x3 0x15 1x20
      - series: 'up{job="redoubt",instance="c"}'
        values: 1x3 0x15 1x20
      - series: 'redoubt_metadata_has_leader{job="redoubt",instance="a"}'
        values: 1x3 0x15 1x20
      - series: 'redoubt_slots{job="redoubt",instance="a",state="down"}'
        values: 0x3 16384x15 0x20
      - series: 'redoubt_nodes_down{job="redoubt",instance="a"}'
        values: 0x3 2x15 0x20
    promql_expr_test:
      - expr: &firing count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 1m15s
        exp_samples: []
      - expr: *firing
        eval_time: 1m30s
        exp_samples:
          - {labels: '{alertname="RedoubtSlotsDown"}', value: 1}
          - {labels: '{alertname="RedoubtMetadataNoLeader"}', value: 1}
      - expr: *firing
        eval_time: 4m
        exp_samples:
          - {labels: '{alertname="RedoubtSlotsDown"}', value: 1}
          - {labels: '{alertname="RedoubtMetadataNoLeader"}', value: 1}
          - {labels: '{alertname="RedoubtNodeDown"}', value: 2}
      - expr: *firing
        eval_time: 5m
        exp_samples: []
    alert_rule_test:
      - eval_time: 2m
        alertname: RedoubtSlotsDown
        exp_alerts:
          - exp_labels: {job: redoubt, severity: critical}
            exp_annotations:
              summary: 16384 slots of redoubt are not served
              description: >-
                A group has no master, or clients are sent to a dead one. Start the nodes that are
                down.
              runbook_url: https://github.com/redoubtdb/redoubt/blob/main/docs/runbook.md#a-majority-is-lost

  - name: the metadata group has no majority, and all slots are served
    interval: 15s
    input_series:
      - series: 'up{job="redoubt",instance="a"}'
        values: 1x20
      - series: 'redoubt_metadata_has_leader{job="redoubt",instance="a"}'
        values: 0x20
      - series: 'redoubt_slots{job="redoubt",instance="a",state="down"}'
        values: 0x20
    promql_expr_test:
      - expr: *firing
        eval_time: 1m
        exp_samples:
          - {labels: '{alertname="RedoubtMetadataNoLeader"}', value: 1}

  - name: a data group has no majority
    interval: 15s
    input_series:
      - series: 'redoubt_metadata_has_leader{job="redoubt",instance="a"}'
        values: 1x20
      - series: 'redoubt_slots{job="redoubt",instance="a",state="down"}'
        values: 5461x20
      - series: 'redoubt_metadata_has_leader{job="redoubt",instance="b"}'
        values: 1x20
      - series: 'redoubt_slots{job="redoubt",instance="b",state="down"}'
        values: 0x20
    promql_expr_test:
      - expr: *firing
        eval_time: 1m
        exp_samples:
          - {labels: '{alertname="RedoubtSlotsDown"}', value: 1}

  - name: a node that is cut off does not speak for the cluster
    interval: 15s
    input_series:
      - series: 'up{job="redoubt",instance="a"}'
        values: 1x20
      - series: 'redoubt_metadata_has_leader{job="redoubt",instance="a"}'
        values: 1x20
      - series: 'redoubt_slots{job="redoubt",instance="a",state="down"}'
        values: 0x20
      - series: 'redoubt_nodes_down{job="redoubt",instance="a"}'
        values: 1x20
      - series: 'up{job="redoubt",instance="b"}'
        values: 1x20
      - series: 'redoubt_metadata_has_leader{job="redoubt",instance="b"}'
        values: 0x20
      - series: 'redoubt_slots{job="redoubt",instance="b",state="down"}'
        values: 16384x20
      - series: 'redoubt_nodes_down{job="redoubt",instance="b"}'
        values: 5x20
    promql_expr_test:
      - expr: *firing
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="RedoubtNodeUnreachable"}', value: 1}

  - name: one node is dead
    interval: 15s
    input_series:
      - series: 'up{job="redoubt",instance="a"}'
        values: 1x80
      - series: 'up{job="redoubt",instance="b"}'
        values: 0x80
      - series: 'redoubt_metadata_has_leader{job="redoubt",instance="a"}'
        values: 1x80
      - series: 'redoubt_nodes_down{job="redoubt",instance="a"}'
        values: 1x80
      - series: 'redoubt_finding{job="redoubt",instance="a",code="no-spare-node"}'
        values: 1x80
      - series: 'up{job="other",instance="c"}'
        values: 0x80
    promql_expr_test:
      - expr: *firing
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="RedoubtNodeDown"}', value: 1}
      - expr: *firing
        eval_time: 16m
        exp_samples:
          - {labels: '{alertname="RedoubtNodeDown"}', value: 1}
          - {labels: '{alertname="RedoubtNoSpare"}', value: 1}

  - name: all nodes are dead
    interval: 15s
    input_series:
      - series: 'up{job="redoubt",instance="a"}'
        values: 0x20
      - series: 'up{job="redoubt",instance="b"}'
        values: 0x20
    promql_expr_test:
      - expr: *firing
        eval_time: 2m
        exp_samples:
          - {labels: '{alertname="RedoubtClusterSilent"}', value: 1}
          - {labels: '{alertname="RedoubtNodeDown"}', value: 2}

  - name: a cluster that was never created
    interval: 15s
    input_series:
      - series: 'redoubt_slots{job="redoubt",instance="a",state="unassigned"}'
        values: 16384x40
    promql_expr_test:
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="RedoubtSlotsUnassigned"}', value: 1}

  - name: a bad network
    interval: 15s
    input_series:
      - series: 'redoubt_finding{job="redoubt",instance="a",code="link-cut"}'
        values: 1x90
      - series: 'redoubt_group_leader_changes_total{job="redoubt",instance="a",group="g"}'
        values: 0+1x90
      - series: 'redoubt_errors_total{job="redoubt",instance="a",code="INDETERMINATE"}'
        values: 0+1x90
    promql_expr_test:
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="RedoubtLinkCut"}', value: 1}
          - {labels: '{alertname="RedoubtLeaderChanges"}', value: 1}
          - {labels: '{alertname="RedoubtIndeterminateWrites"}', value: 1}

  - name: a disk fills up
    interval: 15s
    input_series:
      - series: 'redoubt_disk_free_bytes{job="redoubt",instance="a"}'
        values: 1000000-2000x240
      - series: 'redoubt_finding{job="redoubt",instance="b",code="disk-low"}'
        values: 1x240
      - series: 'redoubt_finding{job="redoubt",instance="a",code="disk-full"}'
        values: 0x199 1x40
    promql_expr_test:
      - expr: *firing
        eval_time: 40m
        exp_samples:
          - {labels: '{alertname="RedoubtDiskFillsUp"}', value: 2}
      - expr: *firing
        eval_time: 55m
        exp_samples:
          - {labels: '{alertname="RedoubtDiskFillsUp"}', value: 2}
          - {labels: '{alertname="RedoubtDiskFull"}', value: 1}

  - name: a disk is slow, and then hangs
    interval: 15s
    input_series:
      - series: 'redoubt_group_sync_duration_seconds_bucket{job="redoubt",instance="a",le="0.25"}'
        values: 0+90x80
      - series: 'redoubt_group_sync_duration_seconds_bucket{job="redoubt",instance="a",le="0.5"}'
        values: 0+100x80
      - series: 'redoubt_group_sync_duration_seconds_bucket{job="redoubt",instance="a",le="+Inf"}'
        values: 0+100x80
      - series: 'redoubt_finding{job="redoubt",instance="a",code="disk-hangs"}'
        values: 0x59 1x20
    promql_expr_test:
      - expr: *firing
        eval_time: 12m
        exp_samples:
          - {labels: '{alertname="RedoubtSlowSyncs"}', value: 1}
      - expr: *firing
        eval_time: 17m
        exp_samples:
          - {labels: '{alertname="RedoubtSlowSyncs"}', value: 1}
          - {labels: '{alertname="RedoubtDiskHangs"}', value: 1}

  - name: a node is at its limits
    interval: 15s
    input_series:
      - series: 'redoubt_memory_used_bytes{job="redoubt",instance="a"}'
        values: 950x40
      - series: 'redoubt_memory_max_bytes{job="redoubt",instance="a",policy="noeviction"}'
        values: 1000x40
      - series: 'redoubt_finding{job="redoubt",instance="b",code="memory-limit"}'
        values: 1x40
      - series: 'redoubt_clients{job="redoubt",instance="a"}'
        values: 95x40
      - series: 'redoubt_clients_max{job="redoubt",instance="a"}'
        values: 100x40
    promql_expr_test:
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="RedoubtMemoryFull"}', value: 1}
          - {labels: '{alertname="RedoubtMemoryLimit"}', value: 1}
          - {labels: '{alertname="RedoubtTooManyClients"}', value: 1}

  - name: nodes refuse their clients; a short pause and a note fire nothing
    interval: 15s
    input_series:
      - series: 'redoubt_finding{job="redoubt",instance="a",code="out-of-memory"}'
        values: 1x8 0x60
      - series: 'redoubt_finding{job="redoubt",instance="a",code="script-busy"}'
        values: 1x8 0x60
      - series: 'redoubt_finding{job="redoubt",instance="a",code="max-clients"}'
        values: 1x8 0x60
      - series: 'redoubt_finding{job="redoubt",instance="a",code="clients-paused"}'
        values: 1x8 0x60
      - series: 'redoubt_finding{job="redoubt",instance="a",code="port-shut"}'
        values: 1x8 0x60
      - series: 'redoubt_finding{job="redoubt",instance="b",code="clients-paused"}'
        values: 0x6 1x1 0x60
      - series: 'redoubt_finding{job="redoubt",instance="b",code="weak-fsync"}'
        values: 1x68
      - series: 'redoubt_finding{job="redoubt",instance="c",code="disk-slow"}'
        values: 1x68
    promql_expr_test:
      - expr: *firing
        eval_time: 2m
        exp_samples:
          - {labels: '{alertname="RedoubtClientsRefused"}', value: 5}
      - expr: *firing
        eval_time: 16m
        exp_samples:
          - {labels: '{alertname="RedoubtNeedsAttention"}', value: 1}

  - name: certificates and clocks
    interval: 15s
    input_series:
      - series: 'redoubt_certificate_expiry_timestamp_seconds{job="redoubt",instance="a"}'
        values: 1000000x40
      - series: 'redoubt_clock_error_seconds{job="redoubt",instance="a"}'
        values: 30x40
      - series: 'redoubt_log_time_ahead_seconds{job="redoubt",instance="b"}'
        values: 30x40
    promql_expr_test:
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="RedoubtCertificateExpires"}', value: 1}
          - {labels: '{alertname="RedoubtWrongClock"}', value: 2}

  - name: bugs
    interval: 15s
    input_series:
      - series: 'redoubt_finding{job="redoubt",instance="a",code="members-differ"}'
        values: 1x4
      - series: 'redoubt_finding{job="redoubt",instance="a",code="member-held"}'
        values: 1x4
      - series: 'redoubt_finding{job="redoubt",instance="a",code="command-panicked"}'
        values: 1x4
    promql_expr_test:
      - expr: *firing
        eval_time: 15s
        exp_samples:
          - {labels: '{alertname="RedoubtMembersDiffer"}', value: 1}
          - {labels: '{alertname="RedoubtMemberHeld"}', value: 1}
          - {labels: '{alertname="RedoubtCommandPanicked"}', value: 1}

  - name: what waits for an operator
    interval: 15s
    input_series:
      - series: 'redoubt_finding{job="redoubt",instance="a",code="stores-set-aside"}'
        values: 1x80
      - series: 'redoubt_finding{job="redoubt",instance="a",code="migration-stuck"}'
        values: 1x80
      - series: 'redoubt_finding{job="redoubt",instance="a",code="group-pending"}'
        values: 1x80
      - series: 'redoubt_finding{job="redoubt",instance="a",code="snapshot-failed"}'
        values: 1x80
      - series: 'redoubt_finding{job="redoubt",instance="a",code="slots-pending"}'
        values: 0x40 1x40
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples: []
      - expr: *firing
        eval_time: 16m
        exp_samples:
          - {labels: '{alertname="RedoubtStoresSetAside"}', value: 1}
          - {labels: '{alertname="RedoubtMigrationStuck"}', value: 1}
          - {labels: '{alertname="RedoubtSlotsPending"}', value: 1}
          - {labels: '{alertname="RedoubtNeedsAttention"}', value: 2}
