//! The current accounts of `--auth-file`, which are reloaded when the file changes and at SIGHUP.
//!
//! An empty or invalid file changes nothing. Clients that are logged in keep their rights.

use std::sync::Arc;

use memring_config::{Accounts, AuthFile};
use parking_lot::Mutex;

use super::file_watch::{FileWatch, POLL_INTERVAL};

/// The accounts that may log in.
pub struct Auth {
    path: String,
    /// Locked only to clone the pointer at a login, and to replace it at a reload.
    accounts: Mutex<Arc<Accounts>>,
}

impl Auth {
    pub(crate) fn new(file: &AuthFile) -> Self {
        let auth = Self { path: file.path.clone(), accounts: Mutex::new(Arc::new(file.accounts.clone())) };
        auth.log_warnings(&file.accounts);
        auth
    }

    pub(crate) fn accounts(&self) -> Arc<Accounts> {
        Arc::clone(&self.accounts.lock())
    }

    /// Reads the file again, and logs the result.
    pub fn reload(&self) {
        match Accounts::read(&self.path) {
            Ok(accounts) => self.replace(accounts),
            Err(why) => self.warn_of_reload(&why),
        }
    }

    /// Reloads the file whenever it changes. Never returns.
    pub async fn watch_file(&self) {
        let mut watch = FileWatch::new(vec![self.path.clone().into()]);
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            if let Some(why) = watch.poll(|| self.reload_if_different()) {
                self.warn_of_reload(why);
            }
        }
    }

    fn reload_if_different(&self) -> Result<(), String> {
        let accounts = Accounts::read(&self.path)?;
        if accounts != *self.accounts() {
            self.replace(accounts);
        }
        Ok(())
    }

    fn replace(&self, accounts: Accounts) {
        self.log_warnings(&accounts);
        *self.accounts.lock() = Arc::new(accounts);
        tracing::info!("reloaded --auth-file {}", self.path);
    }

    fn log_warnings(&self, accounts: &Accounts) {
        for warning in accounts.warnings() {
            tracing::warn!("--auth-file {}: {warning}", self.path);
        }
    }

    fn warn_of_reload(&self, why: &str) {
        tracing::warn!("cannot reload --auth-file {}: {why}; keeping the previous accounts", self.path);
    }
}
