//! Expressions in CEL, the Common Expression Language. No other module names the library.
//!
//! The library has no limit of cost, so what could take long is refused when an expression is compiled. Its arithmetic
//! is replaced: in standard CEL `json.t * 1.8` fails whenever a device sends `21` in place of `21.5`.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, LazyLock};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use cel::common::ast::{EntryExpr, Expr, SourceInfo, operators};
use cel::objects::{Key, Map};
use cel::{Context, Env, ExecutionError, IdedExpr, Value};
use rookery_engine::domain::timestamp::Timestamp;
use serde_json::Value as Json;

/// Longest expression, in bytes.
const SOURCE_BYTES_MAX: usize = 1024;
/// Deepest nesting, which bounds the stack.
const DEPTH_MAX: u16 = 48;
/// The stack of a thread that compiles or evaluates. The parser recurses through each level of its grammar.
pub const STACK_BYTES: usize = 32 << 20;
/// Longest text or list that `+` makes.
const JOINED_MAX: usize = 1 << 20;
/// Fractions are exact integers up to here.
const EXACT_MAX: f64 = (1_u64 << 53) as f64;

const MESSAGE_VARIABLES: [&str; 12] = [
    "id",
    "time",
    "topic",
    "levels",
    "qos",
    "text",
    "base64",
    "json",
    "is_json",
    "properties",
    "device",
    "item",
];
const DEVICE_VARIABLES: [&str; 6] = ["device", "online", "offline_s", "config", "state", "in_sync"];
const DEVICE_KEYS: [&str; 3] = ["id", "name", "labels"];
/// They may stand alone, as in `type(json.t) == string`.
const TYPES: [&str; 10] =
    ["bool", "bytes", "double", "int", "list", "map", "null_type", "string", "type", "uint"];
const FUNCTIONS: [&str; 13] = [
    "size",
    "contains",
    "startsWith",
    "endsWith",
    "bool",
    "bytes",
    "double",
    "dyn",
    "int",
    "string",
    "type",
    "uint",
    "from_unix",
];
/// The operators that are replaced, and their functions, whose names nobody can write.
const ARITHMETIC: [(&str, &str); 4] = [
    (operators::ADD, "+"),
    (operators::SUBSTRACT, "-"),
    (operators::MULTIPLY, "*"),
    (operators::DIVIDE, "/"),
];

static FUNCTIONS_CONTEXT: LazyLock<Context<'static, 'static>> = LazyLock::new(|| {
    let mut context = Context::default();
    for (_, sign) in ARITHMETIC {
        let added = context.add_function(sign, move |left: Value, right: Value| calculate(sign, left, right));
        added.expect("the name is free");
    }
    context.add_function("from_unix", from_unix).expect("the name is free");
    context
});

/// What an expression is about, which says what it may name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Vocabulary {
    /// A message.
    Message,
    /// One `item` of a message.
    Item,
    /// A device with its twin.
    Device,
}

/// Why a text is no expression.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}, column {column}: {rule}")]
pub struct ExpressionError {
    line: usize,
    column: usize,
    rule: String,
}

/// Why an expression has no value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NoValue {
    /// A map lacks this key, which is no fault of the message.
    #[error("no key {0:?}")]
    MissingKey(String),
    #[error("{0}")]
    Failed(String),
}

