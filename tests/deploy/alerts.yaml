# Tests of the alert rules, for `promtool test rules`. Each lists all alerts that fire.
rule_files: [../../deploy/helm/rookery/monitoring/alerts.yaml]
tests:
  - name: more storage nodes are needed only if all are slow or full
    interval: 1m
    input_series:
      - {series: 'rookery_queue_commit_seconds_sum{job="all-slow", instance="a"}', values: 0+120x50}
      - {series: 'rookery_queue_commit_seconds_count{job="all-slow", instance="a"}', values: 0+600x50}
      - {series: 'rookery_queue_commit_seconds_sum{job="all-slow", instance="idle"}', values: 0+0x50}
      - {series: 'rookery_queue_commit_seconds_count{job="all-slow", instance="idle"}', values: 0+0x50}
      - {series: 'rookery_queue_commit_seconds_sum{job="one-slow", instance="a"}', values: 0+120x50}
      - {series: 'rookery_queue_commit_seconds_count{job="one-slow", instance="a"}', values: 0+600x50}
      - {series: 'rookery_queue_commit_seconds_sum{job="one-slow", instance="b"}', values: 0+3x50}
      - {series: 'rookery_queue_commit_seconds_count{job="one-slow", instance="b"}', values: 0+600x50}
      - {series: 'rookery_disk_size_bytes{job="full", instance="a"}', values: 100+0x50}
      - {series: 'rookery_disk_free_bytes{job="full", instance="a"}', values: 35+0x50}
      - {series: 'rookery_queued_bytes{job="full", instance="a"}', values: 15+0x50}
      - {series: 'rookery_disk_size_bytes{job="full", instance="edge"}', values: 100+0x50}
      - {series: 'rookery_disk_free_bytes{job="full", instance="edge"}', values: 99+0x50}
      - {series: 'rookery_queued_bytes{job="full", instance="edge"}', values: 0+0x50}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="RookeryQueuesNeedMoreNodes", job="all-slow"}', value: 1}
          - {labels: '{alertname="RookeryQueuesNeedMoreNodes", job="full"}', value: 1}

  - name: drained nodes fire an alert only if no other node serves
    interval: 1m
    input_series:
      - {series: 'rookery_serving{job="all", instance="a"}', values: 1+0x5}
      - {series: 'rookery_draining{job="all", instance="a"}', values: 1+0x5}
      - {series: 'rookery_serving{job="all", instance="b"}', values: 1+0x5}
      - {series: 'rookery_draining{job="all", instance="b"}', values: 1+0x5}
      - {series: 'rookery_serving{job="one", instance="a"}', values: 1+0x5}
      - {series: 'rookery_draining{job="one", instance="a"}', values: 1+0x5}
      - {series: 'rookery_serving{job="one", instance="b"}', values: 1+0x5}
      - {series: 'rookery_draining{job="one", instance="b"}', values: 0+0x5}
      - {series: 'rookery_serving{job="upgrade", instance="a"}', values: 1+0x5}
      - {series: 'rookery_draining{job="upgrade", instance="a"}', values: 1+0x5}
      - {series: 'rookery_serving{job="upgrade", instance="older"}', values: 1+0x5}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 4m
        exp_samples:
          - {labels: '{alertname="RookeryNoNodeServing", job="all"}', value: 1}

  - name: the faults of a node fire their alerts
    interval: 1m
    input_series:
      - {series: 'rookery_node_problems{instance="sick", kind="disk_stalled"}', values: 1+0x20}
      - {series: 'rookery_node_problems{instance="crowded", kind="disk_full"}', values: 1+0x20}
      - {series: 'rookery_node_problems{instance="sick", kind="disk_slow"}', values: 1+0x20}
      - {series: 'rookery_node_problems{instance="sick", kind="peer_unreachable"}', values: 1+0x20}
      - {series: 'rookery_clock_offset_seconds{instance="sick"}', values: 60+0x20}
      - {series: 'rookery_partitions_with_data_loss{instance="sick"}', values: 2+0x20}
      - {series: 'rookery_replica_mismatches_total{instance="sick"}', values: 1+0x20}
      - {series: 'rookery_replica_conflicts{instance="sick"}', values: 1+0x20}
      - {series: 'rookery_node_problems{instance="healthy", kind="disk_slow"}', values: 0+0x9 1 0+0x9}
      - {series: 'rookery_clock_offset_seconds{instance="healthy"}', values: 1+0x20}
      - {series: 'rookery_replica_mismatches_total{instance="healthy"}', values: 0+0x20}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 18m
        exp_samples:
          - {labels: '{alertname="RookeryStorageUnhealthy"}', value: 2}
          - {labels: '{alertname="RookeryDiskSlow"}', value: 1}
          - {labels: '{alertname="RookeryPeerUnreachable"}', value: 1}
          - {labels: '{alertname="RookeryClockOffset"}', value: 1}
          - {labels: '{alertname="RookeryPartitionLostData"}', value: 1}
          - {labels: '{alertname="RookeryReplicaRebuilt"}', value: 1}
          - {labels: '{alertname="RookeryReplicasConflict"}', value: 1}

  - name: backups alert once for all nodes, and only if they have stopped or lack their queues
    interval: 1m
    input_series:
      - {series: 'rookery_last_backup_age_seconds{job="stopped", instance="a"}', values: 129600+60x20}
      - {series: 'rookery_last_backup_age_seconds{job="stopped", instance="b"}', values: 129600+60x20}
      - {series: 'rookery_last_backup_incomplete{job="stopped", instance="a"}', values: 0+0x20}
      - {series: 'rookery_last_backup_age_seconds{job="nightly", instance="a"}', values: 86400+60x20}
      - {series: 'rookery_last_backup_age_seconds{job="nightly", instance="cut-off"}', values: 200000+60x20}
      - {series: 'rookery_last_backup_incomplete{job="nightly", instance="a"}', values: 1+0x20}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 18m
        exp_samples:
          - {labels: '{alertname="RookeryBackupsStopped", job="stopped"}', value: 1}
          - {labels: '{alertname="RookeryBackupIncomplete", job="nightly"}', value: 1}

  - name: memory and quotas alert near a known limit, and a quota only once for all nodes
    interval: 1m
    input_series:
      - {series: 'rookery_memory_used_bytes{instance="high"}', values: 71+0x20}
      - {series: 'rookery_memory_limit_bytes{instance="high"}', values: 100+0x20}
      - {series: 'rookery_memory_used_bytes{instance="spike"}', values: 50+0x15 90+0x4}
      - {series: 'rookery_memory_limit_bytes{instance="spike"}', values: 100+0x20}
      - {series: 'rookery_memory_used_bytes{instance="unknown"}', values: 71+0x20}
      - {series: 'rookery_memory_limit_bytes{instance="unknown"}', values: 0+0x20}
      - {series: 'rookery_resource_usage{instance="a", resource="outputs"}', values: 8+0x20}
      - {series: 'rookery_resource_limit{instance="a", resource="outputs"}', values: 10+0x20}
      - {series: 'rookery_resource_usage{instance="b", resource="outputs"}', values: 8+0x20}
      - {series: 'rookery_resource_limit{instance="b", resource="outputs"}', values: 10+0x20}
      - {series: 'rookery_folder_usage{instance="a", resource="outputs", folder="full"}', values: 8+0x20}
      - {series: 'rookery_folder_quota{instance="a", resource="outputs", folder="full"}', values: 8+0x20}
      - {series: 'rookery_folder_usage{instance="a", resource="outputs", folder="forbidden"}', values: 0+0x20}
      - {series: 'rookery_folder_quota{instance="a", resource="outputs", folder="forbidden"}', values: 0+0x20}
    promql_expr_test:
      - expr: count by (alertname, instance, folder) (ALERTS{alertstate="firing"})
        eval_time: 18m
        exp_samples:
          - {labels: '{alertname="RookeryMemoryHigh", instance="high"}', value: 1}
          - {labels: '{alertname="RookeryQuotaNearlyFull"}', value: 1}
          - {labels: '{alertname="RookeryQuotaNearlyFull", folder="full"}', value: 1}

  - name: silent devices alert from ten devices and 5% of a registry, once for all nodes
    interval: 1m
    input_series:
      - {series: 'rookery_registry_devices_silent{instance="a", registry="many"}', values: 10+0x5}
      - {series: 'rookery_registry_devices{instance="a", registry="many"}', values: 200+0x5}
      - {series: 'rookery_registry_devices_silent{instance="b", registry="many"}', values: 10+0x5}
      - {series: 'rookery_registry_devices{instance="b", registry="many"}', values: 200+0x5}
      - {series: 'rookery_registry_devices_silent{instance="a", registry="small"}', values: 9+0x5}
      - {series: 'rookery_registry_devices{instance="a", registry="small"}', values: 9+0x5}
      - {series: 'rookery_registry_devices_silent{instance="a", registry="large"}', values: 10+0x5}
      - {series: 'rookery_registry_devices{instance="a", registry="large"}', values: 201+0x5}
    promql_expr_test:
      - expr: count by (alertname, registry) (ALERTS{alertstate="firing"})
        eval_time: 4m
        exp_samples:
          - {labels: '{alertname="RookeryDevicesSilent", registry="many"}', value: 1}

  - name: an identity source alerts only if it keeps failing
    interval: 1m
    input_series:
      - {series: 'rookery_identity_source_failing{instance="a", source="down"}', values: 1+0x30}
      - {series: 'rookery_identity_source_failing{instance="b", source="down"}', values: 1+0x30}
      - {series: 'rookery_identity_source_failing{instance="a", source="once"}', values: 0+0x9 1+0x15 0+0x4}
    promql_expr_test:
      - expr: count by (alertname, source) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - {labels: '{alertname="RookeryIdentitySourceFailing", source="down"}', value: 1}

  - name: expiring device certificates fire one alert, and only where expiry is enforced
    interval: 1m
    input_series:
      - {series: 'rookery_registry_certificates_expiring{registry="enforces", instance="a"}', values: 3+0x10}
      - {series: 'rookery_registry_certificates_expiring{registry="enforces", instance="b"}', values: 3+0x10}
      - {series: 'rookery_registry_certificates_expiring{registry="accepts", instance="a"}', values: 3+0x10}
      - {series: 'rookery_registry_certificates_expiring{registry="renewed", instance="a"}', values: 0+0x10}
      - {series: 'rookery_registry_rejects_expired_certificates{registry="enforces", instance="a"}', values: 1+0x10}
      - {series: 'rookery_registry_rejects_expired_certificates{registry="enforces", instance="b"}', values: 1+0x10}
      - {series: 'rookery_registry_rejects_expired_certificates{registry="accepts", instance="a"}', values: 0+0x10}
      - {series: 'rookery_registry_rejects_expired_certificates{registry="renewed", instance="a"}', values: 1+0x10}
    promql_expr_test:
      - expr: count by (alertname, registry) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="RookeryDeviceCertificatesExpire", registry="enforces"}', value: 1}

  - name: an expiring CRL, or an expiring or revoked CA, fires one alert per registry
    interval: 1m
    input_series:
      - {series: 'rookery_registry_crls_expiring{registry="list", instance="a"}', values: 1+0x10}
      - {series: 'rookery_registry_crls_expiring{registry="list", instance="b"}', values: 1+0x10}
      - {series: 'rookery_registry_crls_expiring{registry="ca", instance="a"}', values: 0+0x10}
      - {series: 'rookery_registry_authorities_expiring{registry="list", instance="a"}', values: 0+0x10}
      - {series: 'rookery_registry_authorities_expiring{registry="ca", instance="a"}', values: 1+0x10}
      - {series: 'rookery_registry_authorities_revoked{registry="ca", instance="a"}', values: 0+0x10}
      - {series: 'rookery_registry_authorities_revoked{registry="stolen", instance="a"}', values: 1+0x10}
    promql_expr_test:
      - expr: count by (alertname, registry) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="RookeryCaRevoked", registry="stolen"}', value: 1}
          - {labels: '{alertname="RookeryCrlExpires", registry="list"}', value: 1}
          - {labels: '{alertname="RookeryStrictCaExpires", registry="ca"}', value: 1}

  - name: output alerts have the name that the CLI accepts, even if the affected node is gone
    interval: 1m
    input_series:
      - {series: 'rookery_output_info{instance="a", output="d9", owner="plant", name="history"}', values: 1+0x20}
      - {series: 'rookery_output_info{instance="b", output="d9", owner="plant", name="history"}', values: 1+0x5 stale}
      - {series: 'rookery_output_messages_total{instance="b", output="d9", result="dropped"}', values: 0+7x5 stale}
      - {series: 'rookery_output_dead_letters{instance="a", output="d9"}', values: 3+0x20}
      - {series: 'rookery_output_oldest_age_seconds{instance="a", output="d9"}', values: 400+0x20}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing", output="d9", owner="plant", name="history"})
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="RookeryOutputFallsBehind"}', value: 1}
          - {labels: '{alertname="RookeryOutputHasDeadLetters"}', value: 1}
          - {labels: '{alertname="RookeryOutputDrops"}', value: 1}

  - name: a filling output warns, and a full one is critical
    interval: 1m
    input_series:
      - {series: 'rookery_output_info{instance="a", output="e1", owner="plant", name="history"}', values: 1+0x20}
      - {series: 'rookery_output_fill_percent{instance="a", output="e1"}', values: 0+10x10}
      - {series: 'rookery_output_fill_percent{instance="b", output="e1"}', values: 0+9x10}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing", output="e1"})
        eval_time: 2m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing", output="e1", name="history"})
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="RookeryOutputFills"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertstate="firing", output="e1", name="history"})
        eval_time: 11m
        exp_samples:
          - {labels: '{alertname="RookeryOutputFull"}', value: 1}

  - name: each lasting problem of an alarm rule fires one alert with the rule's name
    interval: 1m
    input_series:
      - {series: 'rookery_output_info{instance="a", output="e2", owner="plant", name="too-hot"}', values: 1+0x10}
      - {series: 'rookery_alarm_rule_problems{instance="a", output="e2", kind="paused"}', values: 1+0x10}
      - {series: 'rookery_alarm_rule_problems{instance="b", output="e2", kind="paused"}', values: 1+0x10}
      - {series: 'rookery_alarm_rule_problems{instance="a", output="e2", kind="skipping"}', values: 1+0x10}
      - {series: 'rookery_alarm_rule_problems{instance="a", output="e2", kind="lagging"}', values: 0+0x4 1+0x5}
      - {series: 'rookery_alarm_rule_problems{instance="a", output="e2", kind="failing"}', values: 0+0x10}
    promql_expr_test:
      - expr: count by (alertname, kind) (ALERTS{alertstate="firing", name="too-hot"})
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="RookeryAlarmRuleProblem", kind="paused"}', value: 1}
          - {labels: '{alertname="RookeryAlarmRuleProblem", kind="skipping"}', value: 1}

  - name: a halted rollout fires one alert, although every node reports it
    interval: 1m
    input_series:
      - {series: 'rookery_rollouts_halted{job="halted", instance="a"}', values: 1+0x5}
      - {series: 'rookery_rollouts_halted{job="halted", instance="b"}', values: 1+0x5}
      - {series: 'rookery_rollouts_halted{job="approval", instance="a"}', values: 0+0x5}
      - {series: 'rookery_rollouts_paused{job="approval", instance="a"}', values: 1+0x5}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="RookeryRolloutHalted", job="halted"}', value: 1}
