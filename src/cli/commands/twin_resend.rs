//! `rookery twin resend`.

use rookery_engine::domain::plain_text::one_line;
use rookery_proto::rookery::devices::v1::ResendResponse;
use serde_json::{Value as Json, json};

use super::CommandContext;
use super::twin::TWINS;
use crate::arguments::target::Reference;
use crate::arguments::twin::ResendTwin;
use crate::error::CliError;
use crate::output::{counted, document, note, print_object};
use crate::resource::{DEVICE, REGISTRY, typed};

impl CommandContext {
    pub(super) async fn resend_configs(&mut self, arguments: &ResendTwin) -> Result<(), CliError> {
        let ResendTwin { device, parts, bulk } = arguments;
        bulk.check().unwrap_or_else(|error| error.exit());
        let total = if let Some((registry, selector)) = bulk.selection() {
            let id = REGISTRY.id_of(&mut self.client, &registry).await?;
            let request =
                json!({ "registry_id": id, "where": selector, "parts": parts, "dry_run": bulk.dry_run });
            if !bulk.dry_run && self.needs_approval() {
                let mut dry_run = request.clone();
                dry_run["dry_run"] = json!(true);
                let plan = self.resend_pages(dry_run, true).await?;
                let (configs, devices) = (counted(plan.configs, "config"), counted(plan.devices, "device"));
                let registry = self.client.describe(&[&REGISTRY], &id).await?;
                self.approve(&format!("resend {configs} to {devices} of {registry}")).await?;
            }
            self.resend_pages(request, bulk.dry_run).await?
        } else {
            let id = DEVICE
                .id_of(&mut self.client, &Reference::Either(device.clone().unwrap_or_default()))
                .await?;
            typed(&self.client.call(TWINS, "Resend", json!({ "device_id": id, "parts": parts })).await?)?
        };
        let ResendResponse { devices, configs, errors, error, .. } = total;
        if errors > 0 {
            let devices = counted(errors, "device");
            note(&format!(
                "warning: --where failed for {devices}, which got nothing; first for {}",
                one_line(&error)
            ));
        }
        let counts = json!({ "devices": devices, "configs": configs, "errors": errors });
        print_object(self.format, &document::parse(&counts.to_string())?)?;
        match (devices, configs) {
            (0, _) => note("warning: no device matches"),
            (_, 0) if parts.is_empty() => note("note: no main config is stored; name parts with --part"),
            (_, 0) => note("note: no config is stored for these parts"),
            _ => {}
        }
        if bulk.dry_run {
            note("dry run: nothing was sent");
        }
        Ok(())
    }

    /// Requests all pages, and returns their totals.
    async fn resend_pages(
        &mut self,
        mut request: Json,
        is_dry_run: bool,
    ) -> Result<ResendResponse, CliError> {
        let mut total = ResendResponse::default();
        loop {
            let answer = self.client.call(TWINS, "ResendInRegistry", request.clone()).await;
            if answer.is_err() && total.configs > 0 && !is_dry_run {
                let sent = counted(total.configs, "config");
                note(&format!(
                    "note: stopped after at least {sent}; running the command again sends all of them"
                ));
            }
            let page: ResendResponse = typed(&answer?)?;
            total.devices += page.devices;
            total.configs += page.configs;
            total.errors += page.errors;
            if total.error.is_empty() {
                total.error = page.error;
            }
            if page.next_page_token.is_empty() {
                return Ok(total);
            }
            request["page_token"] = json!(page.next_page_token);
        }
    }
}
