//! The thresholds, reports, listening rounds and reviews in a generated log.

use super::{Generator, REGISTRIES};
use crate::domain::catalog::{
    AttributesPatch, Change, Command, LastSeen, SilenceChange, SpaceSettingsPatch, UpdateRegistry,
};
use crate::domain::device_type::DeviceType;
use crate::domain::id::{DeviceId, RegistryId};
use crate::domain::monitoring::{Access, MonitoringRecord};

const THRESHOLDS: &str = "30s, site=oslo:2m";

/// Longer than every threshold and than the grace period after a fault.
const LONG_ROUND_MS: u32 = 700_000;

impl Generator {
    pub(super) fn silence_command(&mut self) -> Command {
        match self.below(40) {
            0 => {
                let setting = self.pick(&[THRESHOLDS, "1m", "1m, owner=u0:never", "site=riga:10s", "never"]);
                let change = set_silent_after(self.pick(&REGISTRIES), setting);
                self.mutation(change)
            }
            1..16 => {
                // Most rounds are longer than real ones, so that a short log outlasts the grace periods.
                let elapsed_ms = self.pick(&[5_000, 9_999, 60_000, 120_000]);
                let since_previous_ms = (!self.one_in(25)).then_some(elapsed_ms);
                let term = self.term - u64::from(self.one_in(20));
                Command::ChangeSilence(SilenceChange::Listened { term, since_previous_ms })
            }
            16..26 => {
                let mut devices = self.catalog.devices_to_review();
                devices.truncate(20);
                // A proposal can be stale.
                devices.push(DeviceId::new(self.any_device()));
                self.review(devices)
            }
            _ => {
                let id = self.any_device();
                self.activity_report(&id, &[Access::Publish])
            }
        }
    }

    /// A device falls silent twice. It resumes by a report, and then stays silent or is deleted.
    pub(super) fn fall_silent_and_resume(&mut self) {
        self.perform(set_silent_after("r1", THRESHOLDS));
        let id = self.add_scenario_device(DeviceType::Device);
        for _ in 0..2 {
            let review = self.review(vec![DeviceId::new(&id)]);
            let report = self.activity_report(&id, &[Access::Publish]);
            self.append(vec![report, review.clone()]);
            let round = SilenceChange::Listened { term: self.term, since_previous_ms: Some(LONG_ROUND_MS) };
            self.append(vec![Command::ChangeSilence(round), review]);
        }
        if self.one_in(2) {
            self.perform(Change::DeleteDevice { id: DeviceId::new(id) });
        }
    }

    pub(super) fn activity_report(&self, id: &str, accesses: &[Access]) -> Command {
        let mut monitoring = MonitoringRecord::default();
        for access in accesses {
            monitoring.note(*access, self.now);
        }
        Command::LastSeen(vec![LastSeen { device_id: DeviceId::new(id), monitoring }])
    }

    fn review(&self, devices: Vec<DeviceId>) -> Command {
        Command::ChangeSilence(SilenceChange::Review { at: self.now, devices })
    }
}

fn set_silent_after(registry: &str, setting: &str) -> Change {
    let silent_after = Some(setting.parse().expect("valid"));
    let sessions = SpaceSettingsPatch { silent_after, ..SpaceSettingsPatch::default() };
    let attributes = AttributesPatch { sessions, ..AttributesPatch::default() };
    Change::UpdateRegistry(UpdateRegistry { id: RegistryId::new(registry), attributes, log_options: None })
}
