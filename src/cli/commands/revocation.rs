//! `rookery registry authority revoke`, `link` and `lock-out`, and the CRL files that `revoke` and `add` read.

use std::io::{self, Read as _};
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rookery_engine::input::crl::{self, CRL_FILE_BYTES_MAX, CrlFileError};
use rookery_engine::input::file;
use rookery_proto::rookery::devices::v1::{RevocationSummary, RevokeCertificatesResponse};
use serde_json::json;
use tonic::Code;
use zeroize::Zeroizing;

use super::CommandContext;
use crate::arguments::Format;
use crate::arguments::authority::{LinkArguments, LockOutArguments, RevokeArguments};
use crate::arguments::target::OwnerArguments as _;
use crate::error::CliError;
use crate::output::{counted, note, print_facts, write};
use crate::resource::{REGISTRY, typed};

pub(super) const AUTHORITIES: &str = "rookery.devices.v1.AuthorityService";
const DRY_RUN: &str = "dry run: nothing was changed";

impl CommandContext {
    pub(super) async fn revoke(&mut self, arguments: &RevokeArguments) -> Result<(), CliError> {
        let crl = read_lists(&arguments.crl_file)?;
        let request = json!({
            "registry_id": REGISTRY.id_of(&mut self.client, &arguments.owner.reference()).await?,
            "name": arguments.name,
            "crl": crl,
            "dry_run": arguments.dry_run,
            "no_deadline": arguments.no_deadline,
        });
        if !arguments.dry_run && self.needs_approval() {
            self.approve_list(request.clone()).await?;
        }
        let answer = self.client.call(AUTHORITIES, "Revoke", request).await?;
        let response: RevokeCertificatesResponse = typed(&answer)?;
        match self.format {
            Format::Text => write(&description(&response, arguments.dry_run))?,
            format => print_facts(format, &answer)?,
        }
        print_warnings(&response.warnings);
        if response.undecided_namesakes.is_empty() {
            return Ok(());
        }
        Err(CliError::NotDone(format!(
            "the list {} for its own CA, but does not cover the certificates of {}; decide with `rookery registry \
             authority link`, and either --continues or --unrelated",
            if arguments.dry_run { "would be stored" } else { "is stored" },
            response.undecided_namesakes.join(" and ")
        )))
    }

    pub(super) async fn link_authority(&mut self, arguments: &LinkArguments) -> Result<(), CliError> {
        let LinkArguments { name, owner, namesake, dry_run } = arguments;
        let request = json!({
            "registry_id": REGISTRY.id_of(&mut self.client, &owner.reference()).await?,
            "name": name,
            "continues": namesake.continues.as_deref().unwrap_or_default(),
            "unrelated": namesake.unrelated,
        });
        let action = match &namesake.continues {
            Some(predecessor) => {
                format!("let the CRLs of CA {name:?} and CA {predecessor:?} cover both keys")
            }
            None => format!("declare that CA {name:?} continues no other CA"),
        };
        self.decide_about_authority("Link", request, &action, *dry_run).await
    }

    pub(super) async fn lock_out(&mut self, arguments: &LockOutArguments) -> Result<(), CliError> {
        let LockOutArguments { name, owner, dry_run, undo } = arguments;
        let id = REGISTRY.id_of(&mut self.client, &owner.reference()).await?;
        let action = match undo {
            true => format!("end the lock-out of CA {name:?}"),
            false => format!("lock out every certificate of CA {name:?}"),
        };
        let request = json!({ "registry_id": id, "name": name, "undo": undo });
        self.decide_about_authority("LockOut", request, &action, *dry_run).await
    }

    /// Calls `Link` or `LockOut`. `action` continues the sentence "This command will".
    async fn decide_about_authority(
        &mut self,
        method: &str,
        mut request: serde_json::Value,
        action: &str,
        is_dry_run: bool,
    ) -> Result<(), CliError> {
        let id = request["registry_id"].as_str().unwrap_or_default();
        let registry = self.client.describe(&[&REGISTRY], id).await?;
        let extent = |response: &RevokeCertificatesResponse| {
            let devices = counted(response.affected_devices.into(), "device");
            let backends = counted(response.affected_backends.into(), "backend");
            format!("{action} in {registry}, which newly rejects {devices} and {backends}")
        };
        if !is_dry_run && self.needs_approval() {
            request["dry_run"] = json!(true);
            let plan = self.client.call(AUTHORITIES, method, request.clone()).await?;
            self.approve(&extent(&typed(&plan)?)).await?;
        }
        request["dry_run"] = json!(is_dry_run);
        let answer = self.client.call(AUTHORITIES, method, request).await?;
        let response: RevokeCertificatesResponse = typed(&answer)?;
        match self.format {
            Format::Text => {
                let mut lines =
                    vec![format!("{} {}", if is_dry_run { "would" } else { "done:" }, extent(&response))];
                lines.extend(affected_lines(&response));
                lines.extend(is_dry_run.then(|| DRY_RUN.to_owned()));
                write(&(lines.join("\n") + "\n"))?;
            }
            format => print_facts(format, &answer)?,
        }
        print_warnings(&response.warnings);
        Ok(())
    }

