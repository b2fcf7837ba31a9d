//! Tests of session expiry across downtime and clock steps.

use super::Fixture;
use super::persistent::{EXPIRY_S, at, keeping};
use super::sessions::id;
use crate::domain::catalog::{Command, SpaceSettingsPatch};
use crate::domain::running_time::{ExpiryPause, PauseChange};
use crate::domain::session::SessionId;

fn pause(from: u32, to: u32) -> ExpiryPause {
    ExpiryPause { from: at(from), to: at(to) }
}

fn change(fixture: &mut Fixture, change: PauseChange) {
    fixture.apply(Command::ChangePauses(change)).unwrap();
}

/// A session that went offline at time 0, and a pause from 30 to 1000.
fn paused() -> (Fixture, SessionId) {
    let mut fixture = keeping();
    let session = fixture.resume(id(1, 1), "d1", "c", 0);
    fixture.leave(id(1, 1), 0, false);
    change(&mut fixture, PauseChange::Add(pause(30, 1000)));
    (fixture, session)
}

/// The first tick after a long shutdown deleted all sessions.
#[test]
fn a_session_expires_after_its_interval_of_running_time() {
    let (mut fixture, session) = paused();
    fixture.tick(1000);
    assert_eq!(fixture.catalog.next_due(), Some(at(970 + EXPIRY_S)));
    assert_eq!(fixture.catalog.persistence(session).unwrap().left_at, Some(at(0)));
    assert_eq!(fixture.catalog.offline_session_count(), 1);

    change(&mut fixture, PauseChange::Add(pause(1010, 2000)));
    fixture.tick(1959 + EXPIRY_S);
    assert!(fixture.lasts(session));
    fixture.tick(1960 + EXPIRY_S);
    assert!(!fixture.lasts(session));
}

#[test]
fn a_client_resumes_its_session_before_or_after_the_first_tick() {
    for ticks in [false, true] {
        let (mut fixture, session) = paused();
        if ticks {
            fixture.tick(1000);
        }
        assert_eq!(fixture.resume(id(1, 2), "d1", "c", 1001), session);
        assert_eq!(fixture.next_due(), None);
        fixture.leave(id(1, 2), 1002, false);
        assert_eq!(fixture.catalog.next_due(), Some(at(1002 + EXPIRY_S)));
    }
    let (mut fixture, session) = paused();
    assert_ne!(fixture.resume(id(1, 2), "d1", "c", 970 + EXPIRY_S), session);
}

#[test]
fn a_postponed_session_follows_a_step_back_and_a_lower_setting() {
    let (mut fixture, session) = paused();
    fixture.tick(1000);
    change(&mut fixture, PauseChange::Remove(pause(40, 1000)));
    assert_eq!(fixture.catalog.next_due(), Some(at(10 + EXPIRY_S)));
    fixture.configure(SpaceSettingsPatch { expiry_s: Some(35), ..SpaceSettingsPatch::default() });
    fixture.tick(44);
    assert!(fixture.lasts(session));
    fixture.tick(45);
    assert!(!fixture.lasts(session));
}

#[test]
fn a_restore_restarts_the_expiry_of_a_postponed_session() {
    let (mut fixture, _) = paused();
    fixture.tick(1000);
    fixture.catalog = fixture.catalog.restored_with_sessions(pause(1000, 1400), at(5000));
    fixture.tick(5000);
    assert_eq!(fixture.catalog.next_due(), Some(at(5000 + EXPIRY_S)));
}

/// The time between a backup and its restore counted toward the age of queued messages.
#[test]
fn the_time_since_a_backup_is_downtime() {
    let (mut fixture, session) = paused();
    fixture.tick(1000);
    let due = fixture.catalog.next_due().unwrap();
    fixture.catalog = fixture.catalog.restored_with_sessions(pause(1000, 5000), at(5000));
    assert_eq!(fixture.catalog.next_due(), Some(due.plus_seconds(4000)));
    fixture.tick(5000);
    assert!(fixture.lasts(session));
}
