//! Tests which finding follows from which facts, and that both languages have a text for each finding.

use super::language::{Language, say};
use super::reports::{rejected_since_last_report, with_last_report};
use super::*;

const SECOND: u64 = 1_000_000_000;
/// 2026-12-23T08:00:00Z.
const START: u64 = 1_798_012_800;

fn at(second: u64) -> Timestamp {
    Timestamp::from_nanoseconds((START + second) * SECOND)
}

fn happening(second: u64, event: ConnectionEvent) -> Happening {
    Happening {
        at: at(second),
        event: Some(event),
        subject: "192.0.2.7".to_owned(),
        node: "n2".to_owned(),
        who: ClientMatch::Identity,
    }
}

fn ended_by(second: u64, end: End) -> Happening {
    happening(second, ConnectionEvent::Ended(end))
}

fn refused_for(second: u64, refusal: Refusal) -> Happening {
    happening(second, ConnectionEvent::Refused(refusal))
}

/// A device with a credential and these connection events, newest first.
fn known(happenings: Vec<Happening>) -> DeviceFacts {
    DeviceFacts { has_credential: true, happenings, now: at(3600), ..DeviceFacts::default() }
}

fn reason(known: &DeviceFacts) -> String {
    match diagnose(known) {
        Finding::Refused { refusal, .. } => refusal.code().to_owned(),
        Finding::Ended { end, .. } => end.code().to_owned(),
        other => format!("{other:?}").split([' ', '{']).next().unwrap_or_default().to_owned(),
    }
}

#[test]
fn a_refusal_is_the_reason_only_if_the_device_has_not_got_in_since() {
    let refusal = |second| refused_for(second, Refusal::WrongPassword);
    let (connected, timeout) =
        (happening(20, ConnectionEvent::Connected), ended_by(30, End::KeepAliveTimeout));
    let before = known(vec![timeout.clone(), connected.clone(), refusal(10)]);
    assert_eq!(reason(&before), "keep-alive-timeout");
    let during = known(vec![timeout.clone(), refusal(25), connected.clone()]);
    assert_eq!(reason(&during), "keep-alive-timeout");
    let after = known(vec![refusal(40), timeout, connected]);
    assert_eq!(reason(&after), "refused-wrong-password");
    // The log options suppress the successful connect, but the catalog records it.
    let mut hidden = known(vec![refusal(10)]);
    hidden.monitoring.last_auth_time = Some(at(20));
    assert_eq!(reason(&hidden), "Unexplained");
    hidden.happenings.insert(0, refusal(21));
    assert_eq!(reason(&hidden), "refused-wrong-password");
}

/// The log options were blamed when rotation had discarded the device's records.
#[test]
fn a_log_that_begins_after_the_device_left_is_named() {
    let mut facts = DeviceFacts { log_begins_at: Some(at(1200)), ..known(Vec::new()) };
    facts.monitoring.last_online_time = Some(at(20));
    for language in [Language::English, Language::Russian] {
        let sentence = say(&diagnose(&facts), language).sentence;
        assert!(sentence.contains("08:00") && sentence.contains("08:20"), "{sentence}");
    }
    facts.monitoring.last_online_time = Some(at(1300));
    assert_eq!(reason(&facts), "Unexplained");
}

#[test]
fn the_first_reason_that_holds_is_given() {
    let refusal = refused_for(50, Refusal::WrongPassword);
    let all = DeviceFacts {
        is_disabled: true,
        has_credential: false,
        online_since: Some(at(1)),
        ..known(vec![refusal])
    };
    assert_eq!(reason(&all), "RegistryDisabled");
    assert_eq!(reason(&DeviceFacts { is_disabled: false, ..all.clone() }), "NoCredential");
    let online = DeviceFacts { is_disabled: false, has_credential: true, ..all };
    let Finding::Online { rival: Some(Rival::Refused { address, .. }), .. } = diagnose(&online) else {
        panic!("a second client is refused")
    };
    assert_eq!(address, "192.0.2.7");
    assert_eq!(reason(&DeviceFacts { online_since: None, ..online }), "refused-wrong-password");
    assert_eq!(reason(&known(Vec::new())), "NeverSeen");
}

#[test]
fn a_takeover_loop_is_distinguished_from_a_reconnect() {
    let takeovers = |count: u64| {
        let happenings = (0..count).rev().map(|second| ended_by(3000 + second, End::TakenOver)).collect();
        DeviceFacts { online_since: Some(at(3100)), ..known(happenings) }
    };
    assert_eq!(diagnose(&takeovers(2)), Finding::Online { since: at(3100), rival: None });

    assert_eq!(diagnose(&takeovers(3)), Finding::Online { since: at(3100), rival: Some(Rival::TakesOver) });
    let later = DeviceFacts { now: at(9000), ..takeovers(3) };
    assert_eq!(diagnose(&later), Finding::Online { since: at(3100), rival: None });
}

#[test]
fn a_session_without_an_end_was_lost_with_its_node() {
    let mut lost = known(vec![happening(20, ConnectionEvent::Connected)]);
    lost.monitoring.last_online_time = Some(at(90));
    let Finding::Ended { at: since, end: End::NodeLost, node, .. } = diagnose(&lost) else {
        panic!("the node is lost")
    };
    assert_eq!((since, node.as_str()), (at(90), "n2"));
}

