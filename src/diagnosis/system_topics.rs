//! Advice for clients that subscribe to `$SYS`, as MQTT Explorer, health checks for Mosquitto and backends for EMQX do.

use rookery_engine::domain::subscription::split_shared;

/// The filter without `$share/GROUP/`, or the `$queue/` that EMQX also accepts.
fn unshared(filter: &str) -> &str {
    split_shared(filter)
        .map(|(_, filter)| filter)
        .or_else(|| filter.strip_prefix("$queue/"))
        .unwrap_or(filter)
}

/// Whether a filter asks for `$SYS` topics.
pub fn are_requested(filter: &str) -> bool {
    unshared(filter).split('/').next() == Some("$SYS")
}

/// Mosquitto's `$SYS/broker/clients/…` has only counts, whereas EMQX reports each connection.
fn asks_for_connections(filter: &str) -> bool {
    unshared(filter).split('/').nth(3) == Some("clients")
}

/// What to use instead of a filter for `$SYS` topics.
pub fn advice_in_english(filter: &str) -> &'static str {
    if asks_for_connections(filter) {
        "Rookery has no $SYS topics, and no topic rule can add them. To follow the connections of a registry's \
         devices, subscribe to the lifecycle events $lifecycle/+/connected and $lifecycle/+/disconnected."
    } else {
        "Rookery has no $SYS topics, and no topic rule can add them. Use /readyz for health checks and /metrics for \
         statistics."
    }
}

pub(super) fn advice_in_russian(filter: &str) -> &'static str {
    if asks_for_connections(filter) {
        "В Rookery нет топиков $SYS, и правило их не добавит. Чтобы следить за подключениями устройств реестра, \
         подпишитесь на события $lifecycle/+/connected и $lifecycle/+/disconnected."
    } else {
        "В Rookery нет топиков $SYS, и правило их не добавит. Для проверки состояния используйте /readyz, для \
         статистики — /metrics."
    }
}
