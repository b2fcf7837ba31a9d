//! Decides single requests as the developer guide of AWS IoT Core says: "Publish/Subscribe policy examples", "Policy
//! variables" and "Thing policy variables". It has not been compared with the service itself.

use serde_json::Value;

pub const ACCOUNT: &str = "arn:aws:iot:eu-west-1:111122223333:";

/// A connection with one certificate.
pub struct AwsConnection<'a> {
    /// The statements of all its policies.
    pub statements: Vec<&'a Value>,
    /// The policy variables that have a value.
    pub variables: Vec<(&'a str, &'a str)>,
    /// Whether it comes from the address that conditions ask for.
    pub is_from_site: bool,
}

impl AwsConnection<'_> {
    /// A request is allowed if a statement allows it and none denies it.
    pub fn may(&self, action: &str, name: &str) -> bool {
        let kind = match action {
            "iot:Connect" => "client",
            "iot:Subscribe" => "topicfilter",
            _ => "topic",
        };
        let resource = format!("{ACCOUNT}{kind}/{name}");
        let is_action =
            |pattern: &str| wildcards(pattern.to_lowercase().as_bytes(), action.to_lowercase().as_bytes());
        let is_resource =
            |pattern: &str| self.filled(pattern).is_some_and(|pattern| is_arn(&pattern, &resource));
        let applying = self.statements.iter().filter(|statement| {
            lists(statement, "Action", is_action)
                && lists(statement, "Resource", is_resource)
                && self.holds(statement)
        });
        let effects: Vec<&Value> = applying.map(|statement| &statement["Effect"]).collect();
        !effects.is_empty() && effects.iter().all(|effect| *effect == "Allow")
    }

    /// A text with a variable that has no value matches nothing.
    fn filled(&self, text: &str) -> Option<String> {
        let fill = |text: String, (name, value): &(&str, &str)| text.replace(&format!("${{{name}}}"), value);
        let text = if text.contains('$') {
            self.variables.iter().fold(text.to_owned(), fill)
        } else {
            text.to_owned()
        };
        (!text.contains("${")).then_some(text)
    }

    fn holds(&self, statement: &Value) -> bool {
        statement["Condition"].as_object().into_iter().flatten().all(|(operator, tests)| {
            tests.as_object().into_iter().flatten().all(|(variable, expected)| match operator.as_str() {
                "IpAddress" => self.is_from_site,
                "Bool" | "StringEquals" => {
                    self.variables.iter().any(|(name, value)| name == variable && expected == value)
                }
                other => panic!("{other} is not known"),
            })
        })
    }
}

/// Whether `KEY` has an entry that fits, or `NotKEY` has none.
fn lists(statement: &Value, key: &str, fits: impl Fn(&str) -> bool) -> bool {
    let any = |list: &Value| list.as_array().into_iter().flatten().filter_map(Value::as_str).any(&fits);
    statement.get(key).map_or_else(|| !any(&statement[format!("Not{key}")]), any)
}

/// The parts of an ARN are compared one by one; a pattern with fewer of them ends in `*`, which takes the rest.
fn is_arn(pattern: &str, arn: &str) -> bool {
    pattern
        .splitn(6, ':')
        .zip(arn.splitn(6, ':'))
        .all(|(pattern, part)| wildcards(pattern.as_bytes(), part.as_bytes()))
}

fn wildcards(pattern: &[u8], text: &[u8]) -> bool {
    match (pattern, text) {
        ([], _) => text.is_empty(),
        ([b'*', rest @ ..], _) => (0..=text.len()).any(|taken| wildcards(rest, &text[taken..])),
        ([expected, rest @ ..], [found, text @ ..]) => {
            (*expected == b'?' || expected == found) && wildcards(rest, text)
        }
        _ => false,
    }
}
