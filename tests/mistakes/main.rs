//! An operator's mistakes. `command_table.py` classifies every CLI command, and `run.py` runs a single case.

use rookery_harness::cases;

cases!(commands { all_are_classified, resources, files, membership });

cases!(selectors { other_folder, identities_in_a_fleet_file, empty_values, wildcards_in_rules });

cases!(scripts { secrets_from_pipes, rejoin_with_the_clusters_endpoint });

cases!(mounts { without_a_cache, with_a_cache });

cases!(restores { paused_outputs, replaced_admin_tokens });