/// A compiled expression.
#[derive(Debug)]
pub struct Expression {
    tree: IdedExpr,
    /// The variables that it reads.
    pub variables: BTreeSet<&'static str>,
    /// The parts of a twin that it reads.
    pub parts: BTreeSet<String>,
    /// Once for each use of a variable: its name, and the key that is selected from it, if any.
    uses: Vec<(&'static str, Option<String>)>,
}

/// Checks and rewrites a tree.
struct Rewriter<'a> {
    places: &'a SourceInfo,
    vocabulary: Vocabulary,
    uses: Vec<(&'static str, Option<String>)>,
    parts: BTreeSet<String>,
}

impl Expression {
    /// Needs a stack of [`STACK_BYTES`].
    ///
    /// # Errors
    /// [`ExpressionError`].
    pub fn compile(source: &str, vocabulary: Vocabulary) -> Result<Self, ExpressionError> {
        let at_start = |rule| ExpressionError { line: 1, column: 1, rule };
        if source.len() > SOURCE_BYTES_MAX {
            return Err(at_start(format!(
                "must have at most {SOURCE_BYTES_MAX} bytes (got {})",
                source.len()
            )));
        }
        let parser = Env::stdlib().parser().max_recursion_depth(DEPTH_MAX).enable_optional_syntax(false);
        let (mut tree, places) = parser.parse_with_source_info(source).map_err(|found| {
            found.errors.first().map_or_else(
                || at_start("is no expression".to_owned()),
                |error| {
                    // The rest lists the tokens of the grammar.
                    let rule = error
                        .msg
                        .split(" expecting {")
                        .next()
                        .unwrap_or_default()
                        .replace("'<EOF>'", "at the end");
                    ExpressionError {
                        line: error.pos.0.max(1) as usize,
                        column: error.pos.1.max(1) as usize,
                        rule,
                    }
                },
            )
        })?;
        let mut rewriter = Rewriter { places: &places, vocabulary, uses: Vec::new(), parts: BTreeSet::new() };
        rewriter.visit(&mut tree, 0)?;
        let Rewriter { uses, parts, .. } = rewriter;
        Ok(Self { tree, variables: uses.iter().map(|(variable, _)| *variable).collect(), parts, uses })
    }

    /// Whether its value can depend on this key of a variable. Converting the others for it would be wasted.
    pub fn reads_key(&self, variable: &str, key: &str) -> bool {
        self.uses
            .iter()
            .any(|(name, selected)| *name == variable && selected.as_ref().is_none_or(|it| it == key))
    }
}

impl Rewriter<'_> {
    fn refuse(&self, id: u64, rule: String) -> ExpressionError {
        let source = &self.places.source;
        let before =
            &source[..source.floor_char_boundary(self.places.offset_for(id).map_or(0, |it| it.0 as usize))];
        let column = before.rsplit('\n').next().unwrap_or_default().chars().count() + 1;
        ExpressionError { line: before.matches('\n').count() + 1, column, rule }
    }

    fn visit(&mut self, node: &mut IdedExpr, depth: u16) -> Result<(), ExpressionError> {
        let id = node.id;
        if matches!(&node.expr, Expr::Call(call) if call.func_name == "part" && self.vocabulary == Vocabulary::Device)
        {
            return self.part(node).map_err(|rule| self.refuse(id, rule.to_owned()));
        }
        let children: Result<Vec<&mut IdedExpr>, String> = match &mut node.expr {
            _ if depth > DEPTH_MAX => Err(format!("must be nested at most {DEPTH_MAX} deep")),
            Expr::Literal(_) => Ok(Vec::new()),
            Expr::Ident(name) => self.name(name, None).map(|()| Vec::new()),
            Expr::Select(select)
                if matches!(&select.operand.expr, Expr::Ident(it) if it == "device")
                    && !DEVICE_KEYS.contains(&select.field.as_str()) =>
            {
                Err(format!("device has no {}; it has {}", select.field, DEVICE_KEYS.join(", ")))
            }
            Expr::Select(select) => match &select.operand.expr {
                Expr::Ident(name) => {
                    let used = self.name(name, Some(&select.field));
                    return used.map_err(|rule| self.refuse(select.operand.id, rule));
                }
                _ => Ok(vec![&mut *select.operand]),
            },
            Expr::List(list) => Ok(list.elements.iter_mut().collect()),
            Expr::Map(map) => {
                let pairs = map.entries.iter_mut().filter_map(|entry| match &mut entry.expr {
                    EntryExpr::MapEntry(entry) => Some([&mut entry.key, &mut entry.value]),
                    EntryExpr::StructField(_) => None,
                });
                Ok(pairs.flatten().collect())
            }
            Expr::Call(call) => function(&mut call.func_name)
                .map(|()| call.target.as_deref_mut().into_iter().chain(&mut call.args).collect()),
            Expr::Comprehension(_) => {
                Err("loops such as all, exists, map and filter are refused; see `each`".to_owned())
            }
            Expr::Struct(_) | Expr::Unspecified => Err("is not supported".to_owned()),
        };
        children
            .map_err(|rule| self.refuse(id, rule))?
            .into_iter()
            .try_for_each(|child| self.visit(child, depth + 1))
    }

