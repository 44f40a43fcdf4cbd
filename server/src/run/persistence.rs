//! The order in which a node saves its items at a planned stop, and reads them back at its start.

use std::rc::Rc;

use memring_engine::now::Mono;

use super::Process;
use crate::attending::Waiting;
use crate::config::Config;
use crate::control::ControlLoop;
use crate::data_dir::DataDir;
use crate::signals::Signals;
use crate::snapshot::{Kept, Location};

impl Process {
    /// For the next start, if there is a folder or a disk. Without `control`, a member of a larger ring writes no snapshot.
    pub(super) async fn keep_items(
        &self,
        config: &Config,
        dir: Option<&DataDir>,
        control: Option<&Rc<ControlLoop>>,
        until: Mono,
        signals: &mut Signals,
    ) {
        let mut kept = Kept::Nothing;
        if let Some(location) = dir.map(Location::in_data_dir).or_else(|| self.beside_disk(config)) {
            let mut saved = None;
            if let Some(control) = control {
                control.call(|control, now, _| saved = control.seal(now));
            }
            kept = location.keep(&self.shared, saved, until, self.waiting(signals)).await;
        }
        if let Some(disks) = &self.context.disks {
            disks.keep(until, kept, self.waiting(signals)).await;
        }
    }

    /// Before anybody is let in. False if the node is to stop instead.
    pub(super) async fn take_items_back(
        &self,
        config: &Config,
        dir: Option<&DataDir>,
        signals: &mut Signals,
    ) -> Result<bool, String> {
        // Disks come first: the snapshot names values on them, and a stop after it is read would lose it.
        if let Some(disks) = &self.context.disks
            && !disks.take_back(&self.reading_back, self.waiting(signals)).await?
        {
            return Ok(false);
        }
        let mut location = self.beside_disk(config);
        if let Some(dir) = dir {
            location.replace(Location::in_data_dir(dir)).inspect(Location::retire);
        }
        let Some(location) = location else { return Ok(true) };
        let taken = location.take_back(&self.shared, &self.reading_back, self.waiting(signals)).await;
        taken.map_err(|error| format!("cannot start a thread: {error}"))
    }

    fn beside_disk(&self, config: &Config) -> Option<Location> {
        Location::beside_disk(&config.disks.first()?.path, self.context.disks.as_ref()?.last_snapshot())
    }

    fn waiting<'a>(&'a self, signals: &'a mut Signals) -> Waiting<'a> {
        Waiting { clock: self.clock, heartbeats: &self.heartbeats, signals }
    }
}
