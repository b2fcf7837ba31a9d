//! Generated accounts of AWS IoT Core: what [`super::aws_evaluator`] allows each thing, and what it may do here.

use std::collections::BTreeSet;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

use super::aws_evaluator::{ACCOUNT, AwsConnection};
use super::{Comparison, Migration, Tally, seeds, topics_of};

const THINGS: usize = 24;
const NAME: &str = "${iot:Connection.Thing.ThingName}";
const SITE: &str = "${iot:Connection.Thing.Attributes[site]}";

struct AwsThing {
    name: String,
    site: Option<&'static str>,
    certificates: Vec<ThingCertificate>,
    /// The policy of a group of which it is the only member.
    of_group: Vec<Value>,
}

struct ThingCertificate {
    id: String,
    is_active: bool,
    policies: [Vec<Value>; 2],
}

struct Generator(StdRng);

impl Generator {
    fn pick<'a>(&mut self, words: &[&'a str]) -> &'a str {
        words.choose(&mut self.0).expect("there are some")
    }

    fn resource(&mut self) -> String {
        let usual = ["a", "a", "b", "ab", NAME];
        let rare = ["*", "*", "+", "+", "a*", "*b", "?", "a?", SITE, "${iot:ClientId}"];
        let mut levels = Vec::new();
        for _ in 0..self.0.random_range(0..3) {
            levels.push(if self.0.random_bool(0.7) { self.pick(&usual) } else { self.pick(&rare) });
        }
        levels.push(self.pick(&["*", "*", "*", "*", "#", "+", "a", "b", "a*", NAME]));
        let name = levels.join("/");
        match self.0.random_range(0..20) {
            0 => {
                self.pick(&["*", "arn:aws:iot:*", "arn:aws:iot:*:*:topic*", "arn:aws:iot:*:*:*/a"]).to_owned()
            }
            1 => format!("arn:aws:iot:us-east-1:111122223333:topic/{name}"),
            2 => format!("arn:aws:iot:*:*:topic/{name}"),
            3..11 => format!("{ACCOUNT}topic/{name}"),
            _ => format!("{ACCOUNT}topicfilter/{name}"),
        }
    }

    fn statement(&mut self, denials: f64) -> Value {
        let effect = if self.0.random_bool(denials) { "Deny" } else { "Allow" };
        let actions = ["iot:Publish", "iot:Subscribe", "iot:Receive", "iot:*", "iot:*", "iot:pub*", "iot:*e"];
        let [action, resource] = [("Action", "NotAction"), ("Resource", "NotResource")]
            .map(|(usual, rare)| if self.0.random_bool(0.08) { rare } else { usual });
        let (actions, resources) = ([(); 2].map(|()| self.pick(&actions)), [(); 3].map(|()| self.resource()));
        let mut statement = json!({"Effect": effect, action: actions, resource: resources});
        statement["Condition"] = match self.0.random_range(0..15) {
            0 => json!({"IpAddress": {"aws:SourceIp": "192.0.2.0/24"}}),
            1 => json!({"Bool": {"iot:Connection.Thing.IsAttached": "true"}}),
            2 => json!({"StringEquals": {"iot:Connection.Thing.Attributes[site]": "b"}}),
            _ => return statement,
        };
        statement
    }

    fn certificate(&mut self, denials: f64) -> ThingCertificate {
        let client = self.pick(&[NAME, NAME, NAME, NAME, "*", "${iot:ClientId}", "b", "c*"]);
        let connect = json!({"Effect": "Allow", "Action": ["iot:Connect"], "Resource": [format!("{ACCOUNT}client/{client}")]});
        let policies =
            [vec![connect, self.statement(denials)], vec![self.statement(denials), self.statement(denials)]];
        ThingCertificate {
            id: format!("{:064x}", self.0.random::<u128>()),
            is_active: self.0.random_bool(0.9),
            policies,
        }
    }

    fn thing(&mut self, number: usize) -> AwsThing {
        let denials = [0.0, 0.2, 0.4][number % 3];
        let count = if self.0.random_bool(0.15) { 2 } else { 1 };
        AwsThing {
            name: format!("t{number}"),
            site: Some(self.pick(&["", "b", "ab", "a/b"])).filter(|site| !site.is_empty()),
            certificates: (0..count).map(|_| self.certificate(denials)).collect(),
            of_group: self.0.random_bool(0.3).then(|| self.statement(denials)).into_iter().collect(),
        }
    }
}

/// The files that the manual's commands write.
fn export(migration: &Migration, things: &[AwsThing]) {
    let write =
        |name: &str, content: Value| migration.write(&format!("aws/{name}.json"), &content.to_string());
    let policy = |name: &str, statements: &[Value], target: &str| {
        let document = json!({"Version": "2012-10-17", "Statement": statements}).to_string();
        write(&format!("policy-{name}"), json!({"policyName": name, "policyDocument": document}));
        write(&format!("targets-{name}"), json!({"targets": [format!("{ACCOUNT}{target}")]}));
    };
    let (mut listed, mut certificates) = (Vec::new(), Vec::new());
    for AwsThing { name, site, certificates: own, of_group } in things {
        listed.push(json!({"thingName": name, "attributes": {"site": site}}));
        let arns: Vec<String> = own.iter().map(|it| format!("{ACCOUNT}cert/{}", it.id)).collect();
        write(&format!("principals-{name}"), json!({"principals": arns}));
        for ThingCertificate { id, is_active, policies } in own {
            certificates
                .push(json!({"certificateId": id, "status": if *is_active { "ACTIVE" } else { "REVOKED" }}));
            for (number, statements) in policies.iter().enumerate() {
                policy(&format!("{id}.{number}"), statements, &format!("cert/{id}"));
            }
        }
        if !of_group.is_empty() {
            policy(&format!("of.{name}"), of_group, &format!("thinggroup/with-{name}"));
            write(&format!("group-with-{name}"), json!({"things": [name]}));
        }
    }
    write("things", json!({"things": listed}));
    write("certificates", json!({"certificates": certificates}));
}

