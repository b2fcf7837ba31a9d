//! Reading one key of `device`, `config` or `state` must give the same result as reading it from the whole variable.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rookery_engine::domain::id::DeviceId;
use rookery_engine::domain::kind::Kind;
use rookery_engine::domain::quota::CatalogLimits;
use rookery_outputs::expression::{Expression, STACK_BYTES, Vocabulary};

use super::device_variables::evaluate;
use super::rollouts::tests::cluster::SimulatedCluster;

/// Each variable is in angle brackets.
const EXPRESSIONS: [&str; 20] = [
    "[<device>.id, <device>.name, <device>.type, <device>.labels]",
    "<device>.labels.role == 'pump'",
    "<device>.labels['role']",
    "<device>.labels.site",
    "<device>.labels['site'] == 'a' || <device>.labels.role == 'fan'",
    "[has(<device>.labels.role), has(<device>.labels.site), 'role' in <device>.labels]",
    "[<device>.labels.?site.orValue('none'), <device>.labels.role.x.orValue(1)]",
    "<device>['labels'].role",
    "<device>['site']",
    "<device>.labels[1]",
    "<state>.a",
    "<config>.a",
    "<state>.a.b",
    "has(<state>.a)",
    "!has(<state>.a.b)",
    "has(<config>.b) && <config>.b == <state>.b",
    "<state>.a == <config>.a || <state>.b > 1",
    "<state>.c.orValue(<config>.?c.orValue(7))",
    "[<state>.a, <state>]",
    "<state>.a > 1 || <device>.labels.role == 'pump'",
];
const KEYS: [&str; 4] = ["a", "b", "c", r"\u0061"];
const VALUES: [&str; 10] = [
    "null",
    "1",
    " 2.50 ",
    r#""x""#,
    r#"{"b":3}"#,
    r#"[true, {"a":1}]"#,
    "0.12345678901234567890123",
    "1e100",
    "1e999",
    r#""\ud800""#,
];

fn document(random: &mut StdRng) -> String {
    let count = random.random_range(0..5);
    let entries: Vec<_> = (0..count)
        .map(|_| format!(r#""{}":{}"#, KEYS.choose(random).unwrap(), VALUES.choose(random).unwrap()))
        .collect();
    match random.random_range(0..10) {
        0 => "[1]".to_owned(),
        1 => format!("{{{}", entries.join(",")),
        _ => format!("{{{}}}", entries.join(",")),
    }
}

fn compare_on_a_random_fleet() {
    let seed = std::env::var("ROOKERY_TEST_SEED").map_or(1, |seed| seed.parse().unwrap());
    let mut random = StdRng::seed_from_u64(seed);
    let mut cluster = SimulatedCluster::new(CatalogLimits::default(), 11);
    let ids: Vec<_> = (0..200).map(|number| DeviceId::new(format!("d{number}"))).collect();
    for id in &ids {
        cluster.create_device(id, random.random());
        for kind in [Kind::Config, Kind::State] {
            if random.random_ratio(9, 10) {
                cluster.store(id, kind, &document(&mut random));
            }
        }
    }
    for source in EXPRESSIONS {
        let [by_key, whole] = [("", ""), ("[", "][0]")].map(|(open, close)| {
            let source = ["device", "config", "state"].iter().fold(source.to_owned(), |source, name| {
                source.replace(&format!("<{name}>"), &format!("{open}{name}{close}"))
            });
            Expression::compile(&source, Vocabulary::Device).unwrap()
        });
        assert_eq!(by_key.variables, whole.variables, "{source}");
        for id in &ids {
            let device = cluster.catalog.device(id.as_str()).unwrap();
            let [found, expected] = [&by_key, &whole].map(|expression| {
                format!("{:?}", evaluate(&cluster.catalog, device, cluster.now, |it| it.evaluate(expression)))
            });
            assert_eq!(found, expected, "{source}, for {id} with seed {seed}");
        }
    }
}

#[test]
fn a_single_key_reads_as_in_the_whole_variable() {
    let thread = std::thread::Builder::new().stack_size(STACK_BYTES);
    thread.spawn(compare_on_a_random_fleet).unwrap().join().unwrap();
}
