//! Certificates and passwords of a registry, device or broker.

use rookery_engine::verify::certificate::{is_authority, parse_pem};
use serde_json::json;

use super::CommandContext;
use crate::arguments::Format;
use crate::arguments::credential::{CertificateCommand, PasswordCommand};
use crate::arguments::target::OwnerArguments;
use crate::certificate;
use crate::error::CliError;
use crate::generated_certificate::GeneratedCertificate;
use crate::output::table::{CREATED_AT, ID};
use crate::output::value::{Spelling, Value};
use crate::output::{note, print_message, print_object, terminal};
use crate::resource::{BROKER, DEVICE, ResourceKind};
use crate::secret;

/// Warns users who add a CA as a client certificate and expect the devices that it signed to connect.
const CA_AS_CLIENT_CERTIFICATE: &str = "note: this is a CA certificate. Added here, it authenticates only a client with the CA's own key. To \
     onboard the devices that the CA has signed, use: rookery registry authority add";

impl CommandContext {
    /// `certificate add`, `list`, `delete`
    pub(super) async fn certificate<O: OwnerArguments>(
        &mut self,
        kind: &'static ResourceKind,
        command: &CertificateCommand<O>,
    ) -> Result<(), CliError> {
        match command {
            CertificateCommand::Add { owner, certificate_file, generate_certificate, wait } => {
                let (id, text, generated) = if let Some(directory) = generate_certificate {
                    let found = kind.find(&mut self.client, &owner.reference()).await?;
                    let found = Value::from_message(&found, Spelling::Snake)?;
                    let (id, name) = (found.text("id"), found.text("name"));
                    let generated =
                        GeneratedCertificate::create(directory, if name.is_empty() { id } else { name })?;
                    (id.to_owned(), generated.pem.clone(), Some(generated))
                } else {
                    let file = certificate_file.as_ref().expect("clap requires one of the two flags");
                    let text = certificate::read_client(file)?;
                    (kind.id_of(&mut self.client, &owner.reference()).await?, text, None)
                };
                let request = json!({ kind.id_field: id, "certificate_data": text });
                let result = self.client.change(kind.service, "AddCertificate", request, wait.no_wait).await;
                if let Some(generated) = generated {
                    generated.finish(result.as_ref().err());
                }
                let result = result?;
                if kind.word != BROKER.word
                    && parse_pem(&text).is_ok_and(|(parsed, _)| is_authority(&parsed.der))
                {
                    note(CA_AS_CLIENT_CERTIFICATE);
                }
                let mut added = Value::from_message(&result, self.format.spelling())?;
                if let (Value::Object(fields), Format::Text, true) =
                    (&mut added, self.format, terminal::is_watched())
                {
                    // Echoing the thirty lines of the certificate would bury the fingerprint.
                    fields.retain(|(name, _)| name != "certificate_data");
                }
                print_object(self.format, &added)
            }
            CertificateCommand::List { owner } => {
                let id = kind.id_of(&mut self.client, &owner.reference()).await?;
                self.certificates_of(kind, &id).await
            }
            CertificateCommand::Delete { owner, fingerprint, wait } => {
                let id = kind.id_of(&mut self.client, &owner.reference()).await?;
                if kind.word != DEVICE.word {
                    self.approve_revocation("certificate", &id).await?;
                }
                // With colons, the fingerprint would exceed the API's length limit.
                let fingerprint = fingerprint.replace(':', "").to_ascii_lowercase();
                let was_in_use = self.is_only_used_certificate(&id, &fingerprint).await;
                let request = json!({ kind.id_field: id, "fingerprint": fingerprint });
                let result =
                    self.client.change(kind.service, "DeleteCertificate", request, wait.no_wait).await?;
                if was_in_use {
                    note(&format!(
                        "warning: the {} last connected with this certificate and has used no other, so it may now \
                         be locked out; to undo, add the certificate again",
                        kind.word
                    ));
                }
                print_message(self.format, &result)
            }
        }
    }

    /// `password add`, `list`, `delete`
    pub(super) async fn password<O: OwnerArguments>(
        &mut self,
        kind: &'static ResourceKind,
        command: &PasswordCommand<O>,
    ) -> Result<(), CliError> {
        match command {
            PasswordCommand::Add { owner, source, wait } => {
                if source.password.is_none() && !source.generate_password {
                    self.name_cluster().await;
                }
                let password = match secret::obtain(source)? {
                    Some(password) => password,
                    None => {
                        secret::RequestPassword { text: secret::read("Password: ", true)?, generated: false }
                    }
                };
                let id = kind.id_of(&mut self.client, &owner.reference()).await?;
                let request = json!({ kind.id_field: id, "password": password.text.as_str() });
                self.client.sends_generated_passwords = password.generated;
                let result = self.client.change(kind.service, "AddPassword", request, wait.no_wait).await?;
                self.print_with_password(&result, Some(&password))
            }
            PasswordCommand::List { owner } => {
                let id = kind.id_of(&mut self.client, &owner.reference()).await?;
                self.list_all(kind, "ListPasswords", "passwords", kind.by_id(&id), &[ID, CREATED_AT]).await
            }
            PasswordCommand::Delete { owner, password_id, wait } => {
                let id = kind.id_of(&mut self.client, &owner.reference()).await?;
                if kind.word != DEVICE.word {
                    self.approve_revocation("password", &id).await?;
                }
                let request = json!({ kind.id_field: id, "password_id": password_id });
                let result =
                    self.client.change(kind.service, "DeletePassword", request, wait.no_wait).await?;
                print_message(self.format, &result)
            }
        }
    }
}
