//! `rookery registry rule` and `rookery device rights`.

use prost_reflect::DynamicMessage;
use rookery_engine::domain::pattern::is_listed;
use rookery_engine::domain::plain_text;
use rookery_proto::rookery::fleet::v1 as pb;
use serde_json::{Value as Json, json};

use super::CommandContext;
use super::search::is_application;
use crate::arguments::Format;
use crate::arguments::rule::{AddRule, RightsArguments, RuleCommand};
use crate::arguments::target::{OwnerArguments as _, Reference};
use crate::error::CliError;
use crate::output::table::{self, Column};
use crate::output::value::Value;
use crate::output::{counted, note, print_facts, remark, write};
use crate::pairs;
use crate::resource::{DEVICE, REGISTRY, typed};

const RULES: &str = "rookery.fleet.v1.RuleService";

/// Maximum number of attempts to add a rule while other callers change the rules.
const ATTEMPTS_MAX: u32 = 5;

const RULE_COLUMNS: &[Column] = &[
    Column::new("RULE", "rule"),
    Column::new("DEVICES", "devices").place(2),
    Column::new("MAY PUBLISH TO", "publish"),
    Column::new("MAY READ", "subscribe").place(1),
    Column::new("NOTE", "note").place(3),
];

const RIGHT_COLUMNS: &[Column] = &[
    Column::new("MAY", "may"),
    Column::new("TOPICS", "topics"),
    Column::new("RULE", "rule").place(1),
    Column::new("NOTE", "note").place(2),
];

impl CommandContext {
    pub async fn rule(&mut self, command: &RuleCommand) -> Result<(), CliError> {
        match command {
            RuleCommand::Add(arguments) => self.add_rule(arguments).await,
            RuleCommand::List { owner } => {
                let rules = self.rules_of(&owner.reference()).await?;
                self.print_rules(&rules)
            }
            RuleCommand::Remove(arguments) => {
                let (registry, numbers) = arguments.parse().unwrap_or_else(|error| error.exit());
                let mut rules = to_json(&self.rules_of(&registry).await?)?;
                let list = list_in(&mut rules)?;
                if let Some(number) = numbers.iter().find(|number| **number as usize > list.len()) {
                    let rule = format!("must be the number of one of the {} rules", list.len());
                    return Err(CliError::Argument { flag: "NUMBER", rule, value: number.to_string() });
                }
                let removed: Vec<_> = (1..)
                    .zip(list.iter())
                    .filter(|(number, _)| numbers.contains(number))
                    .map(|(number, rule)| format!("removed rule {number}: {rule}"))
                    .collect();
                let action = format!("remove {} from", counted(removed.len() as u64, "topic rule"));
                let mut number = 0;
                list.retain(|_| {
                    number += 1;
                    !numbers.contains(&number)
                });
                self.approve_for_space(&action, rules["registry_id"].as_str().unwrap_or_default()).await?;
                // No retry if the rules have changed: the numbers may now mean other rules.
                let rules = self.client.call(RULES, "SetRules", rules).await?;
                // Later rules move up, so a repeated command removes another rule. This lets the user add it again.
                remark(&removed.join("\n"));
                self.print_rules(&rules)
            }
        }
    }

    async fn add_rule(&mut self, arguments: &AddRule) -> Result<(), CliError> {
        let rule = json!({
            "devices": pairs::parse("--devices", &arguments.devices)?,
            "publish": arguments.publish,
            "subscribe": arguments.subscribe,
            "note": arguments.note.as_deref().unwrap_or_default(),
        });
        let id = Reference::Id(REGISTRY.id_of(&mut self.client, &arguments.owner.reference()).await?);
        let mut attempts = 1..=ATTEMPTS_MAX;
        loop {
            let mut rules = to_json(&self.rules_of(&id).await?)?;
            list_in(&mut rules)?.push(rule.clone());
            match self.client.call(RULES, "SetRules", rules).await {
                Err(CliError::Refused { code: tonic::Code::Aborted, .. }) if attempts.next().is_some() => {}
                outcome => return self.print_rules(&outcome?),
            }
        }
    }

    async fn rules_of(&mut self, registry: &Reference) -> Result<DynamicMessage, CliError> {
        let id = REGISTRY.id_of(&mut self.client, registry).await?;
        self.client.call(RULES, "GetRules", json!({ "registry_id": id })).await
    }

    fn print_rules(&self, rules: &DynamicMessage) -> Result<(), CliError> {
        for warning in typed::<pb::Rules>(rules)?.warnings {
            note(&format!("warning: {warning}"));
        }
        if self.format != Format::Text {
            return print_facts(self.format, rules);
        }
        let rules = Value::facts(rules, self.format.spelling())?;
        let Some(Value::List(list)) = rules.get("rules") else { return Ok(()) };
        if list.is_empty() {
            remark("no rules: devices can use only their built-in topics");
        }
        let rows: Vec<Value> = list.iter().zip(1_u32..).map(|(rule, number)| row(rule, number)).collect();
        write(&table::shown(RULE_COLUMNS, &rows))
    }