    /// Makes a variable of `part("NAME")`, so that only the parts that are named have to be read.
    fn part(&mut self, node: &mut IdedExpr) -> Result<(), &'static str> {
        let arguments = if let Expr::Call(call) = &node.expr
            && call.target.is_none()
        {
            &call.args[..]
        } else {
            &[]
        };
        let name = match arguments {
            [literal @ IdedExpr { expr: Expr::Literal(_), .. }] => FUNCTIONS_CONTEXT.resolve(literal).ok(),
            _ => None,
        };
        let Some(Value::String(name)) = name else { return Err("part needs one name in quotes") };
        node.expr = Expr::Ident(part_variable(&name));
        self.parts.insert(name.to_string());
        Ok(())
    }

    fn name(&mut self, name: &str, key: Option<&str>) -> Result<(), String> {
        let all: &[&'static str] =
            if self.vocabulary == Vocabulary::Device { &DEVICE_VARIABLES } else { &MESSAGE_VARIABLES };
        match all.iter().copied().find(|known| *known == name) {
            Some("item") if self.vocabulary != Vocabulary::Item => {
                return Err("item needs `each`, and is not known within it".to_owned());
            }
            Some(known) => self.uses.push((known, key.map(str::to_owned))),
            None if TYPES.contains(&name) => {}
            None => {
                return Err(format!(
                    "unknown variable {name}; a text needs quotes, and known are {}",
                    all.join(", ")
                ));
            }
        }
        Ok(())
    }
}

/// The variable that stands for a part of a twin. Nobody can write its name.
pub fn part_variable(part: &str) -> String {
    format!("part {part}")
}

fn function(name: &mut String) -> Result<(), String> {
    if let Some((_, sign)) = ARITHMETIC.iter().find(|(operator, _)| operator == name) {
        (*sign).clone_into(name);
    } else if name == "matches" {
        return Err("regular expressions are refused; there are contains, startsWith and endsWith".to_owned());
    } else if name.chars().all(|it| it.is_alphanumeric() || it == '_') && !FUNCTIONS.contains(&name.as_str())
    {
        return Err(format!("unknown function {name}; known are has, {}", FUNCTIONS.join(", ")));
    }
    Ok(())
}

fn integer(value: &Value) -> Option<i128> {
    match *value {
        Value::Int(number) => Some(number.into()),
        Value::UInt(number) => Some(number.into()),
        _ => None,
    }
}

fn fraction(value: &Value) -> Option<f64> {
    if let Value::Float(number) = value { Some(*number) } else { integer(value).map(|it| it as f64) }
}

fn calculate(sign: &'static str, left: Value, right: Value) -> Result<Value, ExecutionError> {
    let failed = |why: &str| ExecutionError::function_error(sign, why);
    if sign == "/" && fraction(&right) == Some(0.0) {
        return Err(failed("division by zero"));
    }
    if let Some((a, b)) = integer(&left).zip(integer(&right)).filter(|(a, b)| sign != "/" || a % b == 0) {
        let exact = match sign {
            "+" => a.checked_add(b),
            "-" => a.checked_sub(b),
            "*" => a.checked_mul(b),
            _ => a.checked_div(b),
        };
        let fits =
            |it| i64::try_from(it).map(Value::Int).or_else(|_large| u64::try_from(it).map(Value::UInt)).ok();
        return exact.and_then(fits).ok_or_else(|| failed("the result needs more than 64 bits"));
    }
    match (sign, fraction(&left).zip(fraction(&right)), left, right) {
        ("+", Some((a, b)), ..) => Ok(Value::Float(a + b)),
        ("-", Some((a, b)), ..) => Ok(Value::Float(a - b)),
        ("*", Some((a, b)), ..) => Ok(Value::Float(a * b)),
        (_, Some((a, b)), ..) => Ok(Value::Float(a / b)),
        ("+", _, Value::String(a), Value::String(b)) if a.len() + b.len() <= JOINED_MAX => {
            Ok(format!("{a}{b}").into())
        }
        ("+", _, Value::List(a), Value::List(b)) if a.len() + b.len() <= JOINED_MAX => {
            Ok(Value::List(Arc::new([&a[..], &b[..]].concat())))
        }
        (_, _, left, right) => {
            Err(failed(&format!("cannot take a {} and a {}", left.type_of(), right.type_of())))
        }
    }
}

