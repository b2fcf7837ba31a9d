//! A topic list needs both `topics_from` and a rule with `{listed}`.

use crate::Site;

/// An authenticator with `topics_from` confined nobody, and `apply` printed only "2 created".
#[test]
fn either_half_of_a_topic_list_gets_a_warning() {
    let site = Site::new();
    let warnings = |selector: &str, pattern: &str, topics_from: &str, flags: &str| {
        let fleet = format!(
            "registries: [{{name: chargers, rules: [{{devices: {{type: {selector}}}, publish: ['{pattern}']}}]}}]
authenticators:
  - {{name: installers, url: 'https://login.invalid/', registry: chargers, username_prefix: i-, as: user{topics_from}}}"
        );
        site.write("fleet.yaml", &fleet);
        let line = format!("apply -f fleet.yaml {flags}");
        let (code, _, stderr) = site.run(&line.split_whitespace().collect::<Vec<_>>());
        assert_ne!(code, 1, "{stderr}");
        ["registry chargers: topics_from of authenticator installers", "{listed} in rule 1 grants nothing"]
            .map(|it| stderr.matches(it).count())
    };
    let topics_from = ", topics_from: {publish: [pub]}";
    for flags in ["--dry-run", "", ""] {
        assert_eq!(warnings("user", "site/#", topics_from, flags), [1, 0]);
    }
    assert_eq!(warnings("user", "{listed}site/#", "", ""), [0, 1]);
    assert_eq!(warnings("service", "{listed}site/#", topics_from, ""), [1, 1]);
    assert_eq!(warnings("user", "{listed}site/#", topics_from, ""), [0, 0]);
    assert_eq!(site.must("apply -f fleet.yaml"), "nothing changes: 2 are up to date\n");
}
