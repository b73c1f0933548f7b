# promtool test rules alerts_test.yml
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - name: each alarm goes off for what it is about
    interval: 1m
    input_series:
      - {series: 'up{job="tidewire", instance="n1"}', values: '0x40'}
      - {series: 'tidewire_ingest_stuck_partitions{job="tidewire", instance="n2"}', values: '3x40'}
      - {series: 'tidewire_kafka_failing{job="tidewire", instance="n2", operation="commit"}', values: '0x20 1x20'}
      - {series: 'tidewire_settings_differ{job="tidewire", instance="n2", setting="TIDEWIRE_USER_SUB"}', values: '1x40'}
      # The coordinator changes on the way.
      - {series: 'tidewire_ingest_lag_offsets{job="tidewire", instance="n2", topic="prices", partition="0"}', values: '0+500x20 _x20'}
      - {series: 'tidewire_ingest_lag_offsets{job="tidewire", instance="n3", topic="prices", partition="0"}', values: '_x20 10000+500x20'}
      # Its first event creates a counter.
      - {series: 'tidewire_ingest_passed_over_total{job="tidewire", instance="n2", topic="prices", partition="0"}', values: '_x30 1x10'}
      - {series: 'tidewire_state_copy_missing{job="tidewire", instance="n2", topic="orders"}', values: '0x20 1x20'}
      - {series: 'tidewire_state_refused{job="tidewire", instance="n2", topic="orders"}', values: '0x20 1x20'}
      - {series: 'tidewire_state_index_needed_bytes{job="tidewire", instance="n2"}', values: '70x20 80x20'}
      - {series: 'tidewire_state_index_limit_bytes{job="tidewire", instance="n2"}', values: '100x40'}
      - {series: 'tidewire_cache_advised_bytes{job="tidewire", instance="n2"}', values: '137x40'}
      - {series: 'tidewire_topic_warnings{job="tidewire", instance="n2", topic="orders"}', values: '_x20 1x20'}
      - {series: 'tidewire_most_clients_refused{job="tidewire", instance="n2", reason="signature"}', values: '_x30 1x10'}
      - {series: 'tidewire_limited_total{job="tidewire", instance="n2", limit="address"}', values: '0+5x40'}
      - {series: 'tidewire_tls_certificate_not_after_seconds{job="tidewire", instance="n2"}', values: '864000x40'}
      - {series: 'tidewire_kafka_client_certificate_not_after_seconds{job="tidewire", instance="n2"}', values: '864000x40'}
      - {series: 'tidewire_tls_certificate_reloads_total{job="tidewire", instance="n2", outcome="failed"}', values: '_x30 1x10'}
      - {series: 'tidewire_leader_changes_total{job="tidewire", instance="n2"}', values: '0+1x40'}
      - {series: 'tidewire_resumes_total{job="tidewire", instance="n2", outcome="lost"}', values: '5x30 6x10'}
      - {series: 'tidewire_resumes_total{job="tidewire", instance="n3", outcome="lost"}', values: '_x30 1x10'}
      - {series: 'tidewire_slow_closes_total{job="tidewire", instance="n2"}', values: '0+5x40'}
      - {series: 'tidewire_cache_bytes{job="tidewire", instance="n2"}', values: '99x40'}
      - {series: 'tidewire_cache_budget_bytes{job="tidewire", instance="n2"}', values: '100x40'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 35m
        exp_samples:
          - {labels: '{alertname="TidewireNodeAway"}', value: 1}
          - {labels: '{alertname="TidewirePartitionsStuck"}', value: 1}
          - {labels: '{alertname="TidewireKafkaFails"}', value: 1}
          - {labels: '{alertname="TidewireSettingsDiffer"}', value: 1}
          - {labels: '{alertname="TidewireLagGrows"}', value: 1}
          - {labels: '{alertname="TidewireRecordsPassedOver"}', value: 1}
          - {labels: '{alertname="TidewireStateNotOnDisk"}', value: 1}
          - {labels: '{alertname="TidewireStateRefused"}', value: 1}
          - {labels: '{alertname="TidewireIndexesNearlyFull"}', value: 1}
          - {labels: '{alertname="TidewireTopicWarning"}', value: 1}
          - {labels: '{alertname="TidewireClientsRefused"}', value: 1}
          - {labels: '{alertname="TidewireLimitMet"}', value: 1}
          - {labels: '{alertname="TidewireCertificateExpires"}', value: 1}
          - {labels: '{alertname="TidewireKafkaCertificateExpires"}', value: 1}
          - {labels: '{alertname="TidewireCertificateRefused"}', value: 1}
          - {labels: '{alertname="TidewireLeadersChange"}', value: 1}
          - {labels: '{alertname="TidewireResumesLost"}', value: 2}
          - {labels: '{alertname="TidewireCacheTooSmall"}', value: 1}

  - name: a pod that cannot be scheduled is away
    interval: 1m
    input_series:
      - {series: 'up{job="tidewire-nodes", pod="tidewire-0"}', values: '1x10 _x30'}
      - {series: 'up{job="tidewire-nodes", pod="tidewire-1"}', values: '1x40'}
      - {series: 'tidewire_member_away{job="tidewire-nodes", pod="tidewire-1", member="tidewire-0"}', values: '0x10 1x30'}
    alert_rule_test:
      - alertname: TidewireNodeAway
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: critical, job: tidewire-nodes, member: tidewire-0}
            exp_annotations:
              summary: tidewire-0 does not answer
              description: It is down, or another node does not reach its cluster port. Without a majority of the nodes nobody gets new records.

  - name: a cluster that works, restarts and had its troubles long ago is left alone
    interval: 1m
    input_series:
      - {series: 'up{job="tidewire", instance="n1"}', values: '1x20 0 1x20'}
      # One node after the other.
      - {series: 'tidewire_member_away{job="tidewire", instance="n1", member="n2"}', values: '0x15 1x1 0x30'}
      - {series: 'tidewire_member_away{job="tidewire", instance="n1", member="n3"}', values: '0x17 1x1 0x30'}
      - {series: 'tidewire_member_away{job="tidewire", instance="n2", member="n1"}', values: '0x19 1x1 0x30'}
      - {series: 'tidewire_ingest_stuck_partitions{job="tidewire", instance="n1"}', values: '0x20 1 0x20'}
      - {series: 'tidewire_kafka_failing{job="tidewire", instance="n1", operation="fetch"}', values: '0x18 1x1 0x20'}
      - {series: 'tidewire_settings_differ{job="tidewire", instance="n1", setting="TIDEWIRE_USER_SUB"}', values: '_x12 1x9 _x20'}
      - {series: 'tidewire_ingest_lag_offsets{job="tidewire", instance="n1", topic="prices", partition="0"}', values: '5000x10 20000-500x30'}
      - {series: 'tidewire_ingest_passed_over_total{job="tidewire", instance="n1", topic="prices", partition="0"}', values: '7x40'}
      - {series: 'tidewire_state_copy_missing{job="tidewire", instance="n2", topic="orders"}', values: '0x20 1x1 0x19'}
      - {series: 'tidewire_state_refused{job="tidewire", instance="n2", topic="orders"}', values: '0x40'}
      - {series: 'tidewire_state_index_needed_bytes{job="tidewire", instance="n2"}', values: '79x40'}
      - {series: 'tidewire_state_index_limit_bytes{job="tidewire", instance="n2"}', values: '100x40'}
      - {series: 'tidewire_cache_advised_bytes{job="tidewire", instance="n2"}', values: '135x40'}
      - {series: 'tidewire_limited_total{job="tidewire", instance="n1", limit="subscriptions"}', values: '0+5x40'}
      - {series: 'tidewire_most_clients_refused{job="tidewire", instance="n1", reason="webhook"}', values: '_x20 1 stale _x19'}
      # Without TLS it is 0.
      - {series: 'tidewire_tls_certificate_not_after_seconds{job="tidewire", instance="n1"}', values: '0x40'}
      - {series: 'tidewire_tls_certificate_not_after_seconds{job="tidewire", instance="n2"}', values: '5184000x40'}
      - {series: 'tidewire_kafka_client_certificate_not_after_seconds{job="tidewire", instance="n1"}', values: '0x40'}
      - {series: 'tidewire_kafka_client_certificate_not_after_seconds{job="tidewire", instance="n2"}', values: '5184000x40'}
      - {series: 'tidewire_tls_certificate_reloads_total{job="tidewire", instance="n1", outcome="ok"}', values: '_x30 1x10'}
      - {series: 'tidewire_leader_changes_total{job="tidewire", instance="n1"}', values: '0x20 8x20'}
      - {series: 'tidewire_resumes_total{job="tidewire", instance="n1", outcome="kafka"}', values: '0+5x40'}
      - {series: 'tidewire_slow_closes_total{job="tidewire", instance="n1"}', values: '0+5x40'}
      - {series: 'tidewire_cache_bytes{job="tidewire", instance="n1"}', values: '50x40'}
      - {series: 'tidewire_cache_budget_bytes{job="tidewire", instance="n1"}', values: '100x40'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 20m}
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 35m}

  - name: a growing lag is noticed although it is unknown now and then
    interval: 1m
    input_series:
      - {series: 'tidewire_ingest_lag_offsets{job="tidewire", instance="n1", topic="prices", partition="0"}', values: '2000+500x14 stale 10000+500x11 stale 16500+500x5'}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="TidewireLagGrows"}', value: 1}
