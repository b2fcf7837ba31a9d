//! External identities, tested with real nodes and a real OpenID provider on loopback. The cases are written in Python;
//! `run.py` explains how to run one without cargo.

use rookery_harness::cases;

// Issuers and authenticators as resources.
cases!(console_resources { edit_test_and_delete });
cases!(resources {
    fleet_files,
    errors_in_files,
    invalid_settings,
    only_global_admins,
    commands,
    secrets_restart_and_restore,
    replicated,
});

// Single sign-on.
cases!(console_login { through_a_load_balancer });
cases!(login { device_flow, in_a_context, roles_and_audit, reader_role, issuer_changes, expiry });
cases!(login_refusals { invalid_responses, invalid_id_tokens, unhealthy_issuer });

// Authentication of MQTT clients.
cases!(tokens {
    paho_and_mqttjs_connect,
    each_rejection_has_its_reason,
    claims_become_labels,
    exports_omit_copied_labels,
    devices_keep_their_owner,
    expiry_closes_the_connection,
    removing_a_binding_closes_its_connections,
    rotation_and_an_outage_lock_nobody_out,
    a_broken_issuer_keeps_its_keys,
});
cases!(http_authentication {
    responses_decide,
    only_the_same_request_is_cached,
    a_service_checks_tokens_until_their_issuer_has_a_binding,
    wrong_passwords_wait_behind_other_addresses,
    a_hanging_service_delays_no_other_client,
});
cases!(anonymous {
    only_unknown_usernames,
    a_new_device_on_a_lagging_node,
    a_name_as_the_username,
    nodes_that_differ,
    pages_of_listed_origins
});
cases!(emqx { ignored_fields_are_named, the_manual_page });
cases!(imported_hashes { export_and_backup, a_repeated_import_disconnects_only_changed_users });
cases!(existing_credentials { shared_secret, omitted_claims, version_1_server_certificate, status_only });
cases!(session_claims {
    live_and_retained_messages,
    queues_and_last_wills,
    shared_subscriptions,
    reassigned_messages,
    other_credentials,
});
cases!(topic_lists {
    an_owner_shares_a_device_with_a_guest,
    each_connection_has_its_own_list,
    shared_subscriptions,
    retained_messages_and_backups,
    doubtful_lists_are_rejected,
    commands_explain_lists,
    an_authenticator_lists_topics,
    invalid_settings,
});
cases!(applications {
    a_source_admits_only_its_own_type,
    only_labels_of_the_operator_meet_a_condition,
    new_users_do_not_use_up_the_rate_of_devices,
    an_authenticator_keeps_its_type,
});
cases!(console_tutorial { owners_and_their_lamps });
cases!(folders { colliding_names_and_ids, ambiguous_references });

// Compatibility with providers.
cases!(provider_setups { audiences, static_keys, discovery_url_and_withdrawn_keys, logins });
cases!(keycloak { logins_tokens_and_rotation });
