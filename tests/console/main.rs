//! The console: in a real browser on a real node, and its files as texts.

mod files;

use std::sync::OnceLock;

use rookery_harness::cluster::{Cluster, Options, network::Way};
use rookery_harness::paths::{binary, repository};
use rookery_harness::{node::Node, script};
use serde_json::json;

fn node() -> &'static Node {
    static NODE: OnceLock<Node> = OnceLock::new();
    NODE.get_or_init(|| Node::start(binary()))
}

/// Runs a case of `cases.py`.
fn run(case: &str, node: &Node) {
    run_of("cases.py", case, node);
}

fn run_of(file: &str, case: &str, node: &Node) {
    let root = repository();
    let plan = json!({
        "url": format!("https://localhost:{}", node.address("api").port()),
        "token": node.admin_token(),
        "ca": node.ca_path(),
        "program": binary(),
        "mqtts": node.address("mqtts").port(),
    });
    script::run_python(root, &root.join("tests/console").join(file), &[case], &plan);
}

/// Runs a case that starts its own node.
fn run_standalone(file: &str, case: &str) {
    let root = repository();
    script::run_python(
        root,
        &root.join("tests/console").join(file),
        &[case],
        &json!({ "program": binary() }),
    );
}

#[test]
fn from_signing_in_to_the_first_message() {
    run("first_message", &Node::start(binary()));
}

#[test]
fn names_never_become_markup() {
    run("hostile_names", node());
}

#[test]
fn a_token_ends_while_the_page_is_open() {
    run("revoked_token", node());
}

#[test]
fn everything_by_keyboard() {
    run("by_keyboard", node());
}

#[test]
fn every_page_in_both_languages() {
    run("every_page", node());
}

#[test]
fn every_page_with_3000_devices_and_a_frozen_node() {
    run_standalone("tour.py", "large_fleet");
}

#[test]
fn each_page_opens() {
    run_standalone("tour.py", "each_page_once");
}

#[test]
fn axe_finds_nothing_in_either_theme() {
    run_standalone("tour.py", "accessibility");
}

#[test]
fn the_console_tells_the_truth_and_does_each_thing_once() {
    run_standalone("truth.py", "scenes");
}

#[test]
fn support_staff_and_audit_readers_get_only_their_part() {
    run_standalone("support.py", "scenes");
}

#[test]
fn axe_finds_nothing_in_dialogs_and_errors() {
    run_standalone("truth.py", "accessibility");
}

#[test]
fn actions_remedies_and_figures_match_what_is_on_screen() {
    run_standalone("on_screen.py", "scenes");
}

#[test]
fn axe_finds_nothing_in_remedies_and_warnings() {
    run_standalone("on_screen.py", "accessibility");
}

#[test]
fn a_fenced_node_has_no_sessions_and_a_restarted_one_no_event_times() {
    run_standalone("on_screen.py", "fenced_and_restarted");
}

#[test]
fn every_proposed_remedy_lets_its_client_connect() {
    run_standalone("remedies.py", "random_histories");
}

#[test]
fn a_rollback_restores_previous_values() {
    run_standalone("rollbacks.py", "previous_values");
}

#[test]
fn a_rollback_asks_for_missing_values() {
    run_standalone("rollbacks.py", "missing_values");
}

#[test]
fn axe_finds_nothing_in_rollbacks() {
    run_standalone("rollbacks.py", "accessibility");
}

#[test]
fn a_rollout_and_a_live_view_survive_the_loss_of_a_node() {
    run_standalone("truth.py", "node_loss");
}

#[test]
fn an_open_page_stays_current_or_says_why_not() {
    run_standalone("open_tabs.py", "stays_current");
}

#[test]
fn links_search_and_new_tabs_lead_somewhere() {
    run_standalone("open_tabs.py", "no_dead_ends");
}

#[test]
fn pages_and_dialogs_name_the_cluster_and_the_folder() {
    run_standalone("orientation.py", "cluster_and_folders");
}

#[test]
fn a_search_finds_what_people_mean() {
    run_standalone("orientation.py", "searches");
}

#[test]
fn a_search_that_needs_several_calls() {
    run_standalone("long_searches.py", "lists_and_counts");
}

#[test]
fn an_uneven_cluster_is_rebalanced() {
    run_standalone("orientation.py", "rebalance");
}

#[test]
fn configs_are_resent_to_a_selection_and_a_child_warns_of_a_rename() {
    run_standalone("gateways.py", "resend_and_rename");
}

#[test]
fn a_list_of_many_pages() {
    run("long_list", node());
}

