//! Fault injection tests on clusters of real processes. [`workload`] drives clients, [`nemesis`] injects faults,
//! [`history`] records client events, [`checker`] verifies the guarantees, and [`scenarios`] holds the tests.
//! `ROOKERY_CLUSTER_NETWORK` is `netns` or `proxy`. The random run reads `ROOKERY_CLUSTER_SEED`,
//! `ROOKERY_CLUSTER_SECONDS` and `ROOKERY_CLUSTER_NODES`; the loops of subscriptions and of last wills read
//! `ROOKERY_CLUSTER_ITERATIONS`.
//!
//! # Which test attacks which promise
//!
//! The promises are those of docs/reference/guarantees.md.
//! `random_faults_break_no_promise` and `five_nodes_keep_the_promises`
//! apply all rules of the [`checker`] under overlapping faults. These tests aim at one promise:
//!
//! | Promise | Tests |
//! | --- | --- |
//! | SUBACK is a barrier | `subscribe_then_publish_on_another_node_misses_nothing`, `a_stored_message_is_seen_by_the_next_subscriber_on_another_node`, `a_retained_message_is_seen_by_the_next_subscriber_on_another_node` |
//! | PUBACK means delivered | `nothing_acknowledged_is_lost_when_the_leader_is_killed`, `a_rolling_restart_under_load_loses_nothing_acknowledged`, `stored_messages_and_monitoring_are_read_everywhere_also_without_their_writer` |
//! | QoS 0 is never duplicated | `order_is_kept_between_nodes_and_nothing_comes_twice`; `link::tests::model` in the package `cluster` |
//! | order | `order_is_kept_between_nodes_and_nothing_comes_twice` |
//! | the catalog is linearizable | `what_one_node_has_acknowledged_every_node_knows_at_once`, `credentials_just_created_on_another_node_are_accepted`, `without_a_quorum_only_stale_reads_succeed`, `a_full_disk_on_one_node_stops_nothing_and_loses_nothing` |
//! | QoS 2 arrives once | `with_qos_2_each_message_comes_once_although_the_link_breaks`, `with_qos_2_each_message_comes_once_although_the_link_is_silent_for_a_moment`, `exchanges_go_on_when_another_node_takes_over_at_each_step`, `exchanges_go_on_when_their_node_is_killed_at_each_step` |
//! | a group gets each message | `a_clean_group_on_three_nodes_gets_each_message_once`, `the_share_of_a_silent_or_leaving_clean_member_goes_to_other_nodes`, `a_persistent_group_loses_nothing_when_the_node_of_a_member_is_killed` |
//! | one session per identifier | `a_newer_session_ends_the_older_one_on_another_node`, `takeover_war_over_two_nodes_ends_with_one_session` |
//! | offline never follows online | `a_will_precedes_messages_from_the_reconnected_client` |
//! | a will comes once | `wills_come_once_when_their_node_dies` |
//! | a persistent session loses nothing | `pubacks_resume_when_a_leader_of_partitions_is_killed`, `a_backlog_survives_when_all_nodes_are_killed`, `a_backlog_of_one_node_spreads_to_three_and_outlives_the_first`, `a_wiped_node_is_rebuilt_and_keeps_the_backlog_when_the_others_leave`, `replicas_and_leaders_spread_over_five_nodes_and_return_to_three`, `the_replicas_of_a_node_that_stays_away_are_rebuilt_and_it_gets_its_share_again` |
//! | what is left after a disaster goes on | `a_recovered_cluster_keeps_the_queues_of_its_node`, `an_operator_recovers_partitions_without_a_majority_from_surviving_replicas`, `a_backup_with_queues_is_read_from_all_leaders_and_restored_on_one_node` |
//! | a queue repeats only what is unacknowledged | `only_what_is_unacknowledged_is_repeated_on_the_next_node` |
//! | a brief wake gets its backlog | `workload::wakers` in `random_faults_break_no_promise`; `tests/habits` |
//! | clients wait for the next leader | `clients_wait_for_the_next_leader`, `others_go_on_when_the_leader_is_killed_and_writes_resume` |
//! | rights and revocation | `revocation_ends_sessions_on_every_node`, `a_rule_that_goes_and_comes_back_counts_on_every_node` |
//! | a minority is fenced | `a_cut_off_follower_is_fenced`, `a_cut_off_leader_is_fenced`, `a_link_that_is_broken_one_way_counts_as_broken`, `of_two_nodes_that_cannot_reach_each_other_one_steps_back`, `a_node_that_slept_acknowledges_nothing_stale`; `liveness::simulation` in the package `cluster` |
//! | a slow link never stops replication | `scenarios::slow_links` |
//! | one sick node harms nothing else | `one_sick_node_harms_nothing_else`, `a_leader_whose_data_directory_hangs_is_replaced_and_stays_alive`, `followers_depose_a_slow_or_unreachable_leader` |
//! | faults make no healthy device silent | `workload::silence` in `random_faults_break_no_promise` and `one_sick_node_harms_nothing_else` |
//! | memory is bounded | `hostile` in `tests/mqtt` |

mod checker;
mod history;
mod nemesis;
mod scenarios;
mod workload;

use rookery_harness::paths::binary;
