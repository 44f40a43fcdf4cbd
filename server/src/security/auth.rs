//! The current accounts of `--auth-file`, which are reloaded when the file changes and at SIGHUP.
//!
//! An empty or invalid file changes nothing. Clients that are logged in keep their rights.

use std::io;
use std::sync::Arc;

use memring_config::{Accounts, AuthFile};
use parking_lot::Mutex;

use super::file_watch::{FileWatch, spawn_poller};
use crate::runtime::blocking::BlockingCalls;

/// The accounts that may log in.
pub struct Auth {
    path: String,
    /// Locked only to clone the pointer at a login, and to replace it at a reload.
    accounts: Mutex<Arc<Accounts>>,
    reloads: BlockingCalls,
    /// Held during a reload, so that a slow one cannot undo a later one. No thread that serves takes it.
    reloading: Mutex<()>,
}

impl Auth {
    pub(crate) fn new(file: &AuthFile) -> Self {
        let auth = Self {
            path: file.path.clone(),
            accounts: Mutex::new(Arc::new(file.accounts.clone())),
            reloads: BlockingCalls::for_files(),
            reloading: Mutex::default(),
        };
        auth.log_warnings(&file.accounts);
        auth
    }

    pub(crate) fn accounts(&self) -> Arc<Accounts> {
        Arc::clone(&self.accounts.lock())
    }

    /// Reads the file again, and logs the result.
    pub async fn reload(self: &Arc<Self>) {
        let auth = Arc::clone(self);
        let reloaded = self.reloads.run(move || {
            let _reloading = auth.reloading.lock();
            Accounts::read(&auth.path).map(|accounts| auth.replace(accounts))
        });

        if let Err(why) = reloaded.await.map_err(|error| error.to_string()).flatten() {
            self.warn_of_reload(&why);
        }
    }

    /// Starts a thread that reloads the file whenever it changes.
    pub fn watch_file(self: &Arc<Self>) -> io::Result<()> {
        let mut watch = FileWatch::new(vec![self.path.clone().into()]);
        spawn_poller(self, move |auth| {
            if let Some(why) = watch.poll(|| auth.reload_if_different()) {
                auth.warn_of_reload(why);
            }
        })
    }

    fn reload_if_different(&self) -> Result<(), String> {
        let _reloading = self.reloading.lock();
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
