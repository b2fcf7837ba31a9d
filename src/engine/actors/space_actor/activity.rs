//! Recent activity of devices, reported to the actors of their registries once per tick: the source of monitoring data.
//!
//! On the message path this costs one flag; each thread has a list of the connections with something to report.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::rc::Rc;

use actix::prelude::Addr;

use crate::actors::address::post::{PostError, post};
use crate::actors::shard::link::PublishWatcher;
use crate::actors::space_actor::SpaceActor;
use crate::actors::space_actor::messages::{ActivityReport, DeviceActivity};
use crate::domain::id::DeviceId;
use crate::domain::timestamp::Timestamp;

thread_local! {
    static ACTIVE: RefCell<Vec<Rc<Reporter>>> = const { RefCell::new(Vec::new()) };
    /// Whether a report has found a full mailbox since the last [`flush`].
    static HAS_LOST_REPORT: Cell<bool> = const { Cell::new(false) };
}

/// The activity of one device connection since its last report.
#[derive(Debug)]
pub struct Reporter {
    device: DeviceId,
    space_actor: Addr<SpaceActor>,
    published: Cell<Option<Timestamp>>,
    subscribed: Cell<Option<Timestamp>>,
    online: Cell<Option<Timestamp>>,
}

/// The kind of packet that a device has sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Activity {
    Publish,
    /// SUBSCRIBE or UNSUBSCRIBE.
    Subscribe,
    Other,
}

impl Reporter {
    /// A reporter for a device, to the actor of its registry.
    pub fn new(device: DeviceId, space_actor: Addr<SpaceActor>) -> Rc<Self> {
        Rc::new(Self {
            device,
            space_actor,
            published: Cell::new(None),
            subscribed: Cell::new(None),
            online: Cell::new(None),
        })
    }

    /// Records an activity for the next report.
    pub fn note(self: &Rc<Self>, activity: Activity, now: Timestamp) {
        match activity {
            Activity::Publish => self.published.set(Some(now)),
            Activity::Subscribe => self.subscribed.set(Some(now)),
            Activity::Other => {}
        }
        if self.online.replace(Some(now)).is_none() {
            ACTIVE.with_borrow_mut(|active| active.push(Rc::clone(self)));
        }
    }
}

impl PublishWatcher for Reporter {
    fn note_held_back(self: Rc<Self>, now: Timestamp) {
        self.note(Activity::Publish, now);
    }
}

/// Reports all activity of this thread since the last call. A report for an actor that has ended is dropped: the
/// device's next report goes to its successor.
#[expect(clippy::mutable_key_type, reason = "an address is hashed by its identity, which does not change")]
pub fn report() {
    let active = ACTIVE.take();
    let mut by_actor: HashMap<Addr<SpaceActor>, Vec<DeviceActivity>> = HashMap::new();
    for reporter in active {
        let activity = DeviceActivity {
            device: reporter.device.clone(),
            published: reporter.published.take(),
            subscribed: reporter.subscribed.take(),
            online: reporter.online.take(),
        };
        by_actor.entry(reporter.space_actor.clone()).or_default().push(activity);
    }
    for (actor, activities) in by_actor {
        if post(&actor, ActivityReport { activities }) == Err(PostError::Overloaded) {
            HAS_LOST_REPORT.set(true);
        }
    }
}

/// As [`report`]. Returns whether all reports since the last flush have reached their actors.
pub(super) fn flush() -> bool {
    report();
    !HAS_LOST_REPORT.take()
}
