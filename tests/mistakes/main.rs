//! An operator's mistakes. `command_table.py` classifies every CLI command, and `run.py` runs a single case.

use rookery_harness::cases;

cases!(commands { all_are_classified, resources, files, membership });

cases!(selectors { other_folder, identities_in_a_fleet_file, empty_values, wildcards_in_rules });

cases!(contexts { selection, every_selection, management, mqtt_address, completion });

cases!(protection {
    far_reaching_changes,
    prompts_name_the_cluster,
    foreign_data_directory,
    folders_in_tables
});

cases!(scripts {
    secrets_from_pipes,
    rejoin_with_the_clusters_endpoint,
    file_watchers,
    append_only_directory,
    read_only_share
});

cases!(single_node {
    quota_record,
    held_format,
    recovered_partitions,
    interrupted_starts,
    deleted_certificate_in_use
});

cases!(members {
    copied_name,
    failed_leave,
    rejoin_everywhere,
    rejoin_after_a_crash,
    rejoin_with_a_copied_name,
    rejoin_with_last_replicas,
    removed_before_its_first_entry,
    replacement_quotas
});

cases!(lists { complete, bounded_memory });

cases!(random_operators { short, long });

cases!(mounts { without_a_cache, with_a_cache });

cases!(restores {
    paused_outputs,
    queues,
    first_clients_stay_connected,
    lineage,
    directory_after_an_earlier_restore,
    age_of_the_last_backup,
    queues_that_take_too_long,
    replaced_admin_tokens
});
