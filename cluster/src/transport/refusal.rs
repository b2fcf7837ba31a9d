//! Rejections that the calling node must act on. A gRPC metadata value identifies each one, because the status message
//! is meant for people and may change.

use tonic::metadata::MetadataValue;
use tonic::{Code, Status};

/// Metadata key of the value.
const KEY: &str = "rookery-refusal";

/// Why a node refuses another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PeerRefusal {
    /// The caller was removed from the cluster. The caller can rely on this, because the sender is an authenticated
    /// member and committed removals are permanent.
    Removed,
    /// The leader's disk is full.
    DiskFull,
}

impl PeerRefusal {
    const ALL: [PeerRefusal; 2] = [PeerRefusal::Removed, PeerRefusal::DiskFull];

    fn value(self) -> &'static str {
        match self {
            PeerRefusal::Removed => "removed",
            PeerRefusal::DiskFull => "disk-full",
        }
    }

    /// The status code and message.
    fn words(self) -> (Code, &'static str) {
        match self {
            PeerRefusal::Removed => (Code::PermissionDenied, "the node was removed from the cluster"),
            PeerRefusal::DiskFull => (Code::ResourceExhausted, "the leader's disk is full"),
        }
    }

    /// Decodes a peer's status. `None` for any other error.
    pub(crate) fn of(status: &Status) -> Option<PeerRefusal> {
        let value = status.metadata().get(KEY)?;
        PeerRefusal::ALL.into_iter().find(|refusal| value == refusal.value())
    }
}

impl From<PeerRefusal> for Status {
    fn from(refusal: PeerRefusal) -> Status {
        let (code, message) = refusal.words();
        let mut status = Status::new(code, message);
        status.metadata_mut().insert(KEY, MetadataValue::from_static(refusal.value()));
        status
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metadata_takes_precedence_over_the_status_message() {
        for refusal in PeerRefusal::ALL {
            let status = Status::from(refusal);
            assert_eq!(PeerRefusal::of(&status), Some(refusal));
            let reworded = Status::with_metadata(Code::Unknown, "in other words", status.metadata().clone());
            assert_eq!(PeerRefusal::of(&reworded), Some(refusal));
        }
        let mut newer = Status::from(PeerRefusal::Removed);
        newer.metadata_mut().insert(KEY, MetadataValue::from_static("something-new"));
        assert_eq!(PeerRefusal::of(&newer), None);
        assert_eq!(
            PeerRefusal::of(&Status::permission_denied("the certificate belongs to another cluster")),
            None
        );
    }
}
