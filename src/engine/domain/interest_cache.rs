//! Narrows each filter that the devices of a registry have in common only once, while an index is rebuilt.

use std::collections::HashMap;

use smol_str::SmolStr;

use super::address::{ME, REGISTRIES};
use super::interest::{Interest, Scope};
use super::narrow::{TopicOptions, narrow};
use super::principal::Principal;

/// Further filters are not remembered. A fleet has only a few firmwares, so such filters are probably unique.
const FILTERS_MAX: usize = 1024;

/// Serves the sessions of one space.
pub struct InterestCache {
    options: TopicOptions,
    /// The interest of the first device with each filter.
    known: HashMap<SmolStr, Option<Interest>>,
}

impl InterestCache {
    pub fn new(options: TopicOptions) -> Self {
        Self { options, known: HashMap::new() }
    }

    /// The same result as [`resolve::granted`](super::resolve::granted).
    pub fn granted(&mut self, principal: &Principal, filter: &str) -> Option<Interest> {
        // Filters with these first levels cannot name a device, so every device in their interest is the subscriber.
        let is_common = matches!(filter.split_once('/'), Some((ME | REGISTRIES, _)));
        let Some(own) = principal.device().filter(|_| is_common) else {
            return narrow(principal, filter, self.options).ok();
        };
        let Some(known) = self.known.get(filter) else {
            let interest = narrow(principal, filter, self.options).ok();
            if self.known.len() < FILTERS_MAX {
                self.known.insert(filter.into(), interest.clone());
            }
            return interest;
        };
        let mut interest = known.clone()?;
        for pattern in &mut interest.patterns {
            if let Scope::Device(device) | Scope::Monitoring(device) = &mut pattern.scope {
                device.clone_from(own);
            }
        }
        Some(interest)
    }
}
