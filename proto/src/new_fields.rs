//! Detects fields that the messages of an older release lack.

use crate::rookery::outputs::v1::Output;
use crate::rookery::outputs::v1::output::Target;

impl Output {
    /// Whether the output sets a field that a server or CLI before release 0.9 would silently drop.
    pub fn has_fields_of_0_9(&self) -> bool {
        match &self.target {
            Some(Target::Child(child)) => child.merge || child.source_properties || !child.payload.is_empty(),
            target => matches!(target, Some(Target::Republish(_))),
        }
    }
}
