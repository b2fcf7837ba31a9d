//! Damaged files and full disks on real nodes. The cases are written in Python; `run.py` says how to run one alone.

use rookery_harness::cases;

cases!(matrix {
    one_node_emptied,
    one_node_truncated,
    one_node_bit_flipped,
    one_node_deleted,
    three_nodes_emptied,
    three_nodes_truncated,
    three_nodes_bit_flipped,
    three_nodes_deleted,
});

cases!(directories { written_by_the_previous_release, deleted_on_a_single_node });

cases!(first_start {
    killed_at_every_step,
    power_cut_at_every_step,
    directories_and_audit_records_are_synced
});

cases!(migration { power_cut_at_every_step, power_cut_at_every_step_of_a_restore, full_disk });

cases!(catalog { damaged_record, damaged_header_and_snapshot, recovery_killed_at_every_step });

cases!(lagging { a_snapshot_hides_no_presence_change });

cases!(markers {
    only_the_named_node_is_marked,
    written_by_the_previous_release,
    old_markers_need_the_clusters_confirmation,
    a_single_node_keeps_its_data,
    damaged_data_of_a_departed_node_is_set_aside,
    rejoin_keeps_a_linked_storage_on_its_disk,
});

cases!(copies {
    clones_are_refused,
    clone_takes_the_leaders_host_name,
    copy_of_a_single_node_starts,
    original_returns_after_its_copy,
    ordinary_restarts_are_unharmed,
    upgrade_from_the_previous_release,
});

cases!(blocks { one_block_stops_one_partition });

cases!(scrub { rebuild_waits_for_a_majority, single_node_replaces_log_and_snapshot });

cases!(space { backlog_on_a_small_disk, backlog_outgrows_one_disk, configured_reserve });

cases!(shortages { restart_beside_a_crowded_disk, temporary_file_on_a_single_node });

cases!(replacement { large_partition, large_partition_with_little_cpu });

cases!(outage { events_beside_another_tenant, states_and_lifecycle_events_of_a_single_registry });

cases!(gateway { power_cuts_and_late_clocks });

cases!(sharing { noisy_neighbor_at_full_size, only_registry_at_full_size });
