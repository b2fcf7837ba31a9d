//! Which commands the memory guard refuses, and what a snapshot keeps in memory.

use std::sync::Arc;

use super::sample;
use crate::domain::catalog::{Catalog, CloseSession, Command, Mutation, OpenSession, SetPermanent};
use crate::domain::id::OperationId;
use crate::domain::memory::MemoryUse;
use crate::domain::quota::CatalogLimits;
use crate::store::memory_guard::MemoryGuard;
use crate::store::replica::View;
use crate::store::snapshot_memory::SnapshotMemory;

const LIMIT_BYTES: u64 = 1_000_000;

fn used(percent: u64) -> MemoryUse {
    MemoryUse { used_bytes: LIMIT_BYTES / 100 * percent, limit_bytes: LIMIT_BYTES }
}

fn guard(own: MemoryUse, peers: &[MemoryUse]) -> MemoryGuard {
    let guard = MemoryGuard::default();
    guard.set_use(own, peers);
    guard
}

fn new_message() -> SetPermanent {
    sample::permanent("$devices/d1/state/new", b"new")
}

fn refuses(guard: &MemoryGuard, message: SetPermanent) -> bool {
    guard.is_active() && guard.check(&Command::SetPermanent(message), &sample::state()).is_err()
}

#[test]
fn a_large_user_is_refused_first_but_can_replace_and_delete() {
    let guard = guard(used(80), &[]);
    assert!(!refuses(&guard, new_message()));
    guard.set_reserves([(new_message().space, LIMIT_BYTES)].into());
    assert!(refuses(&guard, new_message()));
    assert!(!refuses(&guard, sample::permanent("$devices/d1/state", b"no")));
    assert!(!refuses(&guard, sample::permanent("$devices/d1/state", b"")));
}

/// One node that was low on memory made all nodes refuse the stored messages and commands of every folder.
#[test]
fn a_peer_stops_only_the_folders_that_fill_its_memory() {
    assert!(!refuses(&guard(used(10), &[used(99)]), new_message()));
    let (_, stored_bytes) = sample::state().stored_message_totals();
    let small = MemoryUse { used_bytes: 5 * stored_bytes, limit_bytes: 5 * stored_bytes };
    assert!(refuses(&guard(used(10), &[used(99), small]), new_message()));
}

/// Expired messages kept the memory full, because the guard refused the commands that remove them.
#[test]
fn a_message_can_take_the_place_of_expired_ones() {
    let guard = guard(used(90), &[]);
    assert!(refuses(&guard, new_message()));
    let at = new_message().at.plus_seconds(100_000);
    assert!(!refuses(&guard, SetPermanent { at, ..new_message() }));
}

/// A state that had grown by one byte closed the connection of its device.
#[test]
fn a_small_update_is_refused_only_when_memory_is_critical() {
    let update = |bytes| SetPermanent {
        payload: vec![0; bytes].into(),
        ..sample::permanent("$devices/d1/state", b"")
    };
    assert!(!refuses(&guard(used(94), &[]), update(1000)));
    assert!(refuses(&guard(used(94), &[]), update(2000)));
    assert!(refuses(&guard(used(95), &[]), update(1000)));
}

/// A node that a sleeping fleet had filled refused every device that woke up.
#[test]
fn a_limited_number_of_sessions_can_resume_at_a_time() {
    const EPOCH: u64 = 100;
    let memory = MemoryUse { used_bytes: 1_860_000, limit_bytes: 2_000_000 };
    assert_eq!((memory.room_for_sessions(), memory.resumed_sessions_max()), (0, 2));
    let (guard, mut catalog) = (guard(memory, &[]), sample::state());
    let open = |client: u32, index| {
        let request = Some(super::persistent::request(client));
        let client_id = format!("client-{client}").into();
        OpenSession { client_id, request, ..sample::open_session(index, EPOCH) }
    };
    let apply = |catalog: &mut Catalog, command| {
        catalog.apply(catalog.applied_index() + 1, command, &mut Vec::new()).unwrap();
    };
    let close = |index| {
        let OpenSession { id, at, .. } = open(0, index);
        let (publishes_will, expiry_s, reason) = (false, None, None);
        Command::CloseSession(CloseSession { id, epoch: EPOCH, at, publishes_will, expiry_s, reason })
    };
    let (at, change) = (open(0, 0).at, super::persistent::configure(900));
    let (operation_id, subject) = (OperationId::new("sessions"), "test".into());
    apply(
        &mut catalog,
        Command::Mutate(Mutation { at, operation_id, subject, idempotency_key: None, change }),
    );
    for client in 1..=3 {
        apply(&mut catalog, Command::OpenSession(open(client, 50 + client)));
        apply(&mut catalog, close(50 + client));
    }
    let admits = |catalog: &Catalog, session| guard.check(&Command::OpenSession(session), catalog).is_ok();
    assert!(!admits(&catalog, open(4, 60)), "a new session");
    assert!(!admits(&catalog, OpenSession { request: None, ..open(1, 60) }), "a clean session");
    assert_eq!([1, 2, 3].map(|client| admits(&catalog, open(client, 60 + client))), [true, true, false]);
    for client in [1, 2] {
        apply(&mut catalog, Command::OpenSession(open(client, 60 + client)));
        guard.note_open_decided(open(client, 60 + client).id);
    }
    assert!(!admits(&catalog, open(3, 63)));
    apply(&mut catalog, close(62));
    assert!(admits(&catalog, open(3, 63)));
}

/// Replacements counted as free, although a running snapshot kept the old payloads.
#[test]
fn a_snapshot_holds_each_replaced_payload_once_and_until_it_ends() {
    let (memory, mut catalog) = (Arc::new(SnapshotMemory::default()), sample::state());
    let store = |catalog: &mut Catalog, topic, bytes| {
        let command = Command::SetPermanent(SetPermanent {
            payload: vec![0; bytes].into(),
            ..sample::permanent(topic, b"")
        });
        memory.note_command(&command, catalog);
        catalog.apply(catalog.applied_index() + 1, command, &mut Vec::new()).unwrap();
        memory.bytes()
    };
    let (large, small, new) = ("$devices/d1/state", "$devices/d1/config", "$devices/d1/state/new");
    catalog.apply(200, Command::SetLimits(CatalogLimits::default()), &mut Vec::new()).unwrap();
    assert_eq!(
        [(large, 20_000), (large, 30_000), (small, 100)].map(|it| store(&mut catalog, it.0, it.1)),
        [0; 3]
    );
    let view = memory.track(catalog.applied_index(), Box::new(View { catalog: catalog.clone(), format: 4 }));
    let held = [small, new, large, large].map(|topic| store(&mut catalog, topic, 10_000));
    assert_eq!(held, [0, 0, 30_000, 30_000]);
    drop(view);
    assert_eq!(memory.bytes(), 0);
}
