//! Advice for clients that subscribe to `$SYS`, as MQTT Explorer and health checks for Mosquitto do.

pub const ENGLISH: &str = "Rookery has no $SYS topics, and no topic rule can add them. Use /readyz for health checks and \
                           /metrics for statistics.";
pub const RUSSIAN: &str = "В Rookery нет топиков $SYS, и правило их не добавит. Для проверки состояния используйте \
                           /readyz, для статистики — /metrics.";

/// Whether a filter asks for `$SYS` topics.
pub fn are_requested(filter: &str) -> bool {
    filter.split('/').next() == Some("$SYS")
}