    /// A list that only renews the deadline, or changes one certificate, needs no approval.
    async fn approve_list(&mut self, mut request: serde_json::Value) -> Result<(), CliError> {
        request["dry_run"] = json!(true);
        let plan = self.client.call(AUTHORITIES, "Revoke", request.clone()).await?;
        let plan: RevokeCertificatesResponse = typed(&plan)?;
        let revoked = u64::from(plan.new_revocations) + u64::from(plan.new_holds);
        let (devices, backends) = (u64::from(plan.affected_devices), u64::from(plan.affected_backends));
        if revoked + u64::from(plan.released_holds) < 2 && devices + backends < 2 {
            return Ok(());
        }
        let id = request["registry_id"].as_str().unwrap_or_default();
        let registry = self.client.describe(&[&REGISTRY], id).await?;
        let extent = format!(
            "revoke {} and release {} in {registry}, which affects {} and {}",
            counted(revoked, "certificate"),
            counted(plan.released_holds.into(), "hold"),
            counted(devices, "device"),
            counted(backends, "backend")
        );
        self.approve(&extent).await
    }
}

/// Prints the server's warnings to standard error, where cron reports them.
pub(super) fn print_warnings(warnings: &[String]) {
    for warning in warnings {
        note(&format!("warning: {warning}"));
    }
}

/// Reads a file's lists for the field `crl` of a request; `-` is standard input. Other content, such as the CA's key,
/// never reaches the server.
pub(super) fn read_lists(path: &Path) -> Result<String, CliError> {
    let is_stream = path.to_str() == Some("-");
    let failed = |error| match is_stream {
        true => CliError::Stream { stream: "standard input", error },
        false => CliError::reading(path)(error),
    };
    let source: Box<dyn io::Read> = match is_stream {
        true => Box::new(io::stdin()),
        false => Box::new(std::fs::File::open(file::expand(path)).map_err(failed)?),
    };
    let mut content = Zeroizing::new(Vec::new());
    source.take(CRL_FILE_BYTES_MAX as u64 + 1).read_to_end(&mut content).map_err(failed)?;
    match crl::lists(&content) {
        Ok(lists) => Ok(STANDARD.encode(lists.concat())),
        Err(error @ CrlFileError::TooLarge) => Err(CliError::Refused {
            code: Code::ResourceExhausted,
            message: format!("--crl-file {error}"),
            fields: Vec::new(),
            reason: String::new(),
        }),
        Err(error) => Err(failed(file::invalid(error))),
    }
}

fn description(response: &RevokeCertificatesResponse, is_dry_run: bool) -> String {
    let count = |count: u32, noun: &str| counted(count.into(), noun);
    let mut lines = vec![format!(
        "{}, {}, {}; {} and {} affected",
        count(response.new_revocations, "new revocation"),
        count(response.new_holds, "new hold"),
        count(response.released_holds, "released hold"),
        count(response.affected_devices, "device"),
        count(response.affected_backends, "backend"),
    )];
    lines.extend(affected_lines(response));
    if let Some(RevocationSummary { revoked_count, held_count, next_update_time, .. }) = response.revocations
    {
        let deadline =
            next_update_time.map_or("no deadline".to_owned(), |at| format!("next list due by {at}"));
        lines.push(format!("total: {revoked_count} revoked, {held_count} on hold; {deadline}"));
    }
    lines.extend(is_dry_run.then(|| DRY_RUN.to_owned()));
    lines.join("\n") + "\n"
}

fn affected_lines(response: &RevokeCertificatesResponse) -> Vec<String> {
    let mut lines = Vec::new();
    for it in &response.affected_certificates {
        let name = if it.entity_name.is_empty() { &it.entity_id } else { &it.entity_name };
        lines.push(format!("  {} {name}, serial number {}", it.entity_type, it.serial_number));
    }
    if lines.len() < (response.affected_devices + response.affected_backends) as usize {
        lines.push("  and more".to_owned());
    }
    lines
}
