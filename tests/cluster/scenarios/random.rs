//! The guarantees hold for a recorded workload under random faults.

use std::{env, process, sync::Arc, thread, time::Duration};

use rookery_harness::{
    cluster::{Cluster, Options, disk::SmallDisk, network::Way},
    runtime::run,
};

use super::{on_own_nodes, variable};
use crate::{
    checker::{
        Report, Rule, Violation, check, delivery, group,
        queues::{self, Demand},
        view::View,
    },
    history::{Deed, Event, History, MessageNumber, SessionNumber, What},
    nemesis::{Limits, Nemesis},
    workload::{
        Workload, alarms::Alarms, children::Children, habits::Habits, silence::Silence, wakers::Wakers,
    },
};

/// Time of faults in a default run.
const SECONDS: u64 = 30;
/// Enough for a log, its snapshots and the reserve.
const DISK_MEBIBYTES: u32 = 256;

#[test]
fn random_faults_break_no_promise() {
    let nodes = usize::try_from(variable("ROOKERY_CLUSTER_NODES", 3)).expect("a small number");
    let seconds = variable("ROOKERY_CLUSTER_SECONDS", SECONDS);
    let disks = SmallDisk::mount(1).is_some();
    let options = Options {
        learners: nodes.saturating_sub(3),
        disk_mebibytes: disks.then_some(DISK_MEBIBYTES),
        ..Options::three(Way::of_nature())
    };
    let seed = seed();
    let options = options.with_tiny_thresholds(seed % 2 == 1);
    on_own_nodes(options, |cluster| faults(cluster, seed, Duration::from_secs(seconds), disks));
}

/// The seed of this run, printed so that it can be given again.
pub(super) fn seed() -> u64 {
    let seed = variable("ROOKERY_CLUSTER_SEED", variable("ROOKERY_TEST_SEED", 1));
    eprintln!("ROOKERY_CLUSTER_SEED={seed}");
    seed
}

/// Runs a fleet under the faults of a seed and judges what it saw.
pub(super) fn faults(cluster: &Arc<Cluster>, seed: u64, total: Duration, disks: bool) {
    let silence = run(Silence::start(cluster, total));
    let children = run(Children::start(cluster));
    let alarms = run(Alarms::start(cluster));
    let wakers = run(Wakers::start(cluster));
    let habits = run(Habits::start(cluster));
    let workload = run(Workload::start(Arc::clone(cluster), seed));
    run(workload.flows());
    let limits = Limits { nodes: cluster.size(), total, disks, machines: true };
    Nemesis::start(workload.shared(), seed, limits).finish(workload.shared());
    run(workload.flows());
    run(habits.finish());
    run(wakers.finish());
    if let Some(children) = children {
        run(children.finish());
    }
    run(alarms.finish());
    if let Some(silence) = silence {
        run(silence.finish());
    }
    // The default run tests the checker, however many events a fast machine produces.
    let events_max = if total.as_secs() <= SECONDS { usize::MAX } else { SELF_TEST_EVENTS_MAX };
    check_history(workload, events_max);
}

/// Ends a fleet on a healed cluster; fails with the related part of the history if a promise was broken.
pub(super) fn expect_no_violation(workload: Workload) {
    check_history(workload, SELF_TEST_EVENTS_MAX);
}

fn check_history(workload: Workload, self_test_events_max: usize) {
    let cluster = Arc::clone(&workload.shared().cluster);
    let (history, violations) = run(workload.finish());
    if !violations.is_empty() {
        fail(&cluster, &history, &violations);
    }
    expect_sharp_eyes(&history, self_test_events_max);
}

/// Testing the checker repeats the whole check six times, so long runs leave that to the short ones.
const SELF_TEST_EVENTS_MAX: usize = 60_000;

