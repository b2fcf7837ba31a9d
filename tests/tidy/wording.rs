//! Names and comments use the words of the field.

use crate::repository::{Finding, report, sources};

/// Characters in a line of a comment. Rows of tables cannot be broken, and are exempt.
const COMMENT_WIDTH_MAX: usize = 120;

/// Words that a newcomer would have to learn, and what to write instead.
const PRIVATE_WORDS: [(&str, &str); 9] = [
    ("lane", "shard"),
    ("owed", "pending"),
    ("tenure", "session lease"),
    ("standing", "state"),
    ("doors", "listeners"),
    ("entrance", "gate"),
    ("news", "update"),
    ("patience", "timeout"),
    ("so many", "this many, at most N"),
];

/// Names a field of the stored format, which was released as `lane`.
const STORED_SESSION_ID: &str = "src/engine/store/wire/session.rs";

#[test]
fn the_product_has_no_private_language() {
    let is_product = |path: &str| path.starts_with("src/") || path.starts_with("cluster/src/");
    let mut findings = Vec::new();
    for source in sources() {
        if !is_product(&source.path) || source.is_test_file() || source.path == STORED_SESSION_ID {
            continue;
        }
        let names = source.tokens.iter().map(|token| (token.line, token.text.as_str()));
        for (line, text) in names.chain(comments(&source.text)) {
            if let Some((word, instead)) = private_word(text) {
                findings.push(Finding::new(&source.path, line, format!("write {instead}, not {word}")));
            }
        }
    }
    report(findings);
}

#[test]
fn comments_fit_on_a_screen() {
    let mut findings = Vec::new();
    for source in sources() {
        for (line, text) in comments(&source.text) {
            let width = text.chars().count();
            if width > COMMENT_WIDTH_MAX && !text.ends_with('|') {
                let rule = format!("{width} characters, at most {COMMENT_WIDTH_MAX}");
                findings.push(Finding::new(&source.path, line, rule));
            }
        }
    }
    report(findings);
}

/// The lines that are comments, with their numbers.
fn comments(text: &str) -> impl Iterator<Item = (usize, &str)> {
    (1..).zip(text.lines()).filter(|(_, line)| line.trim_start().starts_with("//"))
}

/// The first entry of [`PRIVATE_WORDS`] in a sentence or in a name of any case.
fn private_word(text: &str) -> Option<(&'static str, &'static str)> {
    let (mut words, mut after_lowercase) = (" ".to_owned(), false);
    for character in text.chars() {
        if after_lowercase && character.is_uppercase() {
            words.push(' ');
        }
        words.push(if character.is_alphabetic() { character.to_ascii_lowercase() } else { ' ' });
        after_lowercase = character.is_lowercase();
    }
    words.push(' ');
    PRIVATE_WORDS.into_iter().find(|(word, _)| words.contains(&format!(" {word} ")))
}

#[test]
fn private_words_are_found_in_every_case_but_not_inside_of_others() {
    for text in ["LaneState", "OWED_MAX", "is_owed", "OwnTenure", "/// So many bytes."] {
        assert!(private_word(text).is_some(), "{text}");
    }
    for text in ["allowed", "Outstanding", "plane", "// also many"] {
        assert_eq!(private_word(text), None, "{text}");
    }
}
