//! The steps of the members of a group.

use rookery_harness::{
    client::Client,
    fixture::{Fixture, Role, unique_client_id},
    packet::Connect,
};

use crate::persistence::steps::{begin, persistent};

/// The group of most tests, on the topic `jobs` of a broker.
pub const JOBS: &str = "$share/workers/jobs";

/// Makes the CONNECT of a member; the argument says whether it speaks MQTT 5.
pub type MemberKind = fn(bool) -> Connect;

/// A group is served from memory or from queues, as its members are.
pub const KINDS: [MemberKind; 2] = [clean, persistent];

/// The CONNECT of a client with an identifier of its own and a clean session.
pub fn clean(speaks_5: bool) -> Connect {
    Connect::new(&unique_client_id()).version_5(speaks_5)
}

/// Joins [`JOBS`].
pub async fn join(fixture: &Fixture<'_>, connect: &Connect) -> Client {
    begin(fixture, Role::B, connect, JOBS).await
}

/// Joins [`JOBS`], and will acknowledge nothing.
pub async fn join_silently(fixture: &Fixture<'_>, connect: &Connect) -> Client {
    let mut member = join(fixture, connect).await;
    member.acknowledges = false;
    member
}

/// Two members, one of each version.
pub async fn pair(fixture: &Fixture<'_>, role: Role, kind: MemberKind, filter: &str) -> [Client; 2] {
    [begin(fixture, role, &kind(false), filter).await, begin(fixture, role, &kind(true), filter).await]
}