#[test]
fn a_refused_client_becomes_a_device() {
    run("refused_client", node());
}

#[test]
fn messages_as_they_come() {
    run("live_messages", node());
}

#[test]
fn an_edit_changes_what_was_edited_and_a_command_says_what_became_of_it() {
    run("edits_and_commands", node());
}

#[test]
fn without_a_majority_nothing_is_claimed() {
    let cluster = Cluster::start(binary(), Options::three(Way::of_choice()));
    cluster.run(0, &["registry", "create", "plant"]);
    cluster.run(0, &["device", "create", "pump", "--registry", "plant"]);
    cluster.kill(1);
    cluster.kill(2);
    cluster.wait_until("the last node is fenced", || !cluster.is_ready(0));
    run("without_majority", &cluster.node(0));
}

#[test]
fn a_dead_node_is_one_problem_and_connections_count_without_devices() {
    let cluster = Cluster::start(binary(), Options::three(Way::of_choice()));
    cluster.kill(1);
    cluster.run(0, &["registry", "create", "after-the-election"]);
    cluster.wait_until_ready(0);
    run_of("cluster.py", "", &cluster.node(0));
}

#[test]
fn what_waits_for_a_sleeping_device() {
    run("sleeping_device", node());
}

#[test]
fn a_group_with_its_members_and_what_waits() {
    run("group_of_workers", &Node::start(binary()));
}

#[test]
fn an_output_with_its_troubles_and_dead_letters() {
    run("output_to_a_hook", &Node::start(binary()));
}

#[test]
fn a_device_is_onboarded_read_configured_and_commanded() {
    run_of("fleet.py", "life_of_a_device", &Node::start(binary()));
}

#[test]
fn devices_are_imported_selected_exported_and_audited() {
    run_of("fleet.py", "many_devices", &Node::start(binary()));
}

#[test]
fn all_folders_are_listed_and_an_import_keeps_usernames() {
    run_of("fleet.py", "folders_and_usernames", &Node::start(binary()));
}

#[test]
fn an_import_rejects_oversized_and_invalid_files() {
    run_of("fleet.py", "csv_limits", node());
}

#[test]
fn an_import_warns_of_a_deleted_device() {
    run_of("fleet.py", "import_of_a_deleted_device", &Node::start(binary()));
}

#[test]
fn charts_and_trees_by_keyboard_in_russian() {
    run_of("fleet.py", "charts_and_trees", &Node::start(binary()));
}

#[test]
fn a_chosen_username_custom_topics_and_readings_before_discovery() {
    run_of("fleet.py", "custom_topics", &Node::start(binary()));
}

#[test]
fn usage_is_shown_and_quotas_are_edited() {
    run_of("fleet.py", "usage_and_quotas", &Node::start(binary()));
}

#[test]
fn a_user_is_created_and_its_permissions_are_explained() {
    run_of("applications.py", "", &Node::start(binary()));
}

#[test]
fn silent_devices_are_counted_filtered_and_labeled() {
    run_of("silent_devices.py", "", &Node::start(binary()));
}

#[test]
fn recent_messages_fill_the_list_and_the_chart() {
    run_of("recent.py", "", &Node::start(binary()));
}

#[test]
fn certificate_rules_and_warnings() {
    run_of("fleet.py", "certificate_rules_and_warnings", &Node::start(binary()));
}

#[test]
fn a_search_becomes_a_rollout_that_pauses_and_finishes() {
    run_of("rollouts.py", "from_search_to_done", &Node::start(binary()));
}

#[test]
fn a_rollout_is_started_and_canceled_on_a_phone() {
    run_of("rollouts.py", "command_on_a_phone", &Node::start(binary()));
}

#[test]
fn a_click_survives_a_poll() {
    run_of("presses.py", "held_button", node());
}

#[test]
fn a_role_in_one_folder() {
    run("contractor", node());
}

#[test]
fn a_viewer_is_offered_what_viewers_may_do() {
    run("viewer", node());
}

#[test]
fn a_reader_sees_payloads_and_no_button_that_changes_anything() {
    run_of("reader.py", "", &Node::start(binary()));
}

#[test]
fn controls_follow_the_role_in_the_folder_of_each_resource() {
    run_of("folder_roles.py", "", &Node::start(binary()));
}

#[test]
fn an_offline_device_for_each_reason() {
    let root = repository();
    script::run_python(root, &root.join("tests/console/offline.py"), &[], &json!({ "program": binary() }));
}

#[test]
fn mqttjs_in_a_page_of_another_site() {
    run("mqttjs", node());
}
