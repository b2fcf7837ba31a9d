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

    /// The status code and message. Do not change them: releases with data format 1 send and compare only these.
    fn words(self) -> (Code, &'static str) {
        match self {
            PeerRefusal::Removed => (Code::PermissionDenied, "the node was removed from the cluster"),
            PeerRefusal::DiskFull => (Code::ResourceExhausted, "the leader's disk is full"),
        }
    }

    /// Decodes a peer's status. `None` for any other error.
    pub(crate) fn of(status: &Status) -> Option<PeerRefusal> {
        let matches_status = |refusal: &PeerRefusal| match status.metadata().get(KEY) {
            Some(value) => value == refusal.value(),
            None => (status.code(), status.message()) == refusal.words(),
        };
        PeerRefusal::ALL.into_iter().find(matches_status)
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

    #[test]
    fn nodes_of_the_first_release_are_understood() {
        // The exact statuses that release 0.1 sends and compares.
        let removed = Status::permission_denied("the node was removed from the cluster");
        let disk_full = Status::resource_exhausted("the leader's disk is full");
        for (sent, refusal) in [(removed, PeerRefusal::Removed), (disk_full, PeerRefusal::DiskFull)] {
            assert_eq!(PeerRefusal::of(&sent), Some(refusal));
            let own = Status::from(refusal);
            assert_eq!((own.code(), own.message()), (sent.code(), sent.message()));
        }
    }
}
