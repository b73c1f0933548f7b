# Alarms for Tidewire. What each means stands in docs/metrics.md too. In prometheus.yml:
#
#   rule_files: [/etc/prometheus/tidewire/alerts.yml]
#
# A counter with labels appears with its first event, which increase() does not see. So some rules also ask what was not there before.
groups:
  - name: tidewire
    rules:
      - alert: TidewireNodeAway
        # On Kubernetes a pod that is not there has no up.
        expr: up{job=~".*tidewire.*"} == 0 or max by (job, member) (tidewire_member_away) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ or $labels.member $labels.instance }} does not answer"
          description: It is down, or another node does not reach its cluster port. Without a majority of the nodes nobody gets new records.

      - alert: TidewirePartitionsStuck
        expr: tidewire_ingest_stuck_partitions > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot read {{ $value }} partitions"
          description: Subscribers get nothing from them. A broker is away or has a damaged log, the Kafka user may not read the topic, or the coordinator's settings lack it. `/status` on that node says which.

      - alert: TidewireKafkaFails
        expr: tidewire_kafka_failing > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} keeps failing against Kafka: {{ $labels.operation }}"
          description: The warnings in `/status` on that node have Kafka's reason. Clients notice nothing of group and commit, but the commits are the cluster's only backup.

      - alert: TidewireSettingsDiffer
        expr: max by (job, setting) (tidewire_settings_differ) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The nodes differ in {{ $labels.setting }}"
          description: What clients get and may do depends on their node. Finish the rollout or the rollback. `tidectl status` names the voters, and `/status` on an edge what differs there.

      # The lag is absent while Kafka does not answer. The ranges keep a short absence from restarting the 10 minutes.
      - alert: TidewireLagGrows
        expr: |
          max by (job, topic) (last_over_time(tidewire_ingest_lag_offsets[3m])) > 1000
          and max by (job, topic) (last_over_time(tidewire_ingest_lag_offsets[3m]))
            > max by (job, topic) (last_over_time(tidewire_ingest_lag_offsets[3m] offset 10m))
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Tidewire is {{ $value }} records behind in a partition of {{ $labels.topic }}, and falls further"
          description: Producers write faster than the nodes read, or a transaction stays open, which the log names. If tidewire_kafka_throttled_seconds_total rises too, Kafka's quota is too small.

      - alert: TidewireRecordsPassedOver
        expr: |
          increase(tidewire_ingest_passed_over_total[15m]) > 0
          or (tidewire_ingest_passed_over_total unless tidewire_ingest_passed_over_total offset 15m) > 0
        labels: {severity: warning}
        annotations:
          summary: "Unreadable records in partition {{ $labels.partition }} of {{ $labels.topic }}"
          description: Subscribers got a gap instead. tidewire_ingest_passed_over_offset is the last one's offset.

      - alert: TidewireStateNotOnDisk
        expr: tidewire_state_copy_missing > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} reads the lists of {{ $labels.topic }} from Kafka"
          description: Its copy does not fit, or the disk fails or is too slow. Lists are slow and load Kafka. `tidectl status` says what to do.

      - alert: TidewireStateRefused
        expr: tidewire_state_refused * ignoring (topic) group_left tidewire_cache_advised_bytes > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses every list of {{ $labels.topic }}"
          description: "Its index does not fit into memory. A cache of {{ $value | humanize1024 }}B would do. By default the cache has 40% of the node's memory; TIDEWIRE_CACHE_BYTES sets it."

      - alert: TidewireIndexesNearlyFull
        expr: tidewire_cache_advised_bytes and tidewire_state_index_needed_bytes >= 0.8 * tidewire_state_index_limit_bytes
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The indexes of {{ $labels.instance }} take 80% of their memory, or more"
          description: "At 100% it refuses lists. A cache of {{ $value | humanize1024 }}B would do. By default the cache has 40% of the node's memory; TIDEWIRE_CACHE_BYTES sets it."

      - alert: TidewireTopicWarning
        expr: tidewire_topic_warnings > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Apps may lack rows or older records of {{ $labels.topic }}, or have outdated rows"
          description: A table was truncated, a setting does not match the records, or the key index is full. The warnings in /status say what to do.

      # Forgotten tabs that all appear at once can count as new clients for a minute, so this must wait longer.
      - alert: TidewireClientsRefused
        expr: tidewire_most_clients_refused > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses most clients, or most new ones: {{ $labels.reason }}"
          description: A secret, a certificate, a clock or a permission does not match the apps, or the key set or the webhook is down. The node's log, its console and tidectl status say what to do.

      - alert: TidewireLimitMet
        expr: rate(tidewire_limited_total{limit=~"connections|address|handshakes|pending_bytes"}[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses clients: limit {{ $labels.limit }}"
          description: An attack, a limit that is too low, or a proxy that TIDEWIRE_TRUSTED_PROXIES does not name, so that all clients count as one.

      - alert: TidewireCertificateExpires
        expr: (tidewire_tls_certificate_not_after_seconds > 0) - time() < 14 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: Its successor has not arrived. Replace the files; the node takes them without a restart.

      - alert: TidewireKafkaCertificateExpires
        expr: (tidewire_kafka_client_certificate_not_after_seconds > 0) - time() < 14 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The client certificate for Kafka of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: Brokers will refuse the node. Replace the file of TIDEWIRE_KAFKA_TLS_CERT; the node loads it without a restart.

      - alert: TidewireCertificateRefused
        expr: |
          increase(tidewire_tls_certificate_reloads_total{outcome="failed"}[15m]) > 0
          or (tidewire_tls_certificate_reloads_total{outcome="failed"} unless tidewire_tls_certificate_reloads_total{outcome="failed"} offset 15m) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot use its new certificate"
          description: The old one stays in use. The log says why.

      - alert: TidewireLeadersChange
        expr: rate(tidewire_leader_changes_total[5m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} becomes leader again and again"
          description: Nodes lose each other, or a disk hangs.

      - alert: TidewireResumesLost
        expr: |
          increase(tidewire_resumes_total{outcome="lost"}[15m]) > 0
          or (tidewire_resumes_total{outcome="lost"} unless tidewire_resumes_total{outcome="lost"} offset 15m) > 0
        labels: {severity: warning}
        annotations:
          summary: "Clients of {{ $labels.instance }} missed records"
          description: They stay away for longer than Kafka keeps records.

      - alert: TidewireCacheTooSmall
        expr: rate(tidewire_slow_closes_total[5m]) > 0 and tidewire_cache_bytes > 0.9 * tidewire_cache_budget_bytes
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The cache of {{ $labels.instance }} is too small for its clients' networks"
          description: Slow clients lose their place in it and have to resume. Raise TIDEWIRE_CACHE_BYTES.
