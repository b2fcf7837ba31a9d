//! The CAs of a registry that have the same subject. One may continue the other after a change of keys, or the two may
//! be unrelated. Only a global admin can tell.

use rookery_engine::domain::authority::Authority;
use rookery_engine::domain::catalog::{Ancestry, CrlUpload, RevocationTable};
use rookery_engine::domain::id::RegistryId;
use rookery_engine::domain::revocation::IssuerHint;
use rookery_engine::verify::crl::subject_hint;

use super::validate::FieldViolation;

/// The field that the errors name.
const CONTINUES: &str = "continues";

/// The subject of a CA. Every stored CA is readable.
fn subject(authority: &Authority) -> IssuerHint {
    subject_hint(&authority.certificate.certificate_data.text()).unwrap_or_default()
}

/// An upload that only records the CA.
pub fn empty_upload(registry: RegistryId, authority: Authority) -> CrlUpload {
    let subject = subject(&authority);
    CrlUpload::new(registry, authority, subject)
}

/// Those of a registry's CAs that have the subject of `authority`, and another key.
pub fn namesakes<'a>(authority: &Authority, all: &'a [Authority]) -> Vec<&'a Authority> {
    let own = subject(authority);
    all.iter().filter(|it| it.key_digest != authority.key_digest && subject(it) == own).collect()
}

/// The [`namesakes`] for which nobody has said whether they are related to `authority`.
pub fn undecided<'a>(
    table: &RevocationTable,
    authority: &Authority,
    all: &'a [Authority],
) -> Vec<&'a Authority> {
    let mut found = namesakes(authority, all);
    found.retain(|it| table.is_undecided(&authority.key_digest, &it.key_digest));
    found
}

/// The CA among `all` that `authority` continues.
pub fn predecessor<'a>(
    table: &RevocationTable,
    authority: &Authority,
    all: &'a [Authority],
) -> Option<&'a Authority> {
    let ancestry = table.ancestry(&authority.key_digest);
    all.iter().find(|it| ancestry == Ancestry::Continues(it.key_digest))
}

/// Both commands that decide about two [`undecided`] namesakes. They name a CA without a decision, so that they replace
/// no link, and otherwise the newer one.
pub fn choices(table: &RevocationTable, registry: &RegistryId, mut pair: [&Authority; 2]) -> String {
    pair.sort_by_key(|it| (table.ancestry(&it.key_digest) == Ancestry::Undecided, it.certificate.created_at));
    let [other, named] = pair.map(|it| &it.name);
    format!(
        "a global admin must run `rookery registry authority link {named} --registry-id {registry}`, either with \
         `--continues {other}` if they are one CA that has changed its key, or with `--unrelated`"
    )
}

/// Adds a request's fields `continues` and `unrelated` to an upload. `all` are the registry's CAs.
///
/// # Errors
/// If both fields are set, or `continues` does not name a namesake.
pub fn decide(
    upload: &mut CrlUpload,
    continues: &str,
    is_unrelated: bool,
    all: &[Authority],
) -> Result<(), FieldViolation> {
    let violation = |rule: String| Err(FieldViolation::new(CONTINUES, rule));
    match (continues, is_unrelated) {
        ("", false) => {}
        ("", true) => upload.link(None),
        (_, true) => return violation("must not be combined with unrelated".to_owned()),
        (name, false) => {
            match all.iter().find(|it| it.name == name && it.key_digest != upload.authority.key_digest) {
                Some(found) if subject(found) == upload.subject => upload.link(Some(found)),
                Some(_) => return violation(format!("must name a CA with the same subject (got {name:?})")),
                None => {
                    return violation(format!(
                        "must name another CA of the registry (got {name:?}); a link to a removed CA stays without this \
                     setting"
                    ));
                }
            }
        }
    }
    Ok(())
}

/// Checks a CA that is being added without a decision, beside the CAs `others`.
///
/// # Errors
/// If one of them is a namesake, and no earlier decision covers the two.
pub fn require_decision(
    table: &RevocationTable,
    new: &Authority,
    others: &[Authority],
) -> Result<(), FieldViolation> {
    if table.ancestry(&new.key_digest) != Ancestry::Undecided {
        return Ok(());
    }
    let lineage = table.lineage(&new.key_digest);
    let unlinked = namesakes(new, others).into_iter().filter(|it| !lineage.contains(&it.key_digest));
    let Some(namesake) = unlinked.max_by_key(|it| it.certificate.created_at) else { return Ok(()) };
    let (new, name) = (&new.name, &namesake.name);
    let rule = format!(
        "CA {new:?} has the same subject as CA {name:?}. If that CA has changed its key, pass `--continues {name}`, \
         so that the CRLs of either key cover both. Otherwise pass `--unrelated`. In a fleet file or a request, set \
         `continues: {name}` or `unrelated: true`"
    );
    Err(FieldViolation::new(CONTINUES, rule))
}
