groups:
  - name: rookery
    rules:
      - alert: RookeryNodeNotServing
        expr: rookery_serving == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has lost its cluster and serves no client"
          action: "Ask another node: rookery cluster status. The reason column says why; /readyz of the node says the same."
      - alert: RookeryNoNodeServing
        # A node of a release without rookery_draining counts as not drained.
        expr: max by (namespace, job, service) (rookery_serving * (1 - rookery_draining) or rookery_serving) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No node of {{ $labels.job }} serves clients"
          action: "Every node is drained or fenced. Run rookery status, and end a drain with rookery node undrain."
      - alert: RookeryNodeDown
        expr: up{job=~".*rookery.*"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          action: "Its clients are on other nodes. One more voter lost stops a cluster of three."
      - alert: RookeryDiskNearlyFull
        expr: rookery_disk_free_bytes < 4 * rookery_disk_reserve_bytes
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanize1024 }}B left on its disk"
          action: "Enlarge the volume. Below the reserve changes are refused; nothing that was acknowledged is lost."
      - alert: RookeryMemoryHigh
        expr: rookery_memory_used_bytes / (rookery_memory_limit_bytes > 0) > 0.7
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its memory limit"
          action: "Backpressure starts at 75 %. Raise the limit, or find the largest users with rookery usage."
      - alert: RookeryQuotaNearlyFull
        expr: max without (instance, pod) (rookery_resource_usage / rookery_resource_limit or rookery_folder_usage / rookery_folder_quota) > 0.75
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.resource }} of {{ or $labels.folder \"the cluster\" }} is at {{ $value | humanizePercentage }} of its limit"
          action: "Find the largest users with rookery usage, then free some or raise the limit."
      - alert: RookeryIdentitySourceFailing
        # The gauge stays at 1 for up to 15 minutes after a single failed request.
        expr: max without (instance, pod) (rookery_identity_source_failing) == 1
        for: 20m
        labels: {severity: warning}
        annotations:
          summary: "Requests to the {{ $labels.kind }} {{ $labels.source }} fail"
          action: "Its clients may be unable to connect. See the error in rookery status."
      - alert: RookeryNothingCommits
        expr: rookery_raft_log_index - rookery_raft_applied_index > 1000
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is {{ $value }} entries behind its log"
          action: "Look at disks and network between the nodes: rookery cluster status shows the lag of each."
      - alert: RookeryElections
        expr: increase(rookery_raft_term[15m]) > 2
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has seen {{ $value }} elections in 15 minutes"
          action: "Check the nodes for overload, slow disks and an unstable network."
      - alert: RookeryLoginsRefused
        expr: >-
          rate(rookery_connects_refused_total[5m]) > 1
          and rate(rookery_connects_refused_total[5m]) > 0.2 * rate(rookery_connects_accepted_total[5m])
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses {{ $value | humanize }} logins per second"
          action: "Devices have wrong credentials, or somebody is guessing passwords. rookery refused lists clients and reasons."
      - alert: RookeryDevicesWentOffline
        # Against the registry's own usual share, since many fleets sleep. Small registries are too jumpy to judge.
        expr: >-
          max without (instance, pod) (rookery_registry_devices_online / rookery_registry_devices)
          < 0.7 * max without (instance, pod) (
            avg_over_time(rookery_registry_devices_online[1h] offset 15m)
            / avg_over_time(rookery_registry_devices[1h] offset 15m)
          )
          and max without (instance, pod) (avg_over_time(rookery_registry_devices_online[1h] offset 15m)) >= 10
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "only {{ $value | humanizePercentage }} of the devices of registry {{ $labels.registry }} are online, far fewer than in the last hour"
          action: "Run rookery refused to see rejected connections, or rookery device why NAME for one device."
      - alert: RookeryDevicesSilent
        # The limits of the status warning devices_silent. Every fleet has a few dead devices.
        expr: >-
          max without (instance, pod) (rookery_registry_devices_silent) >= 10
          and max without (instance, pod) (rookery_registry_devices_silent) * 20
          >= max without (instance, pod) (rookery_registry_devices)
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} devices of registry {{ $labels.registry }} have stopped publishing"
          action: "Run rookery device find --where silent to list them, and rookery device why NAME for one device."
      - alert: RookerySlowSubscribers
        expr: >-
          rate(rookery_messages_dropped_outbox_full_total[5m]) > 0
          or rate(rookery_sessions_closed_slow_total[5m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "subscribers of {{ $labels.instance }} do not keep up"
          action: "Run rookery session list --by-backlog. Add consumers, or raise limits.queue_messages_max."
      - alert: RookeryMessagesNotStored
        expr: increase(rookery_messages_not_stored_total[5m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} could not store {{ $value }} states or configurations"
          action: "A disk is full, memory is low, or a quota or fair share is used up. Run rookery status and rookery usage."
      - alert: RookeryQueuesDrop
        expr: increase(rookery_queue_dropped_total{reason=~"full|age"}[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "queues that {{ $labels.instance }} leads have dropped {{ $value | humanize }} messages ({{ $labels.reason }})"
          action: "rookery queue list or output list names the owners. Bring the client back, lift device_queue or backend_queue, or enlarge the disks."
      - alert: RookeryGroupFallsBehind
        expr: max without (instance, pod) (rookery_group_oldest_seconds) > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "a message has waited {{ $value | humanizeDuration }} for the shared subscription {{ $labels.group }}"
          action: "rookery group show {{ $labels.group }} says which members are offline or slow. Start them, or add more."
      # The output alerts take their names from rookery_output_info. topk picks one while nodes disagree after a rename.
      - alert: RookeryOutputFallsBehind
        expr: >-
          (max without (instance, pod) (rookery_output_oldest_age_seconds) > 300
          unless max without (instance, pod) (rookery_output_paused) == 1)
          * ignoring (owner, name) group_left (owner, name)
          topk without (owner, name) (1, max without (instance, pod) (rookery_output_info))
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "a message has waited {{ $value | humanizeDuration }} for the output {{ $labels.name }} of {{ $labels.owner }}"
          action: "rookery output list says why it is retrying; rookery output test {{ $labels.name }} checks the target."
      - alert: RookeryOutputFills
        expr: >-
          (max without (instance, pod) (rookery_output_fill_percent) >= 25 < 100)
          * ignoring (owner, name) group_left (owner, name)
          topk without (owner, name) (1, max without (instance, pod) (rookery_output_info))
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "the backlog of the output {{ $labels.name }} of {{ $labels.owner }} takes {{ $value }}% of its disk space"
          action: "rookery status estimates the time that is left. Fix the target or resume the output before it rejects messages."
      - alert: RookeryOutputFull
        expr: >-
          (max without (instance, pod) (rookery_output_fill_percent) >= 100)
          * ignoring (owner, name) group_left (owner, name)
          topk without (owner, name) (1, max without (instance, pod) (rookery_output_info))
        labels: {severity: critical}
        annotations:
          summary: "the output {{ $labels.name }} of {{ $labels.owner }} is full, and its messages are rejected"
          action: "Fix the target, resume the output or enlarge the disks. To drop the oldest messages instead, set the output's queue.bytes."
      - alert: RookeryOutputHasDeadLetters
        expr: >-
          (sum without (instance, pod) (rookery_output_dead_letters) > 0)
          * ignoring (owner, name) group_left (owner, name)
          topk without (owner, name) (1, max without (instance, pod) (rookery_output_info))
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the output {{ $labels.name }} of {{ $labels.owner }} has {{ $value | humanize }} dead letters"
          action: "rookery output dead list {{ $labels.name }} has their errors. Correct the output or its target, then retry or delete them."
      - alert: RookeryOutputDrops
        expr: >-
          (sum without (instance, pod, result) (increase(rookery_output_messages_total{result="dropped"}[10m])) > 0)
          * ignoring (owner, name) group_left (owner, name)
          topk without (owner, name) (1, max without (instance, pod) (rookery_output_info))
        labels: {severity: critical}
        annotations:
          summary: "the output {{ $labels.name }} of {{ $labels.owner }} has dropped about {{ $value | printf \"%.0f\" }} messages"
          action: "The messages are lost. Fix the target, and lift the output's queue limits or enlarge the disks."
      - alert: RookeryAlarmRuleProblem
        expr: >-
          (max without (instance, pod) (rookery_alarm_rule_problems) > 0)
          * ignoring (kind, owner, name) group_left (owner, name)
          topk without (owner, name) (1, max without (instance, pod) (rookery_output_info))
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the alarm rule {{ $labels.name }} of {{ $labels.owner }} is {{ $labels.kind }}, and may miss alarms"
          action: "rookery output get {{ $labels.name }} names the cause. Until it is removed, a device may have a fault without an alarm."
      - alert: RookeryRolloutHalted
        expr: max without (instance, pod) (rookery_rollouts_halted) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} rollouts have paused because devices failed or a quota is reached"
          action: "rookery status names them, and rookery rollout devices lists the failures. Then resume or cancel each rollout."
      - alert: RookeryPartitionsWithoutLeader
        expr: rookery_partitions_leaderless > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} hears no leader of {{ $value }} partitions"
          action: "Their queues and publishers are blocked. rookery partition list names the nodes that are missing."
      - alert: RookeryPartitionsUnderReplicated
        expr: rookery_partitions_under_replicated > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} knows of {{ $value }} partitions that lack a replica"
          action: "The loss of another node may stop them. Start or replace the nodes that rookery partition list names."
      - alert: RookeryPartitionLostData
        expr: rookery_partitions_with_data_loss > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions lost a majority of their replicas, and possibly messages"
          action: "rookery cluster status says what was lost. Clear the report with rookery partition acknowledge-loss."
      - alert: RookeryStorageUnhealthy
        expr: rookery_node_problems{kind=~"disk_full|disk_stalled|storage_failed|storage_damaged|replica_diverged"} > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} reports {{ $labels.kind }}"
          action: "rookery cluster status names the cause. Check the disk, and stop no other node until rookery cluster wait succeeds."
      - alert: RookeryDiskSlow
        expr: avg_over_time(rookery_node_problems{kind="disk_slow"}[10m]) > 0.5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "fsync on {{ $labels.instance }} is slow"
          action: "Check the disk, its IOPS limit and other processes that use it."
      - alert: RookeryPeerUnreachable
        expr: rookery_node_problems{kind="peer_unreachable"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot reach another node"
          action: "rookery cluster status names both nodes. Check the network between their peer ports."
      - alert: RookeryClockOffset
        expr: rookery_clock_offset_seconds >= 5
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.instance }} is {{ $value }} s away from the cluster time"
          action: "Fix NTP on this machine. A single node adopts the new time after 15 minutes."
      - alert: RookeryBackupsStopped
        # For nightly backups. The metric is absent until the first backup with --directory.
        expr: min without (instance, pod) (rookery_last_backup_age_seconds) > 36 * 3600
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The last scheduled backup is {{ $value | humanizeDuration }} old"
          action: "Check the log of the job that runs rookery backup create --directory, and its token and disk."
      - alert: RookeryBackupIncomplete
        expr: min without (instance, pod) (rookery_last_backup_incomplete) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The last scheduled backup lacks the sessions and queues"
          action: "The log of the backup job names the cause. Give the backups more room, or pass --queues=false."
      - alert: RookeryPartitionsFull
        expr: rookery_partitions_full > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions refuse new messages, because no majority of their replicas has disk space"
          action: "rookery cluster status names the nodes. Enlarge their volumes, or drain or purge the largest queues of rookery queue list."
      - alert: RookeryQueueDiskFillsUp
        expr: rookery_disk_free_bytes < 0.3 * rookery_disk_size_bytes and rookery_partitions > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "the disk of {{ $labels.instance }} is more than 70 % full"
          action: "Enlarge the volume before the node has no room for its replicas. rookery queue list shows the largest queues."
      - alert: RookeryQueuesNeedMoreNodes
        # Even the best node is slow, or short of space. A single bad node has its own alerts.
        expr: >-
          min by (namespace, job, service) (
            rate(rookery_queue_commit_seconds_sum[10m]) / (rate(rookery_queue_commit_seconds_count[10m]) > 1)
          ) > 0.1
          or max by (namespace, job, service) (
            rookery_disk_free_bytes / rookery_disk_size_bytes and rookery_queued_bytes > 0.01 * rookery_disk_size_bytes
          ) < 0.4
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "queue commits take over 100 ms on all nodes, or all disks with a backlog are over 60 % full"
          action: "Add storage nodes (voters.replicas in the chart), or give them more CPU and disk. Edge nodes store no queues."
      - alert: RookeryReplicaRebuilt
        # The second term covers a mismatch that is found before the first scrape of a process.
        expr: increase(rookery_replica_mismatches_total[1h]) > 0 or (rookery_replica_mismatches_total > 0 unless rookery_replica_mismatches_total offset 1h)
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "a replica on {{ $labels.instance }} differed from the majority and was rebuilt"
          action: "Check the node's disk and memory. rookery partition verify confirms the repair."
      - alert: RookeryReplicasConflict
        expr: rookery_replica_conflicts > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "the replicas of {{ $value }} partitions differ, and no version has a majority"
          action: "Nothing is repaired automatically. Start any stopped nodes, then run rookery partition verify."
      - alert: RookerySpoolGrows
        expr: rookery_spool_bytes > 16 * 1024 * 1024
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanize1024 }}B of stored messages and wills have not reached all partitions"
          action: "At 64 MiB stored messages are refused. rookery status names the largest user, and any stopped partition."
      - alert: RookeryConnectionsAtLimit
        expr: increase(rookery_connections_over_limit_total[5m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} closes new connections at its limit"
          action: "Add nodes, or raise limits.connections_max and LimitNOFILE."
      - alert: RookeryHandshakesEvicted
        expr: rate(rookery_tls_handshakes_evicted_total[5m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} closes slow TLS handshakes for newer ones"
          action: "A wave of reconnects, or an attack: rookery_connections_accepted_total says how many."
      - alert: RookeryCertificateExpires
        expr: rookery_tls_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "the certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          action: "Renew the secret or the files; the nodes reload them without a restart."
      - alert: RookeryCertificateChainExpires
        expr: >-
          rookery_tls_chain_expiry_timestamp_seconds - time() < 14 * 86400
          and rookery_tls_chain_expiry_timestamp_seconds < rookery_tls_certificate_expiry_timestamp_seconds
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "a CA certificate in the chain of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          action: "rookery status names the CA. Replace the chain in the secret or the file; no restart is needed."
      - alert: RookeryDeviceCertificatesExpire
        expr: >-
          max without (instance, pod) (rookery_registry_certificates_expiring) > 0
          and max without (instance, pod) (rookery_registry_rejects_expired_certificates) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the certificates of {{ $value }} devices of registry {{ $labels.registry }} expire soon or have expired"
          action: "rookery device find --where certificate_expiring lists the devices. Renew only those with a low certificate_expires_in_s: the others have a new certificate and must install it. Disable retired devices."
      - alert: RookeryCrlExpires
        expr: max without (instance, pod) (rookery_registry_crls_expiring) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "a certificate revocation list of registry {{ $labels.registry }} is outdated, or will be soon"
          action: "rookery status names the CA. Check the job that runs rookery registry authority revoke, and that the CA has published its next list. With an outdated list, the CA provisions no certificates."
      - alert: RookeryCaRevoked
        expr: max without (instance, pod) (rookery_registry_authorities_revoked) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "a CA of registry {{ $labels.registry }} is revoked, and its registered certificates still connect"
          action: "rookery status names the CA. If its key was stolen, run rookery registry authority lock-out. Otherwise remove the CA."
      - alert: RookeryStrictCaExpires
        expr: max without (instance, pod) (rookery_registry_authorities_expiring) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "a strict CA of registry {{ $labels.registry }} expires within 30 days, or has expired"
          action: "rookery status names the CA. Replace it with its renewed certificate, or remove it. An expired strict CA provisions no certificates."
      - alert: RookeryCertificateStale
        expr: rookery_tls_certificate_stale == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot use its new certificate and goes on with the old one"
          action: "The log says why; usually the key does not match the certificate."
      - alert: RookeryPanic
        expr: increase(rookery_connection_panics_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "a connection of {{ $labels.instance }} met a bug; nothing else was affected"
          action: "Please report it with the log line."
