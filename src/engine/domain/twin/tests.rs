//! Examples of parsing, patching and comparing.

use super::*;

fn document(text: &str) -> TwinDocument {
    TwinDocument::parse(text.as_bytes()).unwrap()
}

#[test]
fn patches_merge_and_numbers_keep_their_digits() {
    for (before, patch, after) in [
        (
            r#"{"a":30,"b":1.10}"#,
            r#"{"c":123456789012345678901234}"#,
            r#"{"a":30,"b":1.10,"c":123456789012345678901234}"#,
        ),
        (r#"{"a":{"b":1,"c":2}}"#, r#"{"a":{"b":null,"d":[null]}}"#, r#"{"a":{"c":2,"d":[null]}}"#),
        (r#"{"a":[1,2]}"#, r#"{"a":[ 3 ]}"#, r#"{"a":[3]}"#),
        (r#"{"a":1,"e":null}"#, r#"{"a":{"b":{"c":null}}}"#, r#"{"a":{"b":{}},"e":null}"#),
        (r#"{"a\"":1}"#, r#"{"x":null}"#, r#"{"a\"":1}"#),
    ] {
        let mut merged = document(before);
        merged.merge(&document(patch));
        assert_eq!(merged.to_string(), after);
    }
}

#[test]
fn a_later_patch_replaces_nested_keys_one_by_one() {
    for (later, rest) in [
        (r#"{"a":{"b":9}}"#, r#"{"a":{"c":2},"d":3}"#),
        (r#"{"a":{"b":9,"c":2},"x":1}"#, r#"{"d":3}"#),
        (r#"{"a":null,"d":{"e":1}}"#, "{}"),
    ] {
        let mut patch = document(r#"{"a":{"b":1,"c":2},"d":3}"#);
        patch.remove_keys_of(&document(later));
        assert_eq!(patch.to_string(), rest);
    }
}

#[test]
fn the_difference_goes_by_keys_whole_lists_and_values() {
    for (config, state, difference) in [
        (r#"{"a":30,"b":"é","z":0}"#, r#"{"a":3.00e1,"b":"\u00e9","c":1,"z":-0.0}"#, "{}"),
        (r#"{"a":9007199254740993}"#, r#"{"a":9007199254740992}"#, r#"{"a":9007199254740993}"#),
        (r#"{"a":{"b":1,"c":2}}"#, r#"{"a":{"b":1,"d":2}}"#, r#"{"a":{"c":2}}"#),
        (r#"{"a":[{"b":1}],"l":[1.0]}"#, r#"{"a":[{"b":1,"c":2}],"l":[1]}"#, r#"{"a":[{"b":1}]}"#),
        (r#"{"a":{},"b":1,"c":-1,"d":10}"#, r#"{"b":"1","c":1,"d":1}"#, r#"{"a":{},"b":1,"c":-1,"d":10}"#),
    ] {
        assert_eq!(document(config).difference(&document(state)).to_string(), difference);
    }
}

#[test]
fn a_patch_is_applied_if_its_values_are_there_and_its_removed_keys_are_not() {
    let patch = document(r#"{"a":{"b":1,"c":null},"d":{"e":null}}"#);
    for (state, is_applied) in [
        (r#"{"a":{"b":1.0,"x":2}}"#, true),
        (r#"{"a":{"b":1,"c":null},"d":{}}"#, true),
        (r#"{"a":{"b":1,"c":0}}"#, false),
        (r#"{"a":{"b":2}}"#, false),
        ("{}", false),
    ] {
        assert_eq!(patch.is_applied_in(&document(state)), is_applied, "{state}");
    }
    for (other, contradicts) in
        [(r#"{"a":{"b":1,"x":2}}"#, false), (r#"{"a":{"c":1}}"#, true), (r#"{"d":1}"#, true)]
    {
        assert_eq!(patch.contradicts(&document(other)), contradicts, "{other}");
    }
}

/// cJSON prints the float 0.1 as 0.10000000149011612, which must not keep a twin out of sync.
#[test]
fn fractions_are_compared_as_32_bit_floats() {
    for (config, state, is_in_sync) in [
        ("0.1", "0.10000000149011612", true),
        ("[-21.7]", "[-2.17000008e1]", true),
        ("0.1", "0.1001", false),
        ("16777217", "16777216", false),
        ("1", "1.00000001", false),
        ("1700000000.5", "1700000001.5", false),
        ("1e-60", "2e-60", false),
        ("1e60", "2e60", false),
    ] {
        let [config, state] = [config, state].map(|value| document(&format!(r#"{{"a":{value}}}"#)));
        assert_eq!(config.difference(&state).is_empty(), is_in_sync, "{config} {state}");
    }
}

#[test]
fn non_objects_and_deep_nesting_are_rejected() {
    let deep = format!("{{\"a\":{}{}}}", "[".repeat(50_000), "]".repeat(50_000));
    assert!(matches!(TwinDocument::parse(deep.as_bytes()), Err(TwinError::TooDeep)));
    assert!(matches!(TwinDocument::parse(b" [1]"), Err(TwinError::NoObject)));
    assert!(matches!(TwinDocument::parse(b"{} x"), Err(TwinError::Syntax(_))));
}

proptest::proptest! {
    #[test]
    fn a_document_is_in_sync_with_its_own_text(text in r#"\{"a":[\[\]{}",:a0-9eE.+-]{0,12}\}"#) {
        if let Ok(read) = TwinDocument::parse(text.as_bytes()) {
            proptest::prop_assert!(read.difference(&document(&read.to_string())).is_empty());
        }
    }
}
