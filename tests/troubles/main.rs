//! Troubles against jobs, in one deployment that uses every feature. `cases/table.py` is the table.

use rookery_harness::cases;

cases!(table {
    no_trouble,
    crowded_disk,
    backlog_fills_its_share,
    dead_webhook,
    unanswered_calls,
    forgotten_session,
    firmware_download,
    frozen_node,
    stalled_subscriber,
    paused_rule,
    hanging_authenticator,
    reconnect_storm,
    long_apply,
    running_backup,
    full_quota,
});
