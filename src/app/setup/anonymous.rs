//! Loads the credentials of anonymous clients, and reloads the password when its file changes.

use std::sync::Arc;

use futures::FutureExt as _;
use rookery_background::task;
use rookery_engine::actors::session::anonymous::AnonymousLogin;

use super::secret_file::{FILE_POLL_INTERVAL, SecretFile};
use super::threads::Threads;
use crate::app::NodeStartError;
use crate::config::AnonymousAccess;

/// Reads the password, and starts the task that follows its file.
///
/// # Errors
/// [`NodeStartError`] if the file cannot be used.
pub fn start(access: &AnonymousAccess, service: &Threads) -> Result<Arc<AnonymousLogin>, NodeStartError> {
    let file = SecretFile::new(&access.password_file);
    let password =
        access.read_password().map_err(NodeStartError::system("security.anonymous_password_file"))?;
    let login =
        Arc::new(AnonymousLogin::new(access.username.clone(), &password, access.accepts_any_username));
    let reloading = reload(access.clone(), file, Arc::clone(&login));
    service.spawn(task::optional("anonymous password", reloading).boxed());
    Ok(login)
}

async fn reload(access: AnonymousAccess, mut file: SecretFile, login: Arc<AnonymousLogin>) {
    loop {
        tokio::time::sleep(FILE_POLL_INTERVAL).await;
        let access = access.clone();
        let Some(password) = file.read_if_changed(move |_| access.read_password()).await else { continue };
        match password {
            Ok(password) => {
                login.set_password(&password);
                tracing::info!("reloaded security.anonymous_password_file");
            }
            Err(error) => {
                tracing::warn!(%error, "cannot reload security.anonymous_password_file; the previous password is used");
            }
        }
    }
}
