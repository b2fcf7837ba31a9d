//! Property tests of the parsers. Set `PROPTEST_CASES` or `PROPTEST_RNG_SEED` to run more or different cases.

use proptest::collection::{btree_map, vec};
use proptest::prelude::{Just, ProptestConfig, Strategy, any};
use proptest::sample::{Index, select};
use proptest::test_runner::RngSeed;
use proptest::{prop_assert, prop_assert_eq, prop_oneof, proptest};

use super::location::FileErrors;
use super::node::{Content, DEPTH_MAX, Node};
use super::{json, yaml};
use crate::output;
use crate::output::value::Value;

/// Tokens with a special meaning in YAML, JSON or CSV.
const PIECES: [&str; 40] = [
    "\"", "'", "\\", "{", "}", "[", "]", ",", ";", ":", ": ", "- ", "? ", " #", "&a ", "*a", "<<: ",
    "!!str ", "|", ">", "---\n", "\n", "\r\n", "\r", "\t", " ", "  ", "\0", "\u{feff}", "\u{a0}", "ж", "😀",
    "\\ud83d", "null", "~", "name", "x", "1", "%", "\"\"",
];

/// The same cases in every run, unless the environment asks for others.
pub fn seeded() -> ProptestConfig {
    let mut config = ProptestConfig { failure_persistence: None, ..ProptestConfig::default() };
    if config.rng_seed == RngSeed::Random {
        config.rng_seed = RngSeed::Fixed(7);
    }
    config
}

/// Generates short strings that consist mostly of special tokens.
pub fn text() -> impl Strategy<Value = String> {
    let piece = prop_oneof![4 => select(&PIECES[..]).prop_map(str::to_owned), 1 => any::<char>().prop_map(String::from)];
    vec(piece, 0..6).prop_map(|pieces| pieces.concat())
}

/// Corrupts each input with a few random replacements.
pub fn damaged(texts: impl Strategy<Value = String>) -> impl Strategy<Value = String> {
    (texts, vec((any::<Index>(), 0..4_usize, select(&PIECES[..])), 1..5)).prop_map(|(mut text, edits)| {
        for (place, length, piece) in edits {
            let start = text.floor_char_boundary(place.index(text.len() + 1));
            text.replace_range(start..text.floor_char_boundary(start + length), piece);
        }
        text
    })
}

fn value() -> impl Strategy<Value = Value> {
    // Regression: a 1024-character topic alias made an export unreadable.
    let key = || prop_oneof![9 => text(), 1 => (990..1030_usize).prop_map(|length| "k".repeat(length))];
    prop_oneof![9 => text().prop_map(Value::Text), 1 => Just(Value::Null)].prop_recursive(
        4,
        24,
        4,
        move |inner| {
            let object = btree_map(key(), inner.clone(), 0..4)
                .prop_map(|fields| Value::Object(fields.into_iter().collect()));
            prop_oneof![vec(inner, 0..4).prop_map(Value::List), object]
        },
    )
}

fn value_of(node: &Node) -> Value {
    match &node.content {
        Content::Nothing => Value::Null,
        Content::Word(text) | Content::Text(text) => Value::Text(text.clone()),
        Content::List(nodes) => Value::List(nodes.iter().map(value_of).collect()),
        Content::Map(entries) => {
            Value::Object(entries.iter().map(|(key, node)| (key.text.clone(), value_of(node))).collect())
        }
    }
}

fn children(node: &Node) -> impl Iterator<Item = &Node> {
    node.items().iter().chain(node.fields().iter().map(|(_, node)| node))
}

fn depth(node: &Node) -> usize {
    children(node).map(|child| depth(child) + 1).max().unwrap_or_default()
}

/// Whether each value of a JSON text begins at its position.
fn is_in_place(node: &Node, lines: &[&str]) -> bool {
    let first = match &node.content {
        Content::Nothing => Some('n'),
        Content::Word(word) => word.chars().next(),
        Content::Text(_) => Some('"'),
        Content::List(_) => Some('['),
        Content::Map(_) => Some('{'),
    };
    let found = lines[node.location.line as usize - 1].chars().nth(node.location.column as usize - 1);
    found == first && children(node).all(|child| is_in_place(child, lines))
}

proptest! {
    #![proptest_config(seeded())]

    #[test]
    fn what_is_written_reads_back_equal(value in value()) {
        let mut errors = FileErrors::default();
        let (as_yaml, as_json) = (output::yaml::to_yaml(&value), output::json::pretty(&value));
        let mut nodes = yaml::read(&as_yaml, 0, &mut errors);
        nodes.extend(yaml::read(&as_yaml.replace('\n', "\r\n"), 0, &mut errors));
        nodes.extend(json::read(&as_json, 0, &mut errors));
        prop_assert_eq!(nodes.iter().map(value_of).collect::<Vec<_>>(), vec![value; 3], "{}{:?}", as_yaml, errors);
    }

    #[test]
    fn json_is_what_serde_json_takes(text in damaged(value().prop_map(|value| output::json::pretty(&value)))) {
        let mut errors = FileErrors::default();
        let node = json::read(&text, 0, &mut errors);
        prop_assert_eq!(node.is_some(), serde_json::from_str::<serde_json::Value>(&text).is_ok());
        prop_assert_eq!(errors.count(), usize::from(node.is_none()));
        let lines: Vec<&str> = text.split('\n').collect();
        prop_assert!(node.is_none_or(|node| is_in_place(&node, &lines)));
        prop_assert!(errors.sorted().iter().all(|it| (1..=lines.len()).contains(&(it.location.line as usize))));
    }

    #[test]
    fn damaged_yaml_is_a_tree_or_an_error_in_one_of_its_lines(
        text in damaged(value().prop_map(|value| {
            format!("a: &a {{x: [1]}}\nb:\n  <<: [*a]\n  c: *a\n---\n{}", output::yaml::to_yaml(&value))
        }))
    ) {
        let mut errors = FileErrors::default();
        let nodes = yaml::read(&text, 0, &mut errors);
        prop_assert!(!nodes.is_empty() || errors.count() > 0);
        prop_assert!(nodes.iter().all(|node| depth(node) <= DEPTH_MAX));
        let lines = text.split(['\r', '\n']).count();
        prop_assert!(errors.sorted().iter().all(|it| (1..=lines).contains(&(it.location.line as usize))));
    }
}