/// Takes demanded receipts out of a good history, one at a time: the checker must miss each. They are one of a clean
/// session and, if there were persistent ones, one of a backlog, of a will, of QoS 2 and of the group. That of QoS 2 is
/// also doubled.
fn expect_sharp_eyes(history: &History, self_test_events_max: usize) {
    let view = View::of(history);
    let demanded = delivery::demanded(&view);
    eprintln!("{} events, {} receipts were demanded, none was missed", history.events.len(), demanded.len());
    let &(session, message) = demanded.first().expect("something was acknowledged and had to arrive");
    let tests_checker = history.events.len() <= self_test_events_max;
    if tests_checker {
        expect_missed(history, &[session], message);
    }
    let sleepers: Vec<_> = view.sessions.values().filter(|session| session.is_persistent).collect();
    if sleepers.is_empty() {
        return;
    }
    let receipts = || sleepers.iter().flat_map(|session| &session.receipts);
    let is_will = |message| view.messages[&message].is_will;
    eprintln!(
        "persistent sessions were resumed {} times and got {} messages, {} with DUP, {} wills",
        sleepers.iter().filter(|session| session.is_present == Some(true)).count(),
        receipts().count(),
        receipts().filter(|receipt| receipt.duplicate).count(),
        receipts().filter(|receipt| is_will(receipt.message)).count(),
    );
    eprintln!(
        "{} messages had QoS 2, and their publishers repeated {}; the group got {}",
        view.messages.values().filter(|sent| sent.quality == 2).count(),
        view.messages.values().filter(|sent| sent.is_repeated).count(),
        view.group.receipts.len(),
    );
    let [waited, will, repeated] =
        queues::demanded(&view).expect("sleepers got a backlog, a will, and a message that was repeated");
    let shared = group::demanded(&view).expect("the group got a message");
    if tests_checker {
        for demand in [&waited, &will, &repeated, &shared] {
            expect_missed(history, &demand.connections, demand.message);
        }
        expect_doubled(history, &view, &repeated);
    }
}

/// A message of QoS 2 comes again after its PUBREL, and looks like any repetition.
fn expect_doubled(history: &History, view: &View, demand: &Demand) {
    let mut receipts = demand.connections.iter().flat_map(|number| &view.sessions[number].receipts);
    let first = receipts.find(|receipt| receipt.message == demand.message).expect("it has come");
    let (message, topic, identifier) = (first.message, first.topic, first.identifier);
    let (receiver, mut history) = (*demand.connections.last().expect("it has connected"), history.clone());
    let again = Deed::Received { message, topic, quality: 2, duplicate: true, identifier };
    for deed in [Deed::Released(identifier), again] {
        let at = history.events.last().expect("much has happened").at + 1;
        history.events.push(Event { at, what: What::Session(receiver, deed) });
    }
    let violations = check(&history);
    let is_noticed = violations.iter().any(|it| it.rule == Rule::Duplicate && it.messages == [message]);
    assert!(is_noticed, "{}", Report { history: &history, violations: &violations });
}

fn expect_missed(history: &History, receivers: &[SessionNumber], taken: MessageNumber) {
    let mut history = history.clone();
    history.events.retain(|event| match event.what {
        What::Session(receiver, Deed::Received { message, .. }) => {
            message != taken || !receivers.contains(&receiver)
        }
        _ => true,
    });
    let violations = check(&history);
    assert_eq!(violations.len(), 1, "{}", Report { history: &history, violations: &violations });
    assert_eq!((violations[0].rule, violations[0].messages[0]), (Rule::Missed, taken));
}

fn fail(cluster: &Cluster, history: &History, violations: &[Violation]) -> ! {
    let test = thread::current().name().unwrap_or_default().to_owned();
    let short = test.rsplit(':').next().unwrap_or_default();
    let directory = env::temp_dir().join(format!("rookery-cluster-{}-{short}", process::id()));
    cluster.save_logs(&directory);
    let events: Vec<_> = history.events.iter().map(ToString::to_string).collect();
    std::fs::write(directory.join("history.txt"), events.join("\n")).expect("the history can be written");
    let report = Report { history, violations };
    panic!("{test}: {report}\nwhole history and logs of the nodes: {}", directory.display());
}
