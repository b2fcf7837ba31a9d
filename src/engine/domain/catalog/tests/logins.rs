//! Expiry and limits of single sign-on logins.

use std::assert_matches;
use std::sync::Arc;

use super::Fixture;
use crate::domain::catalog::resources::tokens::{LOGINS_MAX, LOGINS_PER_PERSON_MAX};
use crate::domain::catalog::{Catalog, Command, Limit, NewToken, Rejection, TokenCondition};
use crate::domain::id::TokenId;
use crate::domain::timestamp::Timestamp;
use crate::domain::token::{ApiToken, Person, Role, SsoOrigin, TokenProof};

fn at(seconds: u64) -> Timestamp {
    Timestamp::default().plus_seconds(seconds)
}

/// Creates a token that expires at second `number`.
fn create(number: u64, issuer: &str, subject: &str, is_login: bool) -> Command {
    let mut hash = [0; 32];
    hash[..8].copy_from_slice(&number.to_be_bytes());
    let person = Person { issuer: issuer.into(), subject: subject.into(), email: "".into(), name: "".into() };
    let token = ApiToken {
        id: TokenId::new(number.to_string()),
        name: "".into(),
        role: Some(Role::Viewer),
        grants: Vec::new(),
        proof: TokenProof::Secret(hash),
        created_at: at(0),
        created_by: "".into(),
        expires_at: Some(at(number)),
        last_used_at: None,
        sso: Some(Arc::new(SsoOrigin { person, is_login, additional_roles: Vec::new() })),
    };
    Command::CreateToken(NewToken { token, condition: TokenCondition::Always })
}

fn exists(fixture: &Fixture, number: u64) -> bool {
    fixture.catalog.token(&TokenId::new(number.to_string())).is_some()
}

#[test]
fn only_logins_are_removed_when_they_expire() {
    let mut fixture = Fixture::empty();
    for (number, is_login) in [(1, false), (2, true), (3, true)] {
        fixture.apply(create(number, "a", "s", is_login)).unwrap();
    }
    assert_eq!(fixture.catalog.next_due(), Some(at(2)));
    fixture.apply(Command::Tick { now: at(2) }).unwrap();
    assert_eq!([1, 2, 3].map(|number| exists(&fixture, number)), [true, false, true]);
    let rebuilt = Catalog::from_records(fixture.catalog.stamp(), fixture.catalog.records()).unwrap();
    assert_eq!(rebuilt.next_due(), Some(at(3)));
}

#[test]
fn one_login_too_many_replaces_the_oldest_of_the_same_person() {
    let mut fixture = Fixture::empty();
    fixture.apply(create(1, "b", "s", true)).unwrap();
    fixture.apply(create(2, "a", "t", true)).unwrap();
    for number in 3..=3 + LOGINS_PER_PERSON_MAX as u64 {
        fixture.apply(create(number, "a", "s", true)).unwrap();
    }
    assert_eq!([1, 2, 3, 4].map(|number| exists(&fixture, number)), [true, true, false, true]);
    fixture.catalog.end_logins("a", &mut Vec::new());
    assert_eq!((fixture.catalog.login_count(), exists(&fixture, 1)), (1, true));
}

#[test]
fn logins_have_a_limit_that_is_separate_from_tokens_max() {
    let mut catalog = Catalog::new();
    let mut add = |number: u64, is_login| {
        catalog.apply(number, create(number, "a", &number.to_string(), is_login), &mut Vec::new())
    };
    for number in 1..=LOGINS_MAX {
        add(number, true).unwrap();
    }
    assert_matches!(add(LOGINS_MAX + 1, true), Err(Rejection::TooMany { limit: Limit::Logins, .. }));
    add(LOGINS_MAX + 2, false).unwrap();
}

/// Expired tokens counted against the quota forever, so a pipeline with short-lived tokens blocked everyone.
#[test]
fn a_new_token_replaces_the_token_that_expired_first() {
    let create_at = |second: u64, number: u64| {
        let mut command = create(number, "a", "s", false);
        if let Command::CreateToken(new) = &mut command {
            new.token.created_at = at(second);
        }
        command
    };
    let too_many = Some(Rejection::TooMany { limit: Limit::Tokens, max: 3 });
    let mut fixture = Fixture::empty().in_format(5);
    fixture.catalog.limits.tokens_max = 3;
    for number in [20, 10, 900] {
        fixture.apply(create_at(0, number)).unwrap();
    }
    assert_eq!(fixture.apply(create_at(50, 901)).err(), too_many, "a log of format 5 replays unchanged");

    fixture.catalog.enter_format(6);
    assert_eq!(fixture.apply(create_at(5, 901)).err(), too_many);
    fixture.apply(create_at(50, 901)).unwrap();
    assert_eq!([10, 20, 900, 901].map(|number| exists(&fixture, number)), [false, true, true, true]);
    fixture.catalog.limits.tokens_max = 2;
    assert!(fixture.apply(create_at(50, 902)).is_err(), "one expired token does not make room");
}
