//! A YAML writer in the style of `yc`: block style, with strings quoted only where necessary.
//!
//! Devices control some of these strings, which rules out `serde-saphyr`: it leaves characters that reverse or hide
//! text (U+202E, U+E0041) unescaped, even in double quotes.

use rookery_engine::domain::plain_text::{escaped, is_plain};

use super::value::Value;

/// YAML limits implicit keys to 1024 characters. Longer keys need the explicit `? key` syntax.
const SIMPLE_KEY_BYTES_MAX: usize = 1000;

/// The value as a YAML document, with a newline at the end.
pub fn to_yaml(value: &Value) -> String {
    let mut out = String::new();
    match value {
        Value::Object(fields) if !fields.is_empty() => write_fields(&mut out, fields, 0),
        Value::List(values) if !values.is_empty() => write_items(&mut out, values, 0),
        scalar => {
            // Indent, or a `---` line within the string would start a new document.
            write_scalar(&mut out, scalar, 2);
            out.push('\n');
        }
    }
    out
}

fn write_fields(out: &mut String, fields: &[(String, Value)], indent: usize) {
    for (index, (name, value)) in fields.iter().enumerate() {
        // The first field of a list item comes right after its dash.
        if index > 0 || !out.ends_with("- ") {
            push_indent(out, indent);
        }
        match text(name) {
            key if key.len() <= SIMPLE_KEY_BYTES_MAX => out.push_str(&key),
            key => {
                out.push_str(&format!("? {key}\n"));
                push_indent(out, indent);
            }
        }
        out.push(':');
        write_nested(out, value, indent);
    }
}

fn write_items(out: &mut String, values: &[Value], indent: usize) {
    for value in values {
        push_indent(out, indent);
        out.push('-');
        match value {
            Value::Object(fields) if !fields.is_empty() => {
                out.push(' ');
                write_fields(out, fields, indent + 2);
            }
            other => write_nested(out, other, indent),
        }
    }
}

/// Writes the value after a field's colon or a list item's dash.
fn write_nested(out: &mut String, value: &Value, indent: usize) {
    match value {
        Value::Object(fields) if !fields.is_empty() => {
            out.push('\n');
            write_fields(out, fields, indent + 2);
        }
        Value::List(values) if !values.is_empty() => {
            out.push('\n');
            write_items(out, values, indent + 2);
        }
        scalar => {
            out.push(' ');
            write_scalar(out, scalar, indent + 2);
            out.push('\n');
        }
    }
}

fn write_scalar(out: &mut String, value: &Value, indent: usize) {
    match value {
        Value::Null => out.push_str("null"),
        Value::Bool(value) => out.push_str(if *value { "true" } else { "false" }),
        Value::Number(number) => out.push_str(&number.to_string()),
        Value::Verbatim(json) => out.push_str(json),
        Value::Text(content) if is_block(content) => write_block(out, content, indent),
        Value::Text(content) => out.push_str(&text(content)),
        Value::List(_) => out.push_str("[]"),
        Value::Object(_) => out.push_str("{}"),
    }
}

/// Whether a text is several plain lines, such as a PEM text.
fn is_block(content: &str) -> bool {
    content.trim_end_matches('\n').contains('\n')
        && !content.starts_with([' ', '\n'])
        && content.chars().all(|character| character == '\n' || is_plain(character))
}

/// A literal block; the indicator after the bar says how many newlines end the text.
fn write_block(out: &mut String, content: &str, indent: usize) {
    let body = content.trim_end_matches('\n');
    let sign = match content.len() - body.len() {
        0 => "-",
        1 => "",
        _ => "+",
    };
    out.push('|');
    out.push_str(sign);
    let lines = if sign == "+" { &content[..content.len() - 1] } else { body };
    for line in lines.split('\n') {
        out.push('\n');
        if !line.is_empty() {
            push_indent(out, indent);
            out.push_str(line);
        }
    }
}

