//! Commands, twins, search, onboarding and credentials as their users meet them: real nodes, REST and Paho. The cases
//! are written in Python; `run.py` says how to run one without cargo.

use rookery_harness::cases;

cases!(startup {
    a_failed_start_changes_nothing,
    a_restart_loop_expires_nothing,
    sessions_expire_between_frequent_restarts,
    readiness_needs_listeners_but_no_quorum,
    errors_name_the_confinement_only_under_systemd,
    the_local_cli_trusts_its_node,
    the_cli_suggests_pinning_a_legacy_certificate,
    a_full_disk_blocks_neither_start_nor_renewal,
});

cases!(commands {
    waiting_sent_delivered,
    deadline,
    key,
    cancel,
    replies,
    failure_before_the_puback,
    replies_that_do_not_count,
    idempotency_key,
    limits,
    quota_of_a_device,
    quota_of_bytes,
    statuses_of_a_full_mailbox_are_kept,
    key_on_a_dead_connection,
    cancel_while_sent,
    maximum_of_attempts,
    why_names_a_reboot_loop,
    rejected_by_the_device,
    lifecycle_event,
    outputs_get_commands_and_replies,
    why_names_the_missing_subscription,
    why_names_a_command_that_is_too_large,
    deleting_a_device,
    restart,
    backup_and_restore,
});

cases!(slow_links {
    nothing_is_written_after_its_deadline,
    a_closing_connection_returns_its_commands,
    neither_messages_nor_commands_starve,
});

cases!(topic_aliases { only_clients_that_never_resend_get_aliases });

cases!(waiting { calls_and_long_polls_leave_room, live_views_and_traces_leave_room });

cases!(delivery {
    order,
    repeated_without_puback,
    repeated_after_a_takeover,
    never_in_the_queue_of_a_session,
    subscription_with_qos_0,
    receive_maximum,
    maximum_packet_size,
    newest_connection,
    me_and_aliases,
    one_without_a_match_delays_no_other,
    watching,
});

cases!(applications {
    nothing_without_a_rule,
    an_application_is_no_target,
    forbidden_and_absent_devices_look_alike,
    a_sale_on_three_nodes,
    events_about_devices_reach_their_owner,
    permissions_apply_before_the_limit_of_stored_messages,
    limits_of_users_and_services,
    what_an_application_publishes,
    last_wills_and_retained_messages_with_client_ids,
    nobody_takes_the_place_of_a_service,
    invalid_rules_and_warnings,
    explanations,
    fleet_files_exports_and_backups,
    the_previous_cli_keeps_restrictions,
    no_change_in_an_older_format,
});

cases!(owners {
    presence_on_three_nodes,
    pending_settings_need_a_rule,
    why_gives_the_reason_for_a_denial,
    a_customer_raises_no_warning,
    search_by_subject,
});

cases!(random_permissions { usual_thresholds, tiny_thresholds, imports_behave_as_mosquitto });

cases!(silent_after { through_the_api, restart_and_restore, the_previous_cli_keeps_the_setting });

cases!(mailbox { by_mqtt_and_api, what_passes_as_before, full });

cases!(wakes {
    an_idle_queue_costs_no_commit_and_misses_nothing,
    a_reconnect_keeps_the_routes_of_other_devices
});

cases!(refusals {
    quota_disconnects_once,
    new_messages_over_quota_are_never_acknowledged,
    a_backlog_drops_no_state,
    a_fair_share_takes_a_small_update,
    accepted_messages_are_acknowledged_first,
    reason_strings,
    bursts,
});

cases!(receivers { home_assistant, subscription_limits, expiry, random_client_ids });

cases!(firmware {
    embedded_tls_libraries,
    record_sizes,
    failed_handshakes_are_listed,
    slow_handshakes_give_way,
    rsa_beside_ecdsa,
    one_server_key_per_cluster,
    generated_client_certificates,
    sleeping_and_dead_modems,
});

