//! A Rust source file as words with line numbers: comments and literals are gone, test code is marked.

use proc_macro2::{Delimiter, Spacing, Span, TokenStream, TokenTree};

/// One word or punctuation mark.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Token {
    /// An identifier, `::`, or a single character.
    pub text: String,
    /// Counts from 1.
    pub line: usize,
    /// Stands in an item under `#[cfg(test)]`.
    pub in_test: bool,
}

/// Splits a source file.
pub fn tokens(source: &str) -> Vec<Token> {
    let mut tokens = Vec::new();
    flatten(source.parse().expect("a source file is Rust"), &mut tokens);
    mark_tests(&mut tokens);
    tokens
}

fn flatten(stream: TokenStream, tokens: &mut Vec<Token>) {
    let token =
        |text: &str, span: Span| Token { text: text.to_owned(), line: span.start().line, in_test: false };
    let mut trees = stream.into_iter().peekable();
    while let Some(tree) = trees.next() {
        let is_colon = |tree: &TokenTree| matches!(tree, TokenTree::Punct(mark) if mark.as_char() == ':');
        match &tree {
            TokenTree::Group(group) => {
                let (open, close) = match group.delimiter() {
                    Delimiter::Brace => ("{", "}"),
                    Delimiter::Bracket => ("[", "]"),
                    Delimiter::Parenthesis | Delimiter::None => ("(", ")"),
                };
                tokens.push(token(open, group.span_open()));
                flatten(group.stream(), tokens);
                tokens.push(token(close, group.span_close()));
            }
            TokenTree::Punct(mark)
                if is_colon(&tree)
                    && mark.spacing() == Spacing::Joint
                    && trees.next_if(is_colon).is_some() =>
            {
                tokens.push(token("::", mark.span()));
            }
            TokenTree::Punct(_) | TokenTree::Ident(_) => tokens.push(token(&tree.to_string(), tree.span())),
            TokenTree::Literal(_) => {}
        }
    }
}

/// Marks each item that follows `#[cfg(test)]`, to its closing brace or semicolon.
fn mark_tests(tokens: &mut [Token]) {
    let attribute = ["#", "[", "cfg", "(", "test", ")", "]"];
    for start in 0..tokens.len() {
        let window = tokens[start..].iter().take(attribute.len()).map(|token| token.text.as_str());
        if !window.eq(attribute) {
            continue;
        }
        let mut depth = 0usize;
        for token in &mut tokens[start + attribute.len()..] {
            token.in_test = true;
            match token.text.as_str() {
                "{" => depth += 1,
                "}" if depth <= 1 => break,
                "}" => depth -= 1,
                ";" if depth == 0 => break,
                _ => {}
            }
        }
    }
}

/// A path as written, `crate::mqtt::topic::Name`; a glob ends in `*`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Path {
    /// Its words.
    pub segments: Vec<String>,
    /// Line of its last word.
    pub line: usize,
    /// Stands in an item under `#[cfg(test)]`.
    pub in_test: bool,
    /// Names of the inline modules around it.
    pub inside: Vec<String>,
}

/// All paths of a file, of imports (each branch of a tree by itself) and of expressions and types. Single words
/// outside imports are left out.
pub fn paths(tokens: &[Token]) -> Vec<Path> {
    let mut paths = Vec::new();
    let mut modules: Vec<(String, usize)> = Vec::new();
    let (mut at, mut depth) = (0, 0usize);
    while at < tokens.len() {
        let inside = || modules.iter().map(|(name, _)| name.clone()).collect::<Vec<_>>();
        match tokens[at].text.as_str() {
            "{" => depth += 1,
            "}" => {
                depth = depth.saturating_sub(1);
                modules.retain(|(_, opened)| *opened < depth + 1);
            }
            "mod" if tokens.get(at + 2).is_some_and(|token| token.text == "{") => {
                modules.push((tokens[at + 1].text.clone(), depth + 1));
            }
            // `use<'a>` in a return type captures, it does not import.
            "use" if !next_is(tokens, at, "<") => {
                at = tree(tokens, at + 1, &[], &inside(), &mut paths);
                continue;
            }
            word if is_word(word) && next_is(tokens, at, "::") => {
                let mut segments = vec![word.to_owned()];
                while next_is(tokens, at, "::") && tokens.get(at + 2).is_some_and(|it| is_word(&it.text)) {
                    at += 2;
                    segments.push(tokens[at].text.clone());
                }
                let token = &tokens[at];
                paths.push(Path { segments, line: token.line, in_test: token.in_test, inside: inside() });
                if next_is(tokens, at, "::") {
                    at += 1;
                }
            }
            _ => {}
        }
        at += 1;
    }
    paths
}

fn is_word(text: &str) -> bool {
    text.starts_with(|character: char| character.is_alphabetic() || character == '_')
}

fn next_is(tokens: &[Token], at: usize, text: &str) -> bool {
    tokens.get(at + 1).is_some_and(|token| token.text == text)
}

/// Reads one branch of an import tree that begins at `at`; returns where it ends.
fn tree(
    tokens: &[Token],
    mut at: usize,
    before: &[String],
    inside: &[String],
    paths: &mut Vec<Path>,
) -> usize {
    let mut segments = before.to_vec();
    let mut has_branches = false;
    while let Some(token) = tokens.get(at) {
        match token.text.as_str() {
            ";" | "}" | "," => break,
            "::" => {}
            "as" => at += 1,
            "{" => {
                has_branches = true;
                at += 1;
                while tokens.get(at).is_some_and(|token| token.text != "}") {
                    at = tree(tokens, at, &segments, inside, paths);
                    if tokens.get(at).is_some_and(|token| token.text == ",") {
                        at += 1;
                    }
                }
            }
            word => segments.push(word.to_owned()),
        }
        at += 1;
    }
    if !has_branches && let Some(token) = tokens.get(at.saturating_sub(1)) {
        let inside = inside.to_vec();
        paths.push(Path { segments, line: token.line, in_test: token.in_test, inside });
    }
    at
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(source: &str) -> String {
        tokens(source).into_iter().map(|token| token.text).collect::<Vec<_>>().join(" ")
    }

    fn seen(source: &str) -> Vec<String> {
        paths(&tokens(source)).into_iter().map(|path| path.segments.join("::")).collect()
    }

    #[test]
    fn comments_and_literals_are_not_code() {
        let source = "a /* x /* y */ z */ b // tokio\n\"std::fs \\\" q\" c r#\"a\"b\"# d b\"x\" e '\\'' f '\"' g 'h' <'i>";
        assert_eq!(words(source), "a b c d e f g < ' i >");
    }

    #[test]
    fn an_import_tree_is_its_branches() {
        let source =
            "use crate::{mqtt::{Name, topic::*}, domain as d, store}; use a::b; fn f() { x::y::<Z>(); }";
        let expected =
            ["crate::mqtt::Name", "crate::mqtt::topic::*", "crate::domain", "crate::store", "a::b", "x::y"];
        assert_eq!(seen(source), expected);
    }

    #[test]
    fn test_items_and_inline_modules_are_known() {
        let source = "use a::b;\n#[cfg(test)]\nmod tests {\n use super::*;\n fn f() { g::h() }\n}\nuse c::d;";
        let found = paths(&tokens(source));
        let marks: Vec<_> = found.iter().map(|path| (path.line, path.in_test, path.inside.len())).collect();
        assert_eq!(marks, [(1, false, 0), (4, true, 1), (5, true, 1), (7, false, 0)]);
    }
}