/// Formats a single-line scalar: unquoted if YAML would parse it as the same string, otherwise in double quotes.
fn text(content: &str) -> String {
    if needs_no_quotes(content) {
        return content.to_owned();
    }
    // The escapes of JSON strings are escapes of YAML's double quotes too, except for the surrogate pairs of characters
    // beyond U+FFFF.
    let quoted = serde_json::to_string(content).expect("a text can always be written as JSON");
    let escape = |character, out: &mut String| match u32::from(character) {
        code @ ..=0xffff => out.push_str(&format!("\\u{code:04x}")),
        code => out.push_str(&format!("\\U{code:08x}")),
    };
    escaped(&quoted, is_plain, escape).into_owned()
}

fn needs_no_quotes(content: &str) -> bool {
    const WORDS: [&str; 12] =
        ["null", "true", "false", "yes", "no", "on", "off", "y", "n", "~", ".inf", ".nan"];
    let Some(first) = content.chars().next() else { return false };
    let opens_safely = first.is_alphabetic() || "_/$".contains(first);
    opens_safely
        && !content.ends_with([' ', ':'])
        && !content.contains(": ")
        && !content.contains(" #")
        && content.chars().all(is_plain)
        && !WORDS.contains(&content.to_ascii_lowercase().as_str())
}

fn push_indent(out: &mut String, indent: usize) {
    out.extend(std::iter::repeat_n(' ', indent));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn yaml(json: &str) -> String {
        to_yaml(&serde_json::from_str(json).unwrap())
    }

    /// One generated password in seven began with a digit or a dot. It was printed in quotes, and failed when pasted.
    #[test]
    fn generated_passwords_are_printed_without_quotes() {
        for _ in 0..500 {
            let password = rookery_engine::verify::generate::password();
            assert_eq!(text(&password), *password);
        }
    }

    #[test]
    fn objects_keep_their_order_and_nest() {
        let json = r#"{"id":"are1","created_at":"2019-09-16T10:41:06.489Z","labels":{"b":"1","a":"x"},"done":true,
            "list":[{"id":"x","inner":{"k":"v"}},{"id":"z"}],"empty":{}}"#;
        let expected = "id: are1\ncreated_at: \"2019-09-16T10:41:06.489Z\"\nlabels:\n  b: \"1\"\n  a: x\ndone: true\n\
                        list:\n  - id: x\n    inner:\n      k: v\n  - id: z\nempty: {}\n";
        assert_eq!(yaml(json), expected);
    }

    #[test]
    fn lists_stand_at_the_top() {
        assert_eq!(yaml(r#"[{"id":"a","name":"b"},{"id":"c"}]"#), "- id: a\n  name: b\n- id: c\n");
        assert_eq!(yaml("[]"), "[]\n");
    }

    #[test]
    fn texts_of_several_lines_are_blocks() {
        assert_eq!(yaml(r#""---\na""#), "|-\n  ---\n  a\n");
        assert_eq!(yaml(r#"{"pem":"-----A\nb\n","next":"x"}"#), "pem: |\n  -----A\n  b\nnext: x\n");
        assert_eq!(yaml(r#"{"pem":"-----A\nb"}"#), "pem: |-\n  -----A\n  b\n");
        assert_eq!(yaml(r#"{"pem":"A\nb\n\n"}"#), "pem: |+\n  A\n  b\n\n");
    }

    #[test]
    fn texts_that_yaml_would_read_otherwise_are_quoted() {
        let quoted = [
            "true", "No", "", "123", "-", "a: b", "a #b", "*x", "{a}", "tail ", "a\tb", "\"q\"", "0x1", "!t",
            "@id",
        ];
        for content in quoted {
            assert!(text(content).starts_with('"'), "{content:?}");
        }
        for plain in ["first", "$devices/are1/events", "/iot", "Привет", "a:b", "it's"] {
            assert_eq!(text(plain), plain);
        }
    }

    #[test]
    fn control_and_invisible_characters_are_escaped() {
        // U+009B in a client ID made a whole list of sessions unreadable for YAML parsers.
        assert_eq!(yaml("{\"id\":\"pump\u{9b}2J\"}"), "id: \"pump\\u009b2J\"\n");
        let lines = "{\"text\":\"one\\ntwo\u{202e}\u{e0041}😀\"}";
        assert_eq!(yaml(lines), "text: \"one\\ntwo\\u202e\\U000e0041😀\"\n");
        assert_eq!(yaml("{\"\u{2028}\":\"\u{feff}\"}"), "\"\\u2028\": \"\\ufeff\"\n");
    }
}
