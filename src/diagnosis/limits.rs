//! The texts about limits that turn a client or its messages away. The engine has the English ones, which it also logs.

use rookery_engine::domain::connection_event::Refusal;

pub(super) fn in_english(refusal: Refusal) -> Option<(&'static str, &'static str)> {
    refusal.limit().map(|limit| (limit.cause.problem, limit.cause.remedy))
}

pub(super) fn in_russian(refusal: Refusal) -> Option<(&'static str, &'static str)> {
    Some(match refusal {
        Refusal::DeviceSessionLimit => (
            "все сессии, которые допускает quotas.sessions_per_device_max, уже подключены",
            "Увеличьте quotas.sessions_per_device_max на всех узлах, закройте лишние соединения или дайте каждому \
             клиенту своё имя для входа. У устройства считаются постоянные сессии, у пользователя все соединения. \
             Для устройств эту квоту заменяет sessions_per_device реестра.",
        ),
        Refusal::BackendSessionLimit => (
            "все постоянные сессии, которые допускает quotas.sessions_per_login_max, уже подключены",
            "Увеличьте quotas.sessions_per_login_max на всех узлах.",
        ),
        Refusal::BrokerClientLimit => (
            "у брокера столько клиентов, сколько допускает quotas.clients_per_broker_max",
            "Увеличьте quotas.clients_per_broker_max на всех узлах.",
        ),
        Refusal::FolderConnectionLimit => (
            "каталог исчерпал квоту подключений",
            "Увеличьте квоту командой `rookery quota set FOLDER --connections N`.",
        ),
        Refusal::FolderSessionLimit => (
            "каталог исчерпал квоту постоянных сессий",
            "Увеличьте квоту командой `rookery quota set FOLDER --persistent-sessions N` или удалите заброшенные \
             сессии.",
        ),
        Refusal::ConnectionShareLimit => (
            "узел близок к limits.connections_max, и остаток зарезервирован для меньших реестров и брокеров",
            "Увеличьте limits.connections_max и лимит открытых файлов или добавьте узел.",
        ),
        Refusal::ConnectionLimit => (
            "у узла столько подключений, сколько допускают limits.connections_max и лимит открытых файлов",
            "Увеличьте limits.connections_max и лимит открытых файлов или добавьте узел.",
        ),
        Refusal::MemoryLimit => (
            "узел близок к лимиту памяти (node.memory_bytes_max)",
            "Выделите узлу больше памяти или освободите её (см. `rookery usage`).",
        ),
        Refusal::ConnectSizeLimit => (
            "пакет CONNECT больше, чем limits.connect_bytes_max",
            "Сократите последнюю волю или учётные данные клиента либо увеличьте limits.connect_bytes_max.",
        ),
        Refusal::PayloadSizeLimit => (
            "сообщение было больше, чем limits.payload_bytes_max",
            "Увеличьте limits.payload_bytes_max на всех узлах или отправляйте меньше данных за раз.",
        ),
        Refusal::PropertiesSizeLimit => (
            "свойства сообщения были больше, чем limits.properties_bytes_max",
            "Увеличьте limits.properties_bytes_max на всех узлах или перенесите данные в тело сообщения.",
        ),
        Refusal::DeviceRateLimit => (
            "сообщения QoS 0 сверх limits.device_messages_per_second_max были отброшены",
            "Увеличьте limits.device_messages_per_second_max, публикуйте реже или используйте QoS 1.",
        ),
        Refusal::BrokerRateLimit => (
            "сообщения QoS 0 сверх limits.broker_messages_per_second_max были отброшены",
            "Увеличьте limits.broker_messages_per_second_max, публикуйте реже или используйте QoS 1.",
        ),
        Refusal::SubscriptionLimit => (
            "подписка превысила limits.subscriptions_max (для бэкенда — limits.backend_subscriptions_max)",
            "Используйте шаблоны или увеличьте limits.subscriptions_max либо \
             limits.backend_subscriptions_max.",
        ),
        Refusal::SlowSubscriberLimit => (
            "недоставленные сообщения клиента превысили limits.queue_messages_max, limits.queue_bytes_max, \
             limits.outboxes_bytes_max или память узла",
            "Ускорьте чтение и подтверждение сообщений или увеличьте limits.queue_messages_max и \
             limits.queue_bytes_max.",
        ),
        Refusal::StoredTopicLimit => (
            "новый топик state или config превысил quotas.permanent_topics_per_entity_max",
            "Увеличьте quotas.permanent_topics_per_entity_max на всех узлах или освободите место (см. \
             `rookery usage`).",
        ),
        Refusal::RetainedTopicLimit => (
            "новый топик с сохранённым сообщением превысил quotas.retained_topics_per_device_max",
            "Увеличьте quotas.retained_topics_per_device_max на всех узлах или освободите место (см. \
             `rookery usage`).",
        ),
        Refusal::StoredBytesLimit => (
            "сохраняемое сообщение превысило quotas.permanent_bytes_max",
            "Увеличьте quotas.permanent_bytes_max на всех узлах или освободите место (см. `rookery usage`).",
        ),
        Refusal::CommandLimit => (
            "команда превысила quotas.commands_per_device_max",
            "Увеличьте quotas.commands_per_device_max на всех узлах или освободите место (см. `rookery \
             usage`).",
        ),
        Refusal::CommandBytesLimit => (
            "команда превысила quotas.command_bytes_max",
            "Увеличьте quotas.command_bytes_max на всех узлах или освободите место (см. `rookery usage`).",
        ),
        Refusal::SharedResourceLimit => (
            "сообщение превысило квоту каталога, справедливую долю или память узла",
            "Какой ресурс исчерпан, покажет `rookery usage`. Квоту каталога увеличивает `rookery quota \
             set`.",
        ),
        _ => return None,
    })
}
