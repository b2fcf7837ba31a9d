//! `rookery login` and `rookery logout`. The node runs the device authorization flow (RFC 8628) with the issuer, so the
//! CLI needs neither the client secret nor a route to the issuer.

use std::time::Duration;

use prost_reflect::DynamicMessage;
use rookery_proto::rookery::admin::v1 as pb;
use serde_json::json;
use tokio::time::{sleep, timeout};

use crate::arguments::admin::LoginArguments;
use crate::arguments::{ClientArguments, Format};
use crate::client::{Client, is_retryable, saved_login};
use crate::error::{CliError, using};
use crate::next::quoted;
use crate::output::table::seconds;
use crate::output::value::Value;
use crate::output::{note, print_object, remark, write};
use crate::resource::typed;

const LOGIN_SERVICE: &str = "rookery.admin.v1.LoginService";

/// How much the polling interval grows when the issuer or the node asks for it (RFC 8628, section 3.5).
const SLOW_DOWN: Duration = Duration::from_secs(5);

/// Logs in and saves the token for this context or endpoint.
pub async fn log_in(connection: &ClientArguments, arguments: &LoginArguments) -> Result<(), CliError> {
    let mut client = Client::anonymous(connection)?;
    let no_home = || CliError::NotDone("cannot save a login: set HOME or XDG_CONFIG_HOME".to_owned());
    let path = client.login_file().ok_or_else(no_home)?;
    // Detect a read-only directory before the person opens a browser.
    saved_login::prepare(&path).map_err(using(&path))?;

    let request = json!({ "issuer": arguments.issuer.as_deref().unwrap_or_default() });
    let started: pb::CliLogin = typed(&client.call(LOGIN_SERVICE, "StartCliLogin", request).await?)?;
    note(&format!("Open this page in a browser: {}", started.verification_url));
    note(&format!("Enter or confirm this code:  {}", started.user_code));
    let lifetime = Duration::from_secs(started.expires_in_s.into());
    let expired = |_| CliError::NotDone("the login was not completed in time; start it again".to_owned());
    let response = timeout(lifetime, wait_for_approval(connection, &started)).await.map_err(expired)??;
    let result = Value::from_message(&response, connection.format.spelling())?;

    if let Err(error) = revoke_saved_login(&mut client).await {
        note(&format!("warning: the previous login was not revoked: {error}"));
    }
    saved_login::save(&path, result.text("secret")).map_err(using(&path))?;
    let token = result.get("token").expect("an approved login has a token");
    match connection.format {
        Format::Text => write(&format!(
            "Logged in as {} until {} UTC\n",
            token.text("name"),
            seconds(token.text("expires_at"))
        ))?,
        format => print_object(format, token)?,
    }
    explain_use(connection);
    Ok(())
}

/// Polls until the response has a token. Continues through outages of the node and the issuer.
async fn wait_for_approval(
    connection: &ClientArguments,
    started: &pb::CliLogin,
) -> Result<DynamicMessage, CliError> {
    // The client's own retries would poll faster than the issuer allows.
    let mut client = Client::anonymous(&ClientArguments { retry: 1, ..connection.clone() })?;
    let mut interval = Duration::from_secs(started.interval_s.max(1).into());
    loop {
        sleep(interval).await;
        match client.call(LOGIN_SERVICE, "FinishCliLogin", json!({ "flow": started.flow })).await {
            Ok(response) => match typed(&response)? {
                pb::LoginResult { token: Some(_), .. } => return Ok(response),
                pb::LoginResult { slow_down: true, .. } => interval += SLOW_DOWN,
                _ => {}
            },
            Err(CliError::Refused { reason, .. }) if reason == "LOGIN_THROTTLED" => interval += SLOW_DOWN,
            Err(error) if is_retryable(&error) => note(&format!("{error}; trying again")),
            Err(error) => return Err(error),
        }
    }
}

/// Warns if the next command would not use the login.
fn explain_use(connection: &ClientArguments) {
    if let Some(context) = &connection.active_context {
        if connection.selects_token() {
            note(&format!("note: the token of context {:?} takes precedence over this login", context.name));
        }
        return;
    }
    if connection.selects_token() {
        note("note: --token-file and --data-dir, and their variables, take precedence over this login");
    }
    if let Some(endpoint) = &connection.endpoint
        && std::env::var("ROOKERY_ENDPOINT").ok().as_ref() != Some(endpoint)
    {
        remark(&format!(
            "To use this login without --endpoint: export ROOKERY_ENDPOINT={}",
            quoted(endpoint)
        ));
    }
}

/// Revokes the saved login and deletes its file. The file remains if the server cannot be reached.
pub async fn log_out(connection: &ClientArguments) -> Result<(), CliError> {
    let mut client = Client::anonymous(connection)?;
    if let Some(path) = client.login_file().filter(|path| path.is_file()) {
        revoke_saved_login(&mut client).await?;
        std::fs::remove_file(&path).map_err(using(&path))?;
        note("Logged out");
    } else {
        let place = if connection.active_context.is_some() { "context" } else { "endpoint" };
        note(&format!("You are not logged in to this {place}"));
    }
    print_object(connection.format, &Value::Object(Vec::new()))
}

pub(super) async fn revoke_saved_login(client: &mut Client) -> Result<(), CliError> {
    if !client.use_saved_login()? {
        return Ok(());
    }
    match client.call(LOGIN_SERVICE, "Logout", json!({})).await {
        Ok(_) | Err(CliError::LoginEnded) => Ok(()),
        Err(error) => Err(error),
    }
}
