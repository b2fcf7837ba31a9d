//! Terminal detection, terminal size and line wrapping.

use std::io::{IsTerminal as _, stderr, stdin, stdout};

use terminal_size::{Height, Width, terminal_size_of};
use unicode_width::{UnicodeWidthChar as _, UnicodeWidthStr as _};

/// The size assumed for terminals that do not report theirs.
const USUAL: (usize, usize) = (80, 24);

/// The width of standard output in characters; `None` if it is not a terminal. `COLUMNS` overrides what the terminal
/// reports.
pub fn width() -> Option<usize> {
    size("COLUMNS").map(|(given, (width, _))| given.unwrap_or(width))
}

/// The height in lines, in the same way. `LINES` overrides it.
pub fn height() -> Option<usize> {
    size("LINES").map(|(given, (_, height))| given.unwrap_or(height))
}

fn size(variable: &str) -> Option<(Option<usize>, (usize, usize))> {
    let given = std::env::var(variable).ok().and_then(|text| text.trim().parse().ok());
    let of_terminal = || match terminal_size_of(stdout()) {
        Some((Width(width @ 1..), Height(height @ 1..))) => (width.into(), height.into()),
        _ => USUAL,
    };
    stdout().is_terminal().then(|| (given.filter(|size| *size > 0), of_terminal()))
}

/// Whether both standard output and standard error go to a terminal; a script redirects at least one.
pub fn is_watched() -> bool {
    stdout().is_terminal() && stderr().is_terminal()
}

/// Whether an interactive prompt is possible.
pub fn can_answer() -> bool {
    stdin().is_terminal() && stderr().is_terminal()
}

/// Wraps text to the terminal width, if standard output is a terminal.
pub fn fitted(text: &str) -> String {
    match width() {
        Some(width) => text.lines().flat_map(|line| broken(line, width)).map(|line| line + "\n").collect(),
        None => text.to_owned(),
    }
}

/// Wraps text to `width` columns, at spaces if possible. Returns at least one line. Chinese characters and emoji take
/// two columns, and combining accents none.
pub fn broken(text: &str, width: usize) -> Vec<String> {
    if text.width() <= width {
        return vec![text.to_owned()];
    }
    let mut lines = vec![String::new()];
    let mut used = 0;
    for (place, word) in text.split(' ').enumerate() {
        let length = word.width();
        if place > 0 && used + 1 + length <= width {
            lines.last_mut().expect("there is a line").push(' ');
            used += 1;
        } else if place > 0 {
            lines.push(String::new());
            used = 0;
        }
        for character in word.chars() {
            let columns = character.width().unwrap_or_default();
            if used > 0 && columns > 0 && used + columns > width {
                lines.push(String::new());
                used = 0;
            }
            lines.last_mut().expect("there is a line").push(character);
            used += columns;
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_broken_at_spaces_and_within_words_that_are_too_long() {
        assert_eq!(broken("", 5), [""]);
        assert_eq!(broken("one two three", 7), ["one two", "three"]);
        assert_eq!(broken("a 0123456789", 4), ["a", "0123", "4567", "89"]);
        assert_eq!(broken("день ночь", 4), ["день", "ночь"]);
        assert_eq!(broken("温度计 a", 5), ["温度", "计 a"]);
        assert_eq!(broken("ab", 0), ["a", "b"]);
    }
}
