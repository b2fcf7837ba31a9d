//! Keeps a lower session expiry or queue limit from deleting queued messages, unless the caller allows that.

use rookery_engine::clock;
use rookery_engine::domain::catalog::{Catalog, Gate, QueueClass, SpaceSettings, SpaceSettingsPatch};
use rookery_engine::domain::output::Output;
use rookery_engine::domain::principal::SpaceId;
use rookery_engine::domain::queue::QueueLimits;
use rookery_engine::domain::session::SessionId;
use rookery_engine::domain::timestamp::Timestamp;
use rookery_engine::store::queues::Queues;
use rookery_outputs::Outputs;

use super::error::ApiError;
use super::queue_reports::QueueReports;

/// The sessions whose queues are described together. The check ends with the first of these that would lose a message.
const SESSIONS_AT_ONCE: usize = 20_000;

fn age_s(since: Option<Timestamp>, now: Timestamp) -> u64 {
    since.map_or(0, |at| now.seconds().saturating_sub(at.seconds()))
}

fn unchecked(partition: u32) -> ApiError {
    ApiError::Discards(format!("may delete queued messages: partition {partition} does not answer"))
}

/// What a change of settings lowers.
struct LoweredSettings {
    expiry_s: Option<u32>,
    device_queue: QueueLimits,
    backend_queue: QueueLimits,
}

impl LoweredSettings {
    /// `None` if nothing is lowered.
    fn between(before: &SpaceSettings, after: &SpaceSettings, has_auto: bool) -> Option<Self> {
        let lowered = |class| {
            after
                .queue_policy(class, has_auto)
                .ceiling
                .lowered_from(before.queue_policy(class, has_auto).ceiling)
        };
        let expiry_s = Some(after.expiry_s).filter(|expiry_s| *expiry_s < before.expiry_s);
        let (device_queue, backend_queue) = (lowered(QueueClass::Device), lowered(QueueClass::Backend));
        let lowers = expiry_s.is_some() || [device_queue, backend_queue] != [QueueLimits::UNLIMITED; 2];
        lowers.then_some(Self { expiry_s, device_queue, backend_queue })
    }

    fn ends_session(&self, catalog: &Catalog, id: SessionId, now: Timestamp) -> bool {
        let offline = catalog.persistence(id).filter(|it| it.connection.is_none());
        offline.zip(self.expiry_s).is_some_and(|(it, expiry_s)| age_s(it.left_at, now) >= u64::from(expiry_s))
    }

    /// The limits that the queues of a session or a shared subscription must meet, if they are lower than before.
    fn limits(&self, catalog: &Catalog, id: SessionId, now: Timestamp) -> Option<QueueLimits> {
        let ends = match catalog.shared_subscription(id) {
            Some(group) => group.members.iter().all(|member| self.ends_session(catalog, *member, now)),
            None => self.ends_session(catalog, id, now),
        };
        let limits = match catalog.queue_class(id)?.1 {
            _ if ends => QueueLimits { messages_max: Some(0), ..QueueLimits::UNLIMITED },
            QueueClass::Device => self.device_queue,
            QueueClass::Backend => self.backend_queue,
        };
        (limits != QueueLimits::UNLIMITED).then_some(limits)
    }
}

/// Checks a change of a registry's or broker's settings.
///
/// # Errors
/// [`ApiError::Discards`].
pub async fn check_settings(
    queues: &Queues,
    catalog: Catalog,
    space: SpaceId,
    patch: &SpaceSettingsPatch,
) -> Result<(), ApiError> {
    let has_auto = catalog.has(Gate::AUTO_QUEUES);
    let lowered = catalog
        .session_settings(&space)
        .and_then(|it| LoweredSettings::between(it, &it.patched(patch), has_auto));
    let Some(lowered) = lowered else { return Ok(()) };
    let (view, now) = (catalog.clone(), clock::now());
    let affected = tokio::task::spawn_blocking(move || {
        let sessions = view.all_persistent_sessions().filter(|it| it.principal().space() == space);
        let groups = view.shared_subscriptions().filter(|it| it.session.principal.space() == space);
        let ids = groups.map(|it| it.session.id).chain(sessions.map(|it| it.id()));
        ids.filter_map(|id| Some((id, lowered.limits(&view, id, now)?))).collect::<Vec<_>>()
    });
    let affected =
        affected.await.map_err(|_stopped| ApiError::Discards("may delete queued messages".to_owned()))?;
    for some in affected.chunks(SESSIONS_AT_ONCE) {
        let reports = QueueReports::of(queues, &catalog, some.iter().map(|(id, _)| *id)).await;
        let losing = some.iter().filter_map(|(id, limits)| {
            let it = reports.found.get(id)?;
            limits
                .is_exceeded_by(it.messages, it.bytes, age_s(it.oldest_at, now))
                .then_some((it.messages, *id))
        });
        let losing: Vec<_> = losing.collect();
        if let Some((messages, id)) = losing.iter().max() {
            let client_id = catalog.session_row(*id).map(|it| it.client_id()).unwrap_or_default();
            let others = match losing.len() - 1 {
                0 => String::new(),
                others => format!(", and of at least {others} more"),
            };
            let what = format!(
                "would delete queued messages of session {client_id:?}, which holds {messages}{others}"
            );
            return Err(ApiError::Discards(what));
        }
        if let Some(partition) = reports.silent_partitions.first() {
            return Err(unchecked(*partition));
        }
    }
    Ok(())
}

/// Checks the new revision of an output.
///
/// # Errors
/// [`ApiError::Discards`].
pub async fn check_output(outputs: &Outputs, catalog: &Catalog, after: &Output) -> Result<(), ApiError> {
    let Some(before) = catalog.output_of_queue(after.id) else { return Ok(()) };
    let ceiling = |output: &Output| output.queue_policy(output.id, catalog.has(Gate::AUTO_QUEUES)).ceiling;
    let limits = ceiling(after).lowered_from(ceiling(before));
    if limits == QueueLimits::UNLIMITED {
        return Ok(());
    }
    let backlogs = outputs.backlogs(std::slice::from_ref(before)).await;
    let (it, now) = (backlogs.get(before), clock::now());
    if limits.is_exceeded_by(it.waiting, it.bytes, age_s(it.oldest_at, now))
        || limits.is_exceeded_by(it.dead, it.dead_bytes, age_s(it.oldest_dead_at, now))
    {
        let (name, waiting, dead) = (&after.name, it.waiting, it.dead);
        let what = format!(
            "would delete messages of output {name:?}, which holds {waiting} and {dead} dead letters"
        );
        return Err(ApiError::Discards(what));
    }
    backlogs.silent_partitions.first().map_or(Ok(()), |partition| Err(unchecked((*partition).into())))
}
