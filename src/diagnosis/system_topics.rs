//! Advice for clients that subscribe to `$SYS`, as MQTT Explorer, health checks for Mosquitto and backends for EMQX do.

use rookery_engine::domain::subscription::split_shared;

use super::language::Language;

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

/// What to use instead of a filter for `$SYS` topics.
pub fn advice(filter: &str, language: Language) -> &'static str {
    // Mosquitto's `$SYS/broker/clients/…` has only counts, whereas EMQX reports each connection.
    let levels: Vec<_> = unshared(filter).split('/').take(4).collect();
    match (matches!(levels[..], [_, _, _, "clients"]), language) {
        (false, Language::English) => {
            "Rookery has no $SYS topics, and no topic rule can add them. Use /readyz for health checks and /metrics for \
             statistics."
        }
        (false, Language::Russian) => {
            "В Rookery нет топиков $SYS, и правило их не добавит. Для проверки состояния используйте /readyz, для \
             статистики — /metrics."
        }
        (true, Language::English) => {
            "Rookery has no $SYS topics, and no topic rule can add them. To follow the connections of a registry's \
             devices, subscribe to the lifecycle events $lifecycle/+/connected and $lifecycle/+/disconnected."
        }
        (true, Language::Russian) => {
            "В Rookery нет топиков $SYS, и правило их не добавит. Чтобы следить за подключениями устройств реестра, \
             подпишитесь на события $lifecycle/+/connected и $lifecycle/+/disconnected."
        }
    }
}
