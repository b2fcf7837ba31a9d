//! What the catalog knows about applications: their counts, and the labels that their conditions see.

use rookery_thresholds::Threshold;

use crate::domain::catalog::clients::session_lookup::count_down;
use crate::domain::catalog::entity::Device;
use crate::domain::catalog::rejection::Rejection;
use crate::domain::catalog::state::Catalog;
use crate::domain::device_type::DeviceType;
use crate::domain::id::RegistryId;
use crate::domain::names::Names as _;
use crate::domain::obstacle::ObstacleCause;
use crate::domain::pattern::LabelCondition;
use crate::domain::principal::{Principal, SpaceId};
use crate::domain::rights::Rules;

/// How many devices one command adds to the label index: a few milliseconds of work.
const INDEXED_AT_ONCE: Threshold = Threshold::new(2_000, 2);

impl Device {
    /// Rejects an application. `feature` names what was asked of it, such as "commands".
    ///
    /// # Errors
    /// [`Rejection::IsApplication`].
    pub fn require_own_topics(&self, feature: &'static str) -> Result<(), Rejection> {
        match self.device_type {
            DeviceType::Device => Ok(()),
            device_type => Err(Rejection::IsApplication { id: self.id.clone(), device_type, feature }),
        }
    }

    pub(in crate::domain::catalog) fn check_may_have_its_aliases(&self) -> Result<(), Rejection> {
        if self.topic_aliases.is_empty() { Ok(()) } else { self.require_own_topics("topic aliases") }
    }
}

impl Catalog {
    /// Whether any registry has an application. This spares other clusters the lookups of types.
    #[inline]
    pub fn has_applications(&self) -> bool {
        !self.index.application_counts.is_empty()
    }

    /// How many applications a registry has.
    pub fn application_count(&self, registry: &RegistryId) -> u64 {
        self.index.application_counts.get(registry).copied().unwrap_or_default()
    }

    /// The numbers of devices and of applications in the cluster. Visits every registry that has an application.
    pub fn device_and_application_totals(&self) -> (u64, u64) {
        let applications = self.index.application_counts.values().sum::<u64>();
        (self.devices.len() as u64 - applications, applications)
    }

    /// The number of applications that have a connection.
    pub fn applications_online(&self) -> u64 {
        self.sessions.applications_online()
    }

    /// The type of a principal's device; the default for other principals, and if the device does not exist.
    #[inline]
    pub fn type_of(&self, principal: &Principal) -> DeviceType {
        let device =
            principal.device().filter(|_| self.has_applications()).and_then(|id| self.devices.get(id));
        device.map(|device| device.device_type).unwrap_or_default()
    }

    /// Whether commands and configs in a space can come from anyone but the registry.
    pub fn may_have_other_senders(&self, space: &SpaceId) -> bool {
        matches!(space, SpaceId::Registry(id) if self.all_rules_of(id).is_some_and(Rules::has_built_in_patterns))
    }

    pub(in crate::domain::catalog) fn count_device(&mut self, device: &Device) {
        *self.index.device_counts.entry(device.registry_id.clone()).or_insert(0) += 1;
        if device.device_type.is_application() {
            *self.index.application_counts.entry(device.registry_id.clone()).or_insert(0) += 1;
        }
    }

    pub(super) fn uncount_device(&mut self, device: &Device) {
        count_down(&mut self.index.device_counts, device.registry_id.clone());
        if device.device_type.is_application() {
            count_down(&mut self.index.application_counts, device.registry_id.clone());
        }
    }

    /// See [`crate::domain::names::Names::target_label`].
    pub(super) fn operator_label<'a>(&self, device: &'a Device, key: &str) -> Option<&'a str> {
        let value = device.labels.get(key).filter(|_| !device.device_type.is_application())?;
        (!self.may_be_copied_label(device, key, value)).then_some(value)
    }

    /// Why the device that a built-in topic names does not qualify for a pattern with this condition.
    pub fn obstacle_of_target(
        &self,
        registry: &RegistryId,
        id: &str,
        condition: Option<LabelCondition>,
    ) -> Option<ObstacleCause> {
        let Some(device) =
            self.device_of_registry(registry, id).filter(|it| !it.device_type.is_application())
        else {
            return Some(ObstacleCause::UnknownDevice(id.into()));
        };
        let condition = condition.filter(|it| !self.meets(registry, id, it))?;
        Some(match device.labels.get(&condition.key) == Some(&condition.value) {
            true => ObstacleCause::LabelCopied(condition),
            false => ObstacleCause::ConditionUnmet(condition),
        })
    }

    /// Whether a registry's devices are still being indexed for a new condition key. Reads of stored messages then scan
    /// the registry.
    pub fn is_indexing_labels(&self, registry: &RegistryId) -> bool {
        !self.index.labels.is_finished_for(registry)
    }

    /// Indexes the next piece of the devices, if a new condition key needs that.
    #[inline]
    pub(in crate::domain::catalog) fn advance_label_index(&mut self) {
        if !self.index.labels.is_finished() {
            self.index.labels.advance(&self.index.devices_by_registry, INDEXED_AT_ONCE.get());
        }
    }
}
