//! Outputs as their users run them: real nodes, fleet files and commands, with a web service, PostgreSQL and Mosquitto
//! as targets. The cases are written in Python; `run.py` says how to run one without cargo.

mod python;

use python::{cases, every_target};

every_target!(web);
every_target!(postgres);
every_target!(mosquitto);

cases!(web_conformance in conformance { brief_conditions(web) });
cases!(postgres_conformance in conformance { brief_conditions(postgres) });
cases!(mosquitto_conformance in conformance { brief_conditions(mosquitto) });

cases!(refusals in refusals {
    items_continue,
    retry_after_holds_all_batches,
    search_delays_no_other_publisher,
    influx_names_its_invalid_lines,
});
cases!(containment in containment { invalid_answers, records_count_as_memory, large_messages_of_many_outputs_fit_a_small_node });
cases!(borrowing in borrowing { beside_idle_outputs, from_a_target_that_is_down });
cases!(kafka_leaders in kafka_leaders {
    unreachable_leader,
    bootstrap_broker_is_retired,
    all_known_brokers_are_replaced,
    connections_outlive_a_refresh,
    sasl_session_expires,
});
cases!(kafka_settings in kafka_settings {
    unsupported_compression,
    timestamp_is_too_old,
    broker_namespace_is_keyed_by_client_id,
});
cases!(connecting in connecting { pinned_certificates, oauth, proxy, secret_url });
cases!(identity_connections in identity_connections { proxy_and_plain_http });

cases!(tables in tables {
    unique_keys(postgres),
    unusual_tables(postgres),
    statement_exceeds_limit(postgres),
    trigger_refuses_rows(postgres),
    url_parameters(postgres),
});

cases!(webhooks in webhooks {
    signatures,
    format_json,
    raw_and_lines,
    requests_can_be_answered,
    format_trigger,
    stream_export,
    of_a_broker,
    expressions,
    answers,
    halving,
    unclear_answers,
    outage_after_a_hiccup,
    silent_target,
    client_certificate,
    stored_and_unacknowledged_messages,
});

cases!(operating in operating {
    create_and_list,
    preview,
    queues_of_sessions,
    mistakes_in_files,
    pause_and_resume,
    dead_letters,
    delete_and_prune,
    full_queue,
    export_and_apply,
});

cases!(skipping in skipping {
    during_a_pause,
    during_a_request,
    in_doubt_during_a_pause,
    in_doubt_during_a_request,
    after_the_last_attempt,
});

cases!(exactly_once in exactly_once {
    lost_answer(postgres),
    failing_cluster(postgres),
    restored_backup(postgres),
    restored_disk(postgres),
    retried_dead_letter(postgres),
    missing_table(postgres),
    awkward_payloads(postgres),
});

cases!(alarm_batches in alarm_batches {
    first_message_of_a_device_from_another_node,
    a_paused_or_lagging_rule_delays_no_other,
});

cases!(alarm_faults in alarm_faults { closed_before_the_deadline, unchanging_messages_write_nothing });

cases!(lifecycle in lifecycle {
    of_one_device,
    who_hears,
    node_lost,
});

cases!(access in access {
    inner_addresses,
    allowed_networks,
    roles,
    secret_stays_with_its_address,
    secrets_are_never_shown(postgres),
});

cases!(bridge in bridge {
    both_ways(mosquitto),
    remote_keeps_commands(mosquitto),
    remote_without_mqtt_5(mosquitto),
    shared_subscription(mosquitto),
    overlap_needs_mqtt_5(mosquitto),
    same_topics_both_ways(mosquitto),
    both_ways_from_a_cluster(mosquitto),
    from_a_cluster(mosquitto),
    two_rookeries,
});

cases!(bridge_replies in bridge_replies { copied_properties(mosquitto), ring_with_fields });
cases!(bridge_filters in bridge_filters { widened_filter(mosquitto) });

cases!(children in children { who_may_report, bad_records_and_backlogs, backlogs_over_the_quota });
cases!(merging in merging { partial_reports, ignored_names, renamed_child });
cases!(republish in republish { topics_and_loops, configs, unroutable_records, deleted_devices });
cases!(alarms in alarms { contract });
cases!(alarm_readings in alarm_readings { contract });
cases!(alarm_handling in alarm_handling { contract, recipes });
cases!(alarm_watch in alarm_watch { equals_the_list });
cases!(alertmanager in alertmanager { requests });
cases!(gateway_recipes in gateway_recipes { as_printed, retained_copies });

cases!(recipes in recipes {
    webhook_when_silent,
    edge_to_centre,
    tasmota_rollout,
});

cases!(payloads in payloads {
    recipes_fill_tables(postgres),
    client_id_on_every_path,
    expensive_search,
    flawed_expressions,
    settings_that_can_never_work,
    draft_is_checked_like_a_saved_output,
});

cases!(editor in editor {
    create_with_preview_and_test(postgres),
    edit_on_a_phone_in_russian,
    saving_changes_nothing_by_itself,
});

cases!(tutorials in tutorials { in_reading_order, cluster_on_one_machine });