/// Every filter that selects a topic.
fn filters_of(topic: &str) -> Vec<String> {
    let (mut beginnings, mut filters) = (vec![String::new()], vec!["#".to_owned()]);
    for level in topic.split('/') {
        beginnings = beginnings.iter().flat_map(|it| [format!("{it}{level}/"), format!("{it}+/")]).collect();
        filters.extend(beginnings.iter().map(|beginning| format!("{beginning}#")));
    }
    filters.extend(beginnings.iter().map(|it| it[..it.len() - 1].to_owned()));
    filters
}

/// Where a certificate can publish and what it can read, under any client identifier. `None` if none lets it in.
fn allowed(
    thing: &AwsThing,
    certificate: &ThingCertificate,
    is_from_site: bool,
    topics: &[String],
) -> Option<[BTreeSet<String>; 2]> {
    let mut rights: Option<[BTreeSet<String>; 2]> = None;
    for client in [thing.name.as_str(), "b", "c0", "0", "0/a"].into_iter().filter(|_| certificate.is_active) {
        let mut statements: Vec<&Value> = certificate.policies.iter().flatten().collect();
        let mut variables = vec![("iot:ClientId", client)];
        // The thing is found by the client identifier.
        if client == thing.name {
            statements.extend(&thing.of_group);
            variables.extend([
                ("iot:Connection.Thing.ThingName", client),
                ("iot:Connection.Thing.IsAttached", "true"),
            ]);
            variables.extend(thing.site.map(|site| ("iot:Connection.Thing.Attributes[site]", site)));
        }
        let connection = AwsConnection { statements, variables, is_from_site };
        if !connection.may("iot:Connect", client) {
            continue;
        }
        let [published, read] = rights.get_or_insert_default();
        for topic in topics {
            if !published.contains(topic) && connection.may("iot:Publish", topic) {
                published.insert(topic.clone());
            }
            let may_subscribe =
                || filters_of(topic).iter().any(|filter| connection.may("iot:Subscribe", filter));
            if !read.contains(topic) && connection.may("iot:Receive", topic) && may_subscribe() {
                read.insert(topic.clone());
            }
        }
    }
    rights
}

fn compare(thing: &AwsThing, device: &Value, report: &str, seed: u64, tally: &mut Tally) {
    let topics = topics_of(&["a", "b", "ab", &thing.name]);
    let documents: Vec<_> = thing.certificates.iter().map(|it| &it.policies).collect();
    let case =
        format!("seed {seed}, site {:?}: {} and {}", thing.site, json!(documents), json!(thing.of_group));
    // Each certificate that can log in here, from the site and from elsewhere.
    let mut circumstances = Vec::new();
    for certificate in &thing.certificates {
        let places = if case.contains("IpAddress") { &[true, false][..] } else { &[true] };
        let before: Vec<_> = places.iter().map(|it| allowed(thing, certificate, *it, &topics)).collect();
        let is_named = report.contains(&format!("`{}` of `{}`", certificate.id, thing.name));
        if device["certificates"].to_string().contains(&certificate.id) {
            assert!(
                is_named || before.iter().all(Option::is_some),
                "{} could not connect: {case}",
                thing.name
            );
            circumstances.extend(before.into_iter().map(Option::unwrap_or_default));
        } else {
            assert!(is_named, "{} has lost a certificate in silence: {case}", thing.name);
        }
    }
    let values = [("{name}", thing.name.as_str()), ("{label.site}", thing.site.unwrap_or_default())];
    let id = device["id"].as_str().expect("a device has an id");
    for (action, here) in Comparison::of(id, &values, report, &case).iter().enumerate() {
        for topic in &topics {
            let count = circumstances.iter().filter(|rights| rights[action].contains(topic)).count();
            here.check(topic, count > 0 && count == circumstances.len(), count > 0, tally);
        }
    }
}

#[test]
fn policies_give_what_they_give_in_aws() {
    let mut tally = Tally::default();
    for seed in seeds(2) {
        let mut generator = Generator(StdRng::seed_from_u64(seed));
        let things: Vec<AwsThing> = (0..THINGS).map(|number| generator.thing(number)).collect();
        let migration = Migration::new(&format!("aws-{seed}"));
        export(&migration, &things);
        let (report, devices) =
            (migration.import("aws aws --accept unknown-certificates"), migration.devices());
        for thing in &things {
            let device =
                devices.iter().find(|device| device["name"] == thing.name).expect("each thing is a device");
            compare(thing, device, &report, seed, &mut tally);
        }
    }
    assert!(tally.kept > tally.reported, "{tally:?}");
}
