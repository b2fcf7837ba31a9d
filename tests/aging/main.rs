//! Faults that come with age: growing memory, expiring history and changing CAs. The cases are written in Python;
//! `run.py` says how to run one alone.

use rookery_harness::cases;

cases!(growth { clients_and_resources, expired_sessions, departed_nodes });

cases!(breakdown {
    shown_everywhere,
    sleeping_devices,
    connections,
    retained_messages,
    topic_lists,
    nightly_apply
});

cases!(history { gives_way_to_live_data, expires_but_a_registry_can_be_rebuilt });

cases!(trust { chain_expiry_is_announced, system_cas_are_reloaded });