#[expect(clippy::needless_pass_by_value, reason = "the library calls it so")]
fn from_unix(seconds: Value) -> Result<Value, ExecutionError> {
    // A fraction has no more than microseconds in it at today's times.
    let nanoseconds = integer(&seconds).map(|it| it * 1_000_000_000);
    let nanoseconds = nanoseconds.or_else(|| {
        fraction(&seconds).filter(|it| it.abs() < EXACT_MAX).map(|it| (it * 1e6).round() as i128 * 1000)
    });
    let time = nanoseconds.and_then(|it| u64::try_from(it).ok()).map(Timestamp::from_nanoseconds);
    let failed =
        || ExecutionError::function_error("from_unix", "needs seconds since 1970, up to the year 2554");
    time.map(|time| time.rfc3339().into()).ok_or_else(failed)
}

/// The variables of one message or device.
pub struct Variables(Context<'static, 'static>);

impl Default for Variables {
    fn default() -> Self {
        Self(FUNCTIONS_CONTEXT.new_inner_scope())
    }
}

impl Variables {
    /// Gives one a value.
    pub fn set(&mut self, name: &str, value: &Json) {
        self.0.add_variable_from_value(name, from_json(value));
    }

    /// The value of an expression.
    ///
    /// # Errors
    /// [`NoValue`].
    pub fn evaluate(&self, expression: &Expression) -> Result<Json, NoValue> {
        match self.0.resolve(&expression.tree) {
            Ok(value) => to_json(&value).map_err(|why| NoValue::Failed(why.to_owned())),
            Err(ExecutionError::NoSuchKey(key)) => Err(NoValue::MissingKey(key.to_string())),
            // A payload such as `21.5` lacks every key.
            Err(ExecutionError::NoSuchOverload(overload)) if overload.function() == "_._" => {
                Err(NoValue::MissingKey("any, because the value is no object".to_owned()))
            }
            Err(ExecutionError::UndeclaredReference(name)) if *name == "json" => {
                Err(NoValue::Failed("the payload is not JSON".to_owned()))
            }
            Err(ExecutionError::UndeclaredReference(name)) if *name == "text" => {
                Err(NoValue::Failed("the payload is not UTF-8".to_owned()))
            }
            Err(ExecutionError::FunctionError { function, message }) => {
                Err(NoValue::Failed(format!("{function}: {message}")))
            }
            Err(error) => Err(NoValue::Failed(error.to_string())),
        }
    }
}

fn from_json(json: &Json) -> Value {
    match json {
        Json::Null => Value::Null,
        Json::Bool(flag) => Value::Bool(*flag),
        Json::Number(number) => {
            let whole = number.as_i64().map(Value::Int).or_else(|| number.as_u64().map(Value::UInt));
            whole.or_else(|| number.as_f64().map(Value::Float)).unwrap_or(Value::Null)
        }
        Json::String(text) => text.clone().into(),
        Json::Array(items) => Value::List(Arc::new(items.iter().map(from_json).collect())),
        Json::Object(entries) => {
            let entries =
                entries.iter().map(|(key, value)| (Key::String(Arc::new(key.clone())), from_json(value)));
            Value::Map(Map { map: Arc::new(entries.collect::<HashMap<_, _>>()) })
        }
    }
}

