//! The library's evaluator, with Rookery's arithmetic. Expressions that worked in 0.3.0 must keep their results.

use std::collections::HashMap;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use cel::common::ast::{EntryExpr, Expr};
use cel::objects::{Key, Map};
use cel::{Context, ExecutionError, IdedExpr, Value};
use proptest::sample::select;
use proptest::strategy::Strategy as _;
use serde_json::Value as Json;

use super::{PAYLOAD, value_of};
use crate::datum::EXACT_MAX;
use crate::expression::compile::parse;
use crate::expression::{Expression, NoValue, Vocabulary};
use crate::testing::{for_all, with_deep_stack};

const SIGNS: [&str; 5] = ["+", "-", "*", "/", "%"];
const JOINED_MAX: usize = 1 << 20;

#[rustfmt::skip]
const OPERANDS: &[&str] = &[
    "json.t", "json.f", "json.big", "json.s", "json.n", "json.n.l", "json.none", "json.x", "text", "0", "1u", "1.0",
    "(-9223372036854775808)", "'l'", "'1'", "b'a'", "true", "false", "{1: 2}", "int",
];
#[rustfmt::skip]
const FORMS: &[&str] = &[
    "A + B", "A - B", "A * B", "A / B", "A % B", "A == B", "A != B", "A < B", "A <= B", "A > B", "A >= B", "A in B",
    "A && B", "A || B", "A ? B : 7", "!A", "-A", "A[B]", "A.l", "has(A.l)", "[A, B]", "{A: B}", "size({A: 1, B: 2})",
    "size(A)", "A.size()", "A.contains(B)", "A.startsWith(B)", "A.endsWith(B)", "contains(A, B)", "A.int()",
    "bool(A)", "bytes(A)", "double(A)", "int(A)", "string(A)", "uint(A)", "dyn(A)", "type(A)",
];

fn filled(form: &str, a: &str, b: &str) -> String {
    form.replace('A', &format!("({a})")).replace('B', &format!("({b})"))
}

fn context() -> Context<'static, 'static> {
    let mut context = Context::default();
    for sign in SIGNS {
        context.add_function(sign, move |left: Value, right: Value| calculate(sign, left, right)).unwrap();
    }
    context.add_variable_from_value("json", from_json(&serde_json::from_str(PAYLOAD).unwrap()));
    context
}

fn compare(context: &Context<'_, '_>, source: &str) {
    let (mut tree, _) = parse(source).unwrap();
    replace_arithmetic(&mut tree);
    let expected = match context.resolve(&tree) {
        Ok(value) => to_json(&value).map_err(|_| "failed"),
        Err(ExecutionError::NoSuchKey(_)) => Err("missing"),
        Err(ExecutionError::NoSuchOverload(overload)) if overload.function() == "_._" => Err("missing"),
        Err(_) => Err("failed"),
    };
    let expression = Expression::compile(source, Vocabulary::Message).unwrap();
    let kind = |error| if matches!(error, NoValue::MissingKey(_)) { "missing" } else { "failed" };
    let found = value_of(&expression);
    // The library finds a list or a map in no map. An error shows the mistake in the expression.
    if source.contains(" in ")
        && found.as_ref().is_err_and(|error| error.to_string().contains("a map key cannot be"))
    {
        return;
    }
    assert_eq!(found.map_err(kind), expected, "{source}");
}

#[test]
fn every_operation_agrees_on_every_pair_of_operands() {
    with_deep_stack(|| {
        let context = context();
        for form in FORMS {
            let seconds = if form.contains('B') { OPERANDS } else { &[""] };
            for a in OPERANDS {
                seconds.iter().for_each(|b| compare(&context, &filled(form, a, b)));
            }
        }
    });
}

#[test]
fn nested_expressions_agree() {
    with_deep_stack(|| {
        let context = context();
        let sources = select(OPERANDS).prop_map(str::to_owned).prop_recursive(3, 12, 2, |inner| {
            (select(FORMS), inner.clone(), inner).prop_map(|(form, a, b)| filled(form, &a, &b))
        });
        for_all(500, &sources, |source| compare(&context, &source));
    });
}

fn replace_arithmetic(node: &mut IdedExpr) {
    match &mut node.expr {
        Expr::Select(select) => replace_arithmetic(&mut select.operand),
        Expr::List(list) => list.elements.iter_mut().for_each(replace_arithmetic),
        Expr::Map(map) => {
            for entry in &mut map.entries {
                if let EntryExpr::MapEntry(entry) = &mut entry.expr {
                    replace_arithmetic(&mut entry.key);
                    replace_arithmetic(&mut entry.value);
                }
            }
        }
        Expr::Call(call) => {
            if let Some(sign) = SIGNS.into_iter().find(|sign| call.func_name == format!("_{sign}_")) {
                sign.clone_into(&mut call.func_name);
            }
            call.target.as_deref_mut().into_iter().chain(&mut call.args).for_each(replace_arithmetic);
        }
        _ => {}
    }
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
    if matches!(sign, "/" | "%") && fraction(&right) == Some(0.0) {
        return Err(failed("division by zero"));
    }
    if let ("%", Value::UInt(a), Value::UInt(b)) = (sign, &left, &right) {
        return Ok(Value::UInt(a % b));
    }
    if let Some((a, b)) = integer(&left).zip(integer(&right)).filter(|(a, b)| sign != "/" || a % b == 0) {
        let exact = match sign {
            "+" => a.checked_add(b),
            "-" => a.checked_sub(b),
            "*" => a.checked_mul(b),
            "%" => a.checked_rem(b),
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
        ("%", Some((a, b)), ..) => Ok(Value::Float(a % b)),
        (_, Some((a, b)), ..) => Ok(Value::Float(a / b)),
        ("+", _, Value::Bytes(a), Value::Bytes(b)) => Ok(Value::Bytes(Arc::new([&a[..], &b[..]].concat()))),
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