cases!(diagnosis { a_disconnect_is_not_a_node_failure });

cases!(examples { arduino_sketch });

cases!(mass_disconnects { a_killed_node, a_revoked_password, reset_connections });

cases!(faults {
    no_promise_is_broken,
    the_checker_finds_broken_promises,
    calls_arrive_at_most_once_and_never_after_not_sent,
});
cases!(calls {
    outcomes,
    long_replies_retries_and_operators,
    a_retry_on_another_node_gets_the_reply,
    a_fleet_sends_long_replies_at_once,
});
cases!(support {
    only_the_allowed_commands,
    the_setting_and_the_roles_are_stored,
    format_11_is_held,
    a_key_belongs_to_one_request,
    finished_calls_have_an_outcome,
    replies_and_keys_across_an_election,
    reads_are_merged_and_kept_apart,
    an_audit_reader_sees_its_folders,
    every_path_has_latency_samples,
});
cases!(marked_secrets { appear_only_where_the_manual_says });
cases!(resends { nobody_gets_stuck });

cases!(queues {
    qos_2_after_a_reboot,
    one_open_message_stops_nothing,
    resubscribing_keeps_the_backlog,
    acknowledged_messages_do_not_count,
    expired_messages_go_first,
    a_short_burst_is_not_dropped,
    dropped_stored_values_come_again,
    large_messages_go_to_a_member_that_takes_them,
    pubrel_only_for_qos_2,
    unknown_pubrec,
    ignored_pubrel,
    qos_2_window,
    poison_message,
    pinned_queues_move_on,
});

cases!(accounting { one_node, three_nodes });

cases!(twins {
    merge_patches,
    difference,
    a_sleeping_device_comes_into_sync,
    digits,
    parts,
    if_version,
    replace_and_no_object,
    an_ineffective_patch_publishes_nothing,
    documents_are_text_in_grpc,
    concurrent_patches,
});

cases!(resend {
    one_device,
    many_devices,
    a_rollout_is_not_disturbed,
    a_newer_config_is_never_overtaken,
    live_messages_pass_50000_children,
});

cases!(history { usage_shows_finished_rollouts_and_commands });

cases!(rollouts {
    waves_and_approval,
    firmware_that_dies_never_passes_the_first_wave,
    failures_retry_and_rollback,
    every_reason,
    sleepers_neither_fill_a_wave_nor_time_out,
    a_late_sleeper_is_never_downgraded,
    commands_for_unmodified_firmware,
    bad_files_start_nothing,
    roles_folders_and_audit,
    the_quota_pauses,
    restart_and_restore,
});

cases!(rollout_safety {
    the_examples_of_the_manual,
    a_late_failure_keeps_the_next_wave_closed,
    removing_a_key_respects_the_waves,
    an_early_wave_is_a_sample,
    twin_set_overrides_a_rollout,
    a_rollback_reaches_disabled_devices,
    doing_nothing_is_not_a_silent_success,
});

cases!(rollbacks {
    a_running_rollout_and_its_continuation,
    a_device_that_keeps_bad_values_fails_the_command,
    a_rollback_overtakes_slow_previews,
    previous_values_survive_a_restore,
    only_a_named_wave_is_approved,
    a_rollout_from_a_held_format,
    nodes_are_killed,
});

cases!(bulk_changes {
    patches_and_commands,
    a_dry_run_changes_nothing,
    a_command_waits_for_nothing,
    order_and_keys_as_for_single_commands,
    many_pieces_and_their_cancellation,
    a_full_quota_defers_devices,
    a_patch_overtakes_older_rollouts,
    a_partial_override_is_not_a_success,
    deferred_commands_keep_their_order,
    a_paused_command_stays_unsent,
    a_command_replaces_or_names_older_rollouts,
});