#[test]
fn a_client_that_may_be_the_device_counts_less_than_the_device() {
    let namesake =
        Happening { who: ClientMatch::Name("pump-1".to_owned()), ..refused_for(60, Refusal::UnknownLogin) };
    let only = known(vec![namesake.clone()]);
    let words = say(&diagnose(&only), Language::English);
    assert_eq!(
        words.sentence,
        "A client identifying itself as pump-1 tried to connect at 2026-12-23 08:01 UTC and was rejected: \
         unknown username."
    );
    let both = known(vec![namesake, refused_for(50, Refusal::CredentialRemoved)]);
    assert_eq!(reason(&both), "refused-credential-removed");
}

/// A connected device that had stopped publishing was described only as online.
#[test]
fn the_last_report_is_named_with_and_without_a_threshold() {
    let said = |facts: &DeviceFacts, exceeded_s: Option<u32>, language: Language| {
        with_last_report(say(&diagnose(facts), language), facts, exceeded_s, language)
    };
    let online = "The device has been online since 2026-12-23 08:00 UTC.";
    let mut facts = DeviceFacts { online_since: Some(at(0)), ..known(Vec::new()) };
    assert_eq!(said(&facts, None, Language::English).sentence, online);
    assert_eq!(
        said(&facts, Some(600), Language::English).sentence,
        format!("{online} It has never published, and is silent after 10m.")
    );

    facts.monitoring.last_pub_activity_time = Some(at(300));
    let reporting = said(&facts, None, Language::English);
    assert_eq!(reporting.sentence, format!("{online} The device last published at 2026-12-23 08:05 UTC."));
    assert_eq!(reporting.advice, "");
    let silent = said(&facts, Some(7200), Language::English);
    assert_eq!(
        silent.sentence,
        format!("{online} It has published nothing since 2026-12-23 08:05 UTC, and is silent after 2h.")
    );
    assert!(silent.advice.contains("silent_after"), "{}", silent.advice);
    let russian = said(&facts, Some(7200), Language::Russian).sentence;
    assert!(russian.contains("не публиковало с 23.12.2026 08:05 UTC"), "{russian}");

    facts.stale_since = Some(at(400));
    assert!(!said(&facts, Some(7200), Language::English).sentence.contains("published"));
}

#[test]
fn a_publish_rejected_on_an_earlier_connection_counts_until_the_next_report() {
    let rejection = Happening { subject: "dt/pump".to_owned(), ..ended_by(20, End::PublishNotAllowed) };
    let rejected_topic =
        |facts: &DeviceFacts| rejected_since_last_report(facts, &diagnose(facts)).map(|it| it.topic);
    assert_eq!(rejected_topic(&known(vec![rejection.clone()])), None, "the finding already names it");
    let happenings = vec![happening(21, ConnectionEvent::Connected), rejection];
    let mut facts = DeviceFacts { online_since: Some(at(21)), ..known(happenings) };
    assert_eq!(rejected_topic(&facts).as_deref(), Some("dt/pump"));
    facts.monitoring.last_pub_activity_time = Some(at(30));
    assert_eq!(rejected_topic(&facts), None);
}

#[test]
fn every_finding_is_one_sentence_in_both_languages() {
    let mut findings = vec![
        Finding::RegistryDisabled { registry: "plant-7".to_owned() },
        Finding::NoCredential,
        Finding::Online { since: at(0), rival: None },
        Finding::Online { since: at(0), rival: Some(Rival::TakesOver) },
    ];
    for silent_nodes in [Vec::new(), vec!["n3".to_owned()]] {
        findings.push(Finding::Unexplained { at: at(0), silent_nodes: silent_nodes.clone() });
        findings.push(Finding::NeverSeen { silent_nodes });
    }
    let (subject, node) = ("x".repeat(300), "n2".to_owned());
    findings.extend(End::ALL.iter().map(|end| Finding::Ended {
        at: at(0),
        end: *end,
        subject: subject.clone(),
        node: node.clone(),
        permission: Permission::ByRule,
    }));
    for who in [ClientMatch::Identity, ClientMatch::Name("pump".to_owned()), ClientMatch::Address] {
        findings.extend(Refusal::ALL.iter().map(|refusal| Finding::Refused {
            at: at(0),
            refusal: *refusal,
            subject: "192.0.2.7".to_owned(),
            who: who.clone(),
        }));
    }
    for finding in findings {
        for language in [Language::English, Language::Russian] {
            let words = say(&finding, language);
            assert!(words.sentence.ends_with('.') && !words.sentence.contains("  "), "{}", words.sentence);
            assert!(words.sentence.chars().count() < 300, "{}", words.sentence);
            let is_russian = words.sentence.chars().any(|letter| ('а'..='я').contains(&letter));
            assert_eq!(is_russian, language == Language::Russian, "{}", words.sentence);
        }
    }
    assert_eq!(
        say(&Finding::Online { since: at(0), rival: None }, Language::of_tag("ru-RU")).sentence,
        "Устройство на связи с 23.12.2026 08:00 UTC."
    );
    assert_eq!(Language::of_tag("de"), Language::English);
}