    /// Prints a device's permissions. With `--publish` or `--subscribe`, checks that topic and fails if it is denied.
    pub async fn rights(&mut self, arguments: &RightsArguments) -> Result<(), CliError> {
        let reference = arguments.target.reference();
        let id = DEVICE.id_of(&mut self.client, &reference).await?;
        let mut request = json!({ "device_id": id });
        if let Some(client_id) = &arguments.client_id {
            request["client_id"] = json!(client_id);
        }
        let question = match (&arguments.publish, &arguments.subscribe) {
            (Some(topic), _) => Some(("publish", "publish to", topic)),
            (None, Some(filter)) => Some(("subscribe", "read", filter)),
            (None, None) => None,
        };
        if let Some((field, _, text)) = question {
            request[field] = json!(text);
        }
        let answer = self.client.call(RULES, "GetRights", request).await?;
        let rights = Value::facts(&answer, self.format.spelling())?;
        let Some((_, verb, text)) = question else {
            if self.format != Format::Text {
                return print_facts(self.format, &answer);
            }
            return print_rights(&rights);
        };
        let verdict = rights.get("answer").cloned().unwrap_or(Value::Null);
        let is_allowed = verdict.get("allowed") == Some(&Value::Bool(true));
        match self.format {
            Format::Text => write(&format!("{}\n", said(&verdict, is_allowed)))?,
            _ => print_facts(self.format, &answer)?,
        }
        match is_allowed {
            true => Ok(()),
            false => {
                Err(CliError::NotDone(format!("device {id} may not {verb} {}", plain_text::one_line(text))))
            }
        }
    }
}

fn print_rights(rights: &Value) -> Result<(), CliError> {
    match rights.text("device_type") {
        name if is_application(name) => {
            remark(&format!("a {name} has only the permissions that rules grant"))
        }
        _ => remark("built-in topics such as $me/device/events need no rule"),
    }
    let missing = joined(rights.get("missing_values"));
    if !missing.is_empty() {
        let text = format!("note: some patterns grant nothing, because there is no value for {missing}");
        note(&plain_text::one_line(&text));
    }
    let rows = right_rows(rights);
    if rows.iter().any(|row| is_listed(row.text("pattern"))) {
        note("note: what {listed} grants depends on the topic list of each client's login");
    }
    write(&table::shown(RIGHT_COLUMNS, &rows))
}

/// The pattern of a permission, followed by its exceptions.
fn with_exceptions(right: &Value) -> String {
    match joined(right.get("exceptions")) {
        exceptions if exceptions.is_empty() => right.text("pattern").to_owned(),
        exceptions => format!("{} except {exceptions}", right.text("pattern")),
    }
}

/// The mutable rule list in a `GetRules` response.
fn list_in(rules: &mut Json) -> Result<&mut Vec<Json>, CliError> {
    let list = rules.get_mut("rules").and_then(Json::as_array_mut);
    list.ok_or_else(|| CliError::Answer("the list of rules is missing".to_owned()))
}

/// Converts a response to JSON, so that it can be edited and sent back as a request.
fn to_json(message: &DynamicMessage) -> Result<Json, CliError> {
    let value = Value::facts(message, Format::Json.spelling())?;
    serde_json::to_value(value).map_err(|error| CliError::Answer(error.to_string()))
}

fn joined(values: Option<&Value>) -> String {
    let texts: Vec<&str> = match values {
        Some(Value::List(values)) => values
            .iter()
            .filter_map(|value| if let Value::Text(text) = value { Some(text.as_str()) } else { None })
            .collect(),
        _ => Vec::new(),
    };
    texts.join(", ")
}

/// A rule as a row of the table.
fn row(rule: &Value, number: u32) -> Value {
    let devices = match rule.get("devices") {
        Some(Value::Object(pairs)) if !pairs.is_empty() => {
            let text = |(key, value): &(String, Value)| match value {
                Value::Text(value) => format!("{key}={value}"),
                _ => key.clone(),
            };
            pairs.iter().map(text).collect::<Vec<_>>().join(", ")
        }
        _ => "all".to_owned(),
    };
    let mut row = Value::Object(vec![("rule".to_owned(), Value::Number(number.into()))]);
    row.push_text("devices", &devices);
    row.push_text("publish", &joined(rule.get("publish")));
    row.push_text("subscribe", &joined(rule.get("subscribe")));
    row.push_text("note", rule.text("note"));
    row
}

fn right_rows(rights: &Value) -> Vec<Value> {
    let mut rows = Vec::new();
    for (field, verb) in [("publish", "publish to"), ("subscribe", "read")] {
        let Some(Value::List(list)) = rights.get(field) else { continue };
        rows.extend(list.iter().cloned().map(|mut right| {
            right.push_text("may", verb);
            let topics = with_exceptions(&right);
            right.push_text("topics", &topics);
            right
        }));
    }
    rows
}

/// Formats the result of a permission check as one line.
fn said(verdict: &Value, is_allowed: bool) -> String {
    let yes_or_no = if is_allowed { "yes" } else { "no" };
    let obstacle = verdict.get("obstacle").map_or("", |obstacle| obstacle.text("text"));
    let because = match verdict.get("right") {
        _ if !obstacle.is_empty() => obstacle.to_owned(),
        Some(right @ Value::Object(_)) => {
            let note = match right.text("note") {
                "" => String::new(),
                note => format!(" ({note})"),
            };
            format!("rule {} allows {}{note}", right.number("rule").unwrap_or(0), with_exceptions(right))
        }
        _ if is_allowed => match joined(verdict.get("topics")) {
            topics if topics.is_empty() => "by the device's aliases".to_owned(),
            topics => format!("built in, as {topics}"),
        },
        _ => "no rule grants this permission to the device".to_owned(),
    };
    plain_text::one_line(&format!("{yes_or_no}: {because}")).into_owned()
}