cases!(recent {
    contract,
    only_readers_of_the_folder_and_only_devices,
    the_setting,
    format_11_keeps_nothing_and_the_switch_turns_nothing_on,
    rejections,
    floods,
    only_what_is_written_is_listed,
    children_have_what_their_output_publishes,
    crashes_damage_and_restores_leave_a_gap,
    three_nodes,
    a_dead_device_survives_a_rolling_restart,
    a_dead_device_survives_beside_100_000_chatty_ones,
});

cases!(large_rollouts {
    a_thousand_devices_half_asleep,
    leaders_are_killed,
    boot_loops_and_hangs_never_pass_the_first_wave,
    restarting_each_node_fails_no_device,
});

cases!(search {
    variables,
    sees_every_acknowledged_change,
    count_by,
    a_thousand_values_are_counted,
    errors,
    missing_and_unreadable_states,
    long_numbers,
    pages_and_orders,
    out_of_time,
    viewers_do_not_see_twins,
    imported_labels,
    deep_nesting,
});

cases!(paging {
    every_listing_while_entries_change,
    totals_and_errors,
    a_token_grants_no_access,
    beside_the_previous_release,
});

cases!(silence {
    a_device_that_only_pings_is_silent_until_it_reports,
    a_graceful_stop_keeps_the_last_report,
    an_idle_node_writes_only_while_a_threshold_is_set,
    full_queues_mark_no_healthy_device,
    an_old_backup_marks_no_healthy_device,
    a_mark_survives_a_restart_and_a_backup,
    a_rolling_restart_marks_only_the_dead_device,
    a_node_that_cannot_flush_stops_the_clock,
});

cases!(last_reports {
    a_quiet_device_is_found_without_a_threshold,
    thresholds_and_disabled_devices,
    bulk_changes_select_by_them,
});

cases!(onboarding {
    created,
    listed,
    name_taken,
    dates_and_names,
    forged_issuer_name,
    kinds_of_certificates,
    intermediate,
    renewal,
    blocked_and_unblocked,
    a_removed_certificate_does_not_return_elsewhere,
    rate,
    quota,
    two_nodes_at_once,
    fleet_file_and_prune,
    removing_an_authority,
    who_may_add,
    what_may_be_added,
    restart_and_restore,
});

cases!(registered_certificates {
    advice_without_the_option,
    renewal,
    what_is_not_a_renewal,
    option_in_fleet_files,
    chain_in_any_order,
    chain_without_one_leaf,
});

cases!(revocation {
    on_every_node_and_in_every_registry,
    clients_that_connect_meanwhile,
    a_list_that_arrives_in_a_snapshot,
    a_registered_certificate_whose_signature_cannot_be_verified,
    a_certificate_that_is_known_only_by_its_digest,
    old_lists_and_holds,
    in_a_protected_context,
    an_export_carries_revocations,
    two_cas_with_one_subject,
    only_a_global_admin_undoes_a_revocation,
    an_outdated_list_locks_out_no_registered_device,
    rejected_files_store_nothing,
    a_large_list,
});

cases!(ca_lifecycle {
    a_stolen_key,
    a_revoked_ca_in_any_order_and_registry,
    a_lock_out_on_every_node_spares_the_next_key,
    links_and_lock_outs_outlast_their_cas,
    a_change_of_keys,
    namesakes_from_format_10,
    decisions_in_fleet_files_and_requests,
    delta_lists_and_schedules,
    the_manuals_signer,
});

cases!(revocation_tools {
    openssl,
    easy_rsa,
    cfssl,
    vault_revokes_an_intermediate,
    vault_changes_its_key,
    vault_publishes_a_delta_list,
    a_strict_ca_admits_what_mosquitto_admits,
});

cases!(defaults {
    new_omitted_stated_and_exported,
    rules_are_checked_with_the_resulting_setting,
    why_names_a_missing_dollar,
    stored_in_format_10,
    header_values_are_hidden,
});

