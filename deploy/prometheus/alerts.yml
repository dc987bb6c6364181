# Alerts for Redoubt. A job is a cluster, and its name begins with "redoubt".
# None fires in an ordinary failover. After a change run: promtool test rules alerts_test.yml

groups:
  - name: redoubt-outages
    rules:
      # The nodes that hear the metadata leader know best. A node that is cut off speaks only if no
      # node hears one.
      - alert: RedoubtSlotsDown
        expr: |
          (
            max by (job) (
              redoubt_slots{state="down"} and on (job, instance) redoubt_metadata_has_leader == 1
            )
            or max by (job) (redoubt_slots{state="down"})
          ) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} slots of {{ $labels.job }} are not served"
          description: >-
            A group has no master, or clients are sent to a dead one. Start the nodes that are
            down.
          runbook_url: https://github.com/redoubtdb/redoubt/blob/main/docs/runbook.md#a-majority-is-lost

      - alert: RedoubtMetadataNoLeader
        expr: max by (job) (redoubt_metadata_has_leader) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "The metadata group of {{ $labels.job }} has no leader"
          description: >-
            Clients are not told of failovers, and the cluster cannot be changed. Start the nodes
            that are down.
          runbook_url: https://github.com/redoubtdb/redoubt/blob/main/docs/runbook.md#a-majority-is-lost

      - alert: RedoubtClusterSilent
        expr: max by (job) (up{job=~"redoubt.*"}) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No node of {{ $labels.job }} answers Prometheus"
          description: >-
            The nodes are down, or refuse the scrape. Prometheus shows why under Targets.
          runbook_url: https://github.com/redoubtdb/redoubt/blob/main/docs/runbook.md#a-majority-is-lost

      - alert: RedoubtSlotsUnassigned
        expr: min by (job) (redoubt_slots{state="unassigned"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} slots of {{ $labels.job }} have no owner"
          description: Create the cluster, or give the slots to a master.
          runbook_url: https://github.com/redoubtdb/redoubt/blob/main/docs/monitoring.md#alerts

      - alert: RedoubtNodeDown
        expr: up{job=~"redoubt.*"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer Prometheus"
          description: >-
            It is down, still loads its data, or refuses the scrape. Start it, or replace it.
          runbook_url: https://github.com/redoubtdb/redoubt/blob/main/docs/runbook.md#nodes-do-not-reach-each-other

      # The cluster misses more nodes than Prometheus does.
      - alert: RedoubtNodeUnreachable
        expr: |
          max by (job) (redoubt_nodes_down and on (job, instance) redoubt_metadata_has_leader == 1)
          > sum by (job) (1 - up{job=~"redoubt.*"})
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Nodes of {{ $labels.job }} are cut off, or are down and not scraped"
          description: redoubt-cluster status names them.
          runbook_url: https://github.com/redoubtdb/redoubt/blob/main/docs/runbook.md#nodes-do-not-reach-each-other

      - alert: RedoubtLinkCut
        expr: redoubt_finding{code="link-cut"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not reach a node that is up"
          description: Mend the network, since a failover may need that vote.
          runbook_url: https://github.com/redoubtdb/redoubt/blob/main/docs/runbook.md#nodes-do-not-reach-each-other

      - alert: RedoubtNoSpare
        expr: max by (job, code) (redoubt_finding{code=~"no-spare-node|no-spare-machine"}) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "One more failure would stop a group of {{ $labels.job }}"
          description: redoubt-cluster status says which group, and what to add or start.
          runbook_url: https://github.com/redoubtdb/redoubt/blob/main/docs/monitoring.md#alerts

      - alert: RedoubtLeaderChanges
        expr: max by (job, group) (increase(redoubt_group_leader_changes_total[15m])) > 6
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.group }} changes its leader often"
          description: Look for overloaded disks or processors, or a bad network.
          runbook_url: https://github.com/redoubtdb/redoubt/blob/main/docs/runbook.md#nodes-do-not-reach-each-other

  - name: redoubt-nodes
    rules:
      - alert: RedoubtDiskFull
        expr: redoubt_finding{code="disk-full"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} is full"
          description: Only the reserve is left. Make room.
          runbook_url: https://github.com/redoubtdb/redoubt/blob/main/docs/runbook.md#a-full-disk

      - alert: RedoubtDiskFillsUp
        expr: |
          redoubt_finding{code="disk-low"} == 1
          or predict_linear(redoubt_disk_free_bytes[1h], 4 * 3600) < 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} is nearly full, or will be within four hours"
          description: Make room for the next snapshot.
          runbook_url: https://github.com/redoubtdb/redoubt/blob/main/docs/runbook.md#a-full-disk

      - alert: RedoubtDiskHangs
        expr: redoubt_finding{code="disk-hangs"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "A write to the disk of {{ $labels.instance }} hangs"
          description: The node takes no part in its group meanwhile.
          runbook_url: https://github.com/redoubtdb/redoubt/blob/main/docs/runbook.md#a-disk-that-fails-or-hangs

      # cluster-node-timeout should be at least five times the slowest sync.
      - alert: RedoubtSlowSyncs
        expr: |
          histogram_quantile(0.99,
            sum by (job, instance, le) (rate(redoubt_group_sync_duration_seconds_bucket[5m]))
          ) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} takes over 250 ms for one sync in a hundred"
          description: Writes are slow, and masters may change. Give the node a faster disk.
          runbook_url: https://github.com/redoubtdb/redoubt/blob/main/docs/runbook.md#a-disk-that-fails-or-hangs

      - alert: RedoubtClientsRefused
        expr: |
          redoubt_finding{code=~"out-of-memory|script-busy|max-clients|clients-paused|port-shut"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses or holds up its clients: {{ $labels.code }}"
          description: The node is up, so nothing fails over. redoubt-cluster status says what to do.
          runbook_url: https://github.com/redoubtdb/redoubt/blob/main/docs/runbook.md#clients-are-refused

      - alert: RedoubtMemoryFull
        expr: |
          redoubt_memory_used_bytes / ignoring (policy)
            (redoubt_memory_max_bytes{policy="noeviction"} > 0) > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses over 90 % of maxmemory, and evicts nothing"
          description: Writes will be refused. Raise maxmemory, or add a master.
          runbook_url: https://github.com/redoubtdb/redoubt/blob/main/docs/monitoring.md#alerts

      - alert: RedoubtMemoryLimit
        expr: redoubt_finding{code="memory-limit"} == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is near the memory limit of its process"
          description: Writes are refused there, or keys evicted. Raise the limit, or add a master.
          runbook_url: https://github.com/redoubtdb/redoubt/blob/main/docs/runbook.md#a-memory-limit

      - alert: RedoubtTooManyClients
        expr: redoubt_clients / redoubt_clients_max > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has over 90 % of maxclients"
          description: New clients will be refused. CLIENT LIST shows who is connected.
          runbook_url: https://github.com/redoubtdb/redoubt/blob/main/docs/monitoring.md#alerts

      - alert: RedoubtCertificateExpires
        expr: redoubt_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.directive }} of {{ $labels.instance }} ends within 14 days"
          description: Renew the file, and send CONFIG SET with its name.
          runbook_url: https://github.com/redoubtdb/redoubt/blob/main/docs/monitoring.md#alerts

      - alert: RedoubtWrongClock
        expr: redoubt_clock_error_seconds > 1 or redoubt_log_time_ahead_seconds > 2
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A clock in the group of {{ $labels.instance }} is wrong"
          description: INFO raft there names it. Set it right before a second one fails.
          runbook_url: https://github.com/redoubtdb/redoubt/blob/main/docs/runbook.md#wrong-clocks

      - alert: RedoubtStoresSetAside
        expr: redoubt_finding{code="stores-set-aside"} == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps what may be a last copy of keys"
          description: Import the stores, or remove them.
          runbook_url: https://github.com/redoubtdb/redoubt/blob/main/docs/runbook.md#stores-that-were-set-aside

  - name: redoubt-data
    rules:
      - alert: RedoubtMembersDiffer
        expr: redoubt_finding{code="members-differ"} == 1
        labels: {severity: critical}
        annotations:
          summary: "The keys of {{ $labels.instance }} have differed from those of its group"
          description: Send CLUSTER VERIFY.
          runbook_url: https://github.com/redoubtdb/redoubt/blob/main/docs/runbook.md#members-that-differ

      - alert: RedoubtMemberHeld
        expr: redoubt_finding{code="member-held"} == 1
        labels: {severity: critical}
        annotations:
          summary: "The process of {{ $labels.instance }} dies at an entry of its log"
          description: The member applies nothing until it has copied another one, or you act.
          runbook_url: https://github.com/redoubtdb/redoubt/blob/main/docs/runbook.md#entries-at-which-processes-die

      - alert: RedoubtCommandPanicked
        expr: redoubt_finding{code="command-panicked"} == 1
        labels: {severity: warning}
        annotations:
          summary: "A command ran into a bug on {{ $labels.instance }}"
          description: It was undone. The log has the stack.
          runbook_url: https://github.com/redoubtdb/redoubt/blob/main/docs/runbook.md#commands-that-panic

      # One failover may cause some, but does not go on causing them.
      - alert: RedoubtIndeterminateWrites
        expr: sum by (job) (increase(redoubt_errors_total{code="INDETERMINATE"}[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Clients of {{ $labels.job }} keep getting INDETERMINATE"
          description: >-
            Masters lose their majority with writes under way. Look at disks and network.
          runbook_url: https://github.com/redoubtdb/redoubt/blob/main/docs/runbook.md#nodes-do-not-reach-each-other

      - alert: RedoubtSlotsPending
        expr: redoubt_finding{code="slots-pending"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Slots of {{ $labels.instance }} wait for a batch across masters"
          description: redoubt-cluster status names the group that has to answer.
          runbook_url: https://github.com/redoubtdb/redoubt/blob/main/docs/runbook.md#a-majority-is-lost

      - alert: RedoubtMigrationStuck
        expr: max by (job) (redoubt_finding{code="migration-stuck"}) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A migration in {{ $labels.job }} makes no progress"
          description: redoubt-cluster status shows the error.
          runbook_url: https://github.com/redoubtdb/redoubt/blob/main/docs/runbook.md#a-migration-fails

      - alert: RedoubtNeedsAttention
        expr: redoubt_finding{code=~"group-pending|snapshot-failed|disk-slow"} == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} reports {{ $labels.code }}"
          description: redoubt-cluster status says what is wrong, and what to do.
          runbook_url: https://github.com/redoubtdb/redoubt/blob/main/docs/monitoring.md#alerts