fn to_json(value: &Value) -> Result<Json, &'static str> {
    Ok(match value {
        Value::Null => Json::Null,
        Value::Bool(flag) => (*flag).into(),
        Value::Int(number) => (*number).into(),
        Value::UInt(number) => (*number).into(),
        // A column of integers takes `70`, and refuses `70.0`.
        Value::Float(number) if number.fract() == 0.0 && number.abs() < EXACT_MAX => (*number as i64).into(),
        Value::Float(number) => {
            serde_json::Number::from_f64(*number).ok_or("the result is no finite number")?.into()
        }
        Value::String(text) => text.as_str().into(),
        Value::Bytes(bytes) => STANDARD.encode(&**bytes).into(),
        Value::List(items) => items.iter().map(to_json).collect::<Result<_, _>>()?,
        Value::Map(map) => {
            let entry = |(key, value): (&Key, &Value)| Ok((key.to_string(), to_json(value)?));
            Json::Object(map.map.iter().map(entry).collect::<Result<_, &'static str>>()?)
        }
        _ => return Err("the result is no value of JSON"),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[rustfmt::skip]
    const WORDS: [&str; 30] = [
        "json", ".t", ".s", ".big", ".n.l", "[", "]", "(", ")", "{", "}", ":", ",", "?", "-", "+", "*", "/", "%", "0",
        "9223372036854775807", "1e308", "'é'", "size(", "int(", "has(", "timestamp(", "duration(", "from_unix(", " in ",
    ];

    /// Compiling needs a deeper stack than a test has.
    fn compile(source: &str) -> Result<Expression, ExpressionError> {
        let thread = std::thread::Builder::new().stack_size(STACK_BYTES);
        std::thread::scope(|scope| {
            thread
                .spawn_scoped(scope, || Expression::compile(source, Vocabulary::Message))
                .unwrap()
                .join()
                .unwrap()
        })
    }

    fn evaluate(source: &str) -> Result<Json, NoValue> {
        let mut variables = Variables::default();
        variables
            .set("json", &json!({ "t": 21, "f": 21.5, "big": u64::MAX, "s": "a", "n": { "l": [1, 2] } }));
        variables.evaluate(&compile(source).unwrap())
    }

    #[test]
    fn it_knows_which_keys_of_a_variable_it_reads() {
        let compile =
            || Expression::compile("has(state.a.b) && size(config) > 0", Vocabulary::Device).unwrap();
        let thread = std::thread::Builder::new().stack_size(STACK_BYTES).spawn(compile);
        let expression = thread.unwrap().join().unwrap();
        let asked = [("state", "a"), ("state", "b"), ("config", "b"), ("device", "id")];
        assert_eq!(
            asked.map(|(variable, key)| expression.reads_key(variable, key)),
            [true, false, true, false]
        );
    }

    #[test]
    fn integers_and_fractions_mix_and_nothing_is_truncated() {
        for (source, value) in [
            ("json.t * 1.5 + 32", json!(63.5)),
            ("json.t / 2", json!(10.5)),
            ("json.t / 7 % 2", json!(1)),
            ("json.f * 2", json!(43)),
            ("json.big - 1", json!(u64::MAX - 1)),
            ("json.t > 20.5 && json.f < 22 && json.t == 21.0", json!(true)),
            ("json.s + '-' + string(json.t)", json!("a-21")),
            ("{'k': json.n.l + [3]}", json!({ "k": [1, 2, 3] })),
            ("has(json.x) ? 1 : size(json.n.l)", json!(2)),
            ("type(json.s) == string && 't' in json", json!(true)),
            ("from_unix(1700000000.25)", json!("2023-11-14T22:13:20.250Z")),
        ] {
            assert_eq!(evaluate(source), Ok(value), "{source}");
        }
    }

    #[test]
    fn a_missing_key_is_told_from_other_errors() {
        for source in ["json.x", "json.n.x.y", "json.x * 2", "from_unix(json['x'])", "has(json.x.y)"] {
            assert_eq!(evaluate(source), Err(NoValue::MissingKey("x".to_owned())), "{source}");
        }
        assert!(matches!(evaluate("has(json.t.x)"), Err(NoValue::MissingKey(_))));
        for source in
            ["json.s * 2", "1 / 0", "json.big + 1", "from_unix(1700000000000)", "text", "1e308 * 10"]
        {
            assert!(matches!(evaluate(source), Err(NoValue::Failed(_))), "{source}");
        }
    }

    proptest::proptest! {
        #[test]
        fn no_text_panics(words in proptest::collection::vec(proptest::sample::select(&WORDS[..]), 0..9), any in ".{0,20}") {
            for source in [words.concat(), any].iter().filter(|source| compile(source).is_ok()) {
                let _either = evaluate(source);
            }
        }
    }

    #[test]
    fn what_is_unknown_or_could_take_long_is_refused_with_its_place() {
        for (source, start) in [
            ("json.t >\n  limit", "line 2, column 3: unknown variable limit"),
            ("json.t > ", "line 1, column 10: Syntax error"),
            ("device.nme", "line 1, column 7: device has no nme"),
            ("now()", "line 1, column 4: unknown function now"),
        ] {
            let error = compile(source).unwrap_err().to_string();
            assert!(error.starts_with(start), "{error}");
        }
        let (deep, long) = (format!("{}1{}", "(".repeat(500), ")".repeat(500)), ["1"; 500].join("+"));
        for source in [
            "json.l.all(x, x > 1)",
            "[1].map(x, x)",
            "text.matches('a')",
            "",
            &deep,
            &long,
            &"1".repeat(1025),
        ] {
            assert!(compile(source).is_err(), "{source}");
        }
    }
}