cases!(certificate_checks {
    a_rejected_certificate_replaces_nothing,
    warnings_about_the_ca,
    in_fleet_files,
    the_previous_cli_keeps_both_settings,
    connections_close_at_expiry,
});

cases!(algorithms {
    provisioning_and_revocation,
    device_keys,
    tokens_of_a_short_rsa_key,
    server_keys,
    webhook_certificates,
    key_exchange,
});

cases!(factories {
    name_fields_and_patterns,
    invalid_and_changed_rules,
    another_machine_is_no_renewal,
    a_new_host_name_is_a_renewal,
    the_same_key_is_a_renewal,
    string_types,
    the_cause_of_a_refusal_is_named,
    an_older_export_does_not_undo_a_renewal,
    expired_certificates,
});

cases!(status {
    full_mailboxes_and_exit_codes,
    stray_bytes,
    stalls_and_drops,
    dropped_publishes,
    lost_qos_0_messages,
    system_topics,
    quotas,
    rejected_subscriptions_across_nodes_and_folders,
    busy_threads,
});

cases!(expiry { announced_before_the_lockout });

cases!(credentials {
    details_and_last_use,
    which_end_soon,
    disable_and_enable,
    disabled_in_a_fleet_file,
    tokens,
});

cases!(passwords { only_generated_passwords_get_a_fast_hash, overload });

cases!(folders { twins_and_commands, authorities_and_certificates, search_and_counts, history, reused_id });

cases!(reader {
    every_method,
    only_its_folder,
    live_views_consume_nothing,
    command_line,
    the_role_is_stored,
    the_previous_cli_gains_nothing,
});

cases!(backlogs {
    a_full_output_rejects_only_its_messages,
    a_full_output_stops_neither_alarms_nor_replies,
    a_review_knows_that_a_state_was_rejected,
    an_age_limit_holds_up_nobody,
    a_stored_age_limit_stays_unlimited,
    a_forgotten_session_gives_way,
    stored_messages_obey_the_disk_reserve,
    lower_limits_need_discard,
    old_defaults_become_auto,
});

cases!(sharing {
    noisy_neighbor,
    memory_below_the_quotas,
    peer_low_on_memory,
    folder_quotas,
    who_may_see_and_set,
    deleted_spaces_leave_no_metrics,
    three_nodes
});

cases!(budget {
    full_catalog_passes_messages_and_deletions,
    waiting_publisher_pings_leaves_and_returns,
    waiting_uploads_outlast_their_keep_alive_leave_and_return,
    small_messages_behind_lagging_subscribers_ping_leave_and_return,
    slow_subscribers_delay_only_their_own_tenant_and_status_names_them,
    backlog_of_a_shared_subscription_waits_on_disk,
    a_low_total_leaves_slow_subscribers_the_kernels_buffers,
    states_and_queues_wait_but_are_complete,
    other_clients_are_read_during_a_long_burst,
    a_full_node_pauses_one_tenant_on_its_peers,
    long_burst_for_persistent_sessions_that_acknowledge_late,
    random_pressure,
    long_random_pressure,
});

cases!(memory { replacements_and_retained_messages, burst_beside_stalled_senders });

cases!(memory_bounds {
    sockets_count_unless_the_limit_is_configured,
    deep_filters_and_shared_subscriptions_are_in_the_breakdown,
    simultaneous_listings_stay_within_the_limit,
    ignored_messages_are_resent_when_memory_is_short,
});

cases!(new_subscribers { states_exceed_the_queue, monitoring_of_many_devices, states_of_a_large_fleet });

cases!(spool { a_retained_feed_is_paced_and_arrives_whole, the_last_write_wins_on_whichever_node_it_waits });

cases!(tracing {
    outcome_of_each_publish,
    rejections_after_the_packet,
    messages_above_the_maximum_packet_size,
    access_and_credentials,
    a_flood_is_counted,
    publishers_across_nodes,
    console_finds_the_flooding_device,
});
