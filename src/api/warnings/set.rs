//! Collects the warnings that one caller may see. Counts every case, but keeps only the worst few of each kind.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::id::FolderId;
use rookery_engine::domain::plain_text;
use rookery_engine::domain::principal::Principal;
use rookery_engine::domain::session::SessionId;
use rookery_proto::rookery::fleet::v1 as pb;
use rookery_proto::rookery::node::v1::AskWarnings;

use super::kind::{KINDS, WarningKind};
use crate::api::convert::entity_type;
use crate::diagnosis::language::Language;

/// Who is affected by a warning. This also decides who may see the warning.
#[derive(Debug, Clone, Copy)]
pub enum Affected<'a> {
    /// The whole cluster, or the reporting node. Visible only with a global role.
    Cluster,
    /// An issuer or authenticator, by its name. Visible only with a global role.
    IdentitySource(&'a str),
    /// A folder.
    Folder(&'a FolderId),
    /// A registry, device or broker.
    Entity(&'a Principal),
    /// A rollout, by its registry and name.
    Rollout(&'a Principal, &'a str),
    /// A connection, persistent session or shared subscription.
    Session(SessionId),
}

/// The warnings for one caller.
pub struct WarningSet<'a> {
    catalog: &'a Catalog,
    query: &'a AskWarnings,
    by_kind: BTreeMap<String, pb::Warning>,
}

impl<'a> WarningSet<'a> {
    /// An empty set that accepts warnings about the folders of `query`.
    pub fn new(catalog: &'a Catalog, query: &'a AskWarnings) -> Self {
        Self { catalog, query, by_kind: BTreeMap::new() }
    }

    /// Adds one case, unless the caller may not see it or its resource no longer exists. Cases with a higher `weight`
    /// are listed first. `detail` is a short English phrase that mentions nothing outside the affected folder.
    pub fn add(&mut self, kind: &WarningKind, affected: Affected<'_>, weight: u64, detail: &str) {
        let Some(case) = self.describe(affected) else { return };
        if self.query.all_folders || self.query.folder_ids.contains(&case.folder_id) {
            let detail = plain_text::one_line(detail).into_owned();
            self.extend(kind.code, 1, [pb::WarningCase { weight, detail, ..case }]);
        }
    }

    /// Adds one case about a node, unless the caller has no global role.
    pub fn add_for_node(&mut self, kind: &WarningKind, node: &str, detail: &str) {
        if self.query.all_folders {
            let (node, detail) = (node.to_owned(), plain_text::one_line(detail).into_owned());
            self.extend(kind.code, 1, [pb::WarningCase { node, detail, ..pb::WarningCase::default() }]);
        }
    }

    /// Adds what a node has collected for the same query.
    pub fn merge(&mut self, node: &str, warnings: Vec<pb::Warning>) {
        for warning in warnings {
            let cases =
                warning.cases.into_iter().map(|case| pb::WarningCase { node: node.to_owned(), ..case });
            self.extend(&warning.kind, warning.total, cases);
        }
    }

    /// The warnings, the most urgent kind first.
    pub fn finish(mut self, language: Language) -> Vec<pb::Warning> {
        let mut warnings = Vec::new();
        for kind in KINDS {
            let Some(warning) = self.by_kind.remove(kind.code) else { continue };
            let worst = warning.cases.iter().map(|case| case.weight).max().unwrap_or_default();
            let [summary, advice] = kind.at_weight(worst).texts(language).map(str::to_owned);
            warnings.push(pb::Warning { summary, advice, ..warning });
        }
        // A node of a later release may report kinds that this release has no texts for.
        warnings
            .extend(self.by_kind.into_iter().map(|(summary, warning)| pb::Warning { summary, ..warning }));
        for warning in &mut warnings {
            keep_worst(&mut warning.cases, self.query.cases_max as usize);
        }
        warnings
    }

    fn extend(&mut self, kind: &str, total: u64, cases: impl IntoIterator<Item = pb::WarningCase>) {
        let empty = || pb::Warning { kind: kind.to_owned(), ..pb::Warning::default() };
        let warning = self.by_kind.entry(kind.to_owned()).or_insert_with(empty);
        warning.total += total;
        warning.cases.extend(cases);
        let cases_max = self.query.cases_max as usize;
        if warning.cases.len() > 2 * cases_max {
            keep_worst(&mut warning.cases, cases_max);
        }
    }

    fn describe(&self, affected: Affected<'_>) -> Option<pb::WarningCase> {
        match affected {
            Affected::Cluster => Some(pb::WarningCase::default()),
            Affected::IdentitySource(name) => {
                Some(pb::WarningCase { identity_source: name.to_owned(), ..pb::WarningCase::default() })
            }
            Affected::Folder(folder) => Some(pb::WarningCase {
                folder_id: folder.to_string(),
                subject: format!("folder {folder}"),
                ..pb::WarningCase::default()
            }),
            Affected::Entity(principal) => self.describe_entity(principal),
            Affected::Rollout(registry, name) => {
                Some(pb::WarningCase { rollout_name: name.to_owned(), ..self.describe_entity(registry)? })
            }
            Affected::Session(id) => {
                let session = self.catalog.session(id)?;
                let case = self.describe_entity(&session.principal)?;
                let shared_subscription = id.is_shared_subscription();
                let noun = if shared_subscription { "shared subscription" } else { "client" };
                let subject = format!("{}, {noun} {:?}", case.subject, session.client_id.to_string());
                Some(pb::WarningCase { subject, session_id: id.to_string(), shared_subscription, ..case })
            }
        }
    }

    fn describe_entity(&self, principal: &Principal) -> Option<pb::WarningCase> {
        let name = Some(self.catalog.name_of(principal)).filter(|name| !name.is_empty());
        let entity_kind = entity_type(principal);
        Some(pb::WarningCase {
            folder_id: self.catalog.folder_of(principal)?.to_string(),
            entity_kind: entity_kind.to_owned(),
            entity_id: principal.id().to_owned(),
            subject: format!("{entity_kind} {}", name.unwrap_or_else(|| principal.id())),
            ..pb::WarningCase::default()
        })
    }
}

fn keep_worst(cases: &mut Vec<pb::WarningCase>, count: usize) {
    cases.sort_by(|a, b| (Reverse(a.weight), &a.subject).cmp(&(Reverse(b.weight), &b.subject)));
    cases.truncate(count);
}
