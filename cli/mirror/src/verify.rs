//! Compares the items of both clusters, and changes neither. Clients and a mirror may run meanwhile.

use bytes::Bytes;
use memring_client::{Item, Level, Token};
use tokio::time::sleep;

use crate::cluster::Cluster;
use crate::context::{MirrorError, Setup};
use crate::listing::{ListedKey, Listing};
use crate::preflight::check_direction;
use crate::state::{BEHIND_LAG, Checkpoint, has_prefix};
use crate::values::{Found, NodeReader, TTL_TOLERANCE_S, can_be_copied};

/// The most differences that are checked a second time. More cannot be due to the lag.
const SUSPECTS_MAX: usize = 100_000;

/// Numbers of keys, by the result of their comparison.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Comparison {
    /// The same value, flags and time to live.
    pub equal: u64,
    /// Another value, other flags or another time to live.
    pub different: u64,
    /// Only in the source.
    pub missing: u64,
    /// Only in the target.
    pub extra: u64,
    /// Items that a mirror does not copy, or that have changed or ended during the comparison.
    pub skipped: u64,
    /// One side could not read them.
    pub unreadable: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Equal,
    Different,
    Missing,
    Extra,
    Skipped,
    Unreadable,
}

/// A key that has differed once, with a digest of what the source had then.
struct Suspect {
    key: Bytes,
    outcome: Outcome,
    original: Option<(Token, u32)>,
}

struct Verifier<'a> {
    source: &'a Cluster,
    target: &'a Cluster,
    source_reader: NodeReader,
    target_reader: NodeReader,
    /// In the steps of the listing, whose values fit into memory.
    suspects: Vec<Vec<Suspect>>,
    suspect_count: usize,
    comparison: Comparison,
}

/// Lists the keys of both sides, and reads each on both. `pace` is that of [`Mirror::follow`](crate::Mirror::follow).
pub async fn verify(setup: &Setup, mut pace: impl AsyncFnMut(usize, u64)) -> Result<Comparison, MirrorError> {
    let (source, source_notes) = Cluster::find(&setup.source).await?;
    let (target, target_notes) = Cluster::find(&setup.target).await?;
    check_direction(&Checkpoint::new(&setup.route(), &setup.policy, &source_notes, &target_notes))?;

    let mut verifier = Verifier {
        source: &source,
        target: &target,
        source_reader: NodeReader::default(),
        target_reader: NodeReader::default(),
        suspects: Vec::new(),
        suspect_count: 0,
        comparison: Comparison::default(),
    };

    // The target comes first, because it is the more likely to fail.
    for (cluster, is_target) in [(&target, true), (&source, false)] {
        let failure = |why| format!("cannot list the keys of {}: {why}", cluster.name());
        let mut listing = Listing::open(cluster, 1).await.map_err(failure)?;

        while let Some(mut keys) = listing.next_keys().await.map_err(failure)? {
            keys.retain(|listed| has_prefix(&listed.key, &setup.policy.prefixes));
            pace(keys.len(), keys.iter().map(|listed| u64::from(listed.bytes)).sum()).await;
            verifier.compare(keys, is_target).await?;
        }
    }

    verifier.compare_suspects().await?;
    Ok(verifier.comparison)
}

impl Verifier<'_> {
    async fn compare(&mut self, listed: Vec<ListedKey>, is_from_target: bool) -> Result<(), String> {
        let readable = listed.iter().filter(|listed| can_be_copied(&listed.key, listed.bytes));
        let keys = Vec::from_iter(readable.map(|listed| listed.key.clone()));

        // No mirror has stored such an item.
        for _ in keys.len()..listed.len() {
            self.comparison.count(if is_from_target { Outcome::Extra } else { Outcome::Skipped });
        }

        let mut suspects = Vec::new();
        for (key, (original, copy)) in keys.iter().zip(self.read(&keys).await?) {
            let outcome = outcome_of(&original, &copy);

            // Each key counts once: with the source's listing, unless it is not there.
            let is_in_source = matches!(original, Found::Item(_) | Found::Skipped);
            if is_from_target && is_in_source {
                continue;
            }

            if matches!(outcome, Outcome::Equal | Outcome::Skipped) || self.suspect_count >= SUSPECTS_MAX {
                self.comparison.count(outcome);
            } else {
                self.suspect_count += 1;
                suspects.push(Suspect { key: key.clone(), outcome, original: digest(&original) });
            }
        }

        if !suspects.is_empty() {
            self.suspects.push(suspects);
        }
        Ok(())
    }

    /// Gives a running mirror the time to send what has differed, and compares it again.
    async fn compare_suspects(&mut self) -> Result<(), String> {
        if !self.suspects.is_empty() {
            sleep(BEHIND_LAG).await;
        }

        for suspects in std::mem::take(&mut self.suspects) {
            let keys = Vec::from_iter(suspects.iter().map(|suspect| suspect.key.clone()));
            for (suspect, (original, copy)) in suspects.into_iter().zip(self.read(&keys).await?) {
                let has_changed = suspect.outcome != Outcome::Unreadable && digest(&original) != suspect.original;
                self.comparison.count(match outcome_of(&original, &copy) {
                    Outcome::Different | Outcome::Missing | Outcome::Extra if has_changed => Outcome::Skipped,
                    outcome => outcome,
                });
            }
        }
        Ok(())
    }

    async fn read(&mut self, keys: &[Bytes]) -> Result<Vec<(Found, Found)>, String> {
        let (originals, copies) = tokio::try_join!(
            self.source_reader.read(self.source, keys, Level::Quorum),
            self.target_reader.read(self.target, keys, Level::Quorum),
        )?;
        Ok(originals.into_iter().zip(copies).collect())
    }
}

fn outcome_of(original: &Found, copy: &Found) -> Outcome {
    let ends_soon = |item: &Item| item.ttl.is_some_and(|ttl| ttl <= TTL_TOLERANCE_S);

    match (original, copy) {
        (Found::Unknown, _) | (_, Found::Unknown) => Outcome::Unreadable,
        (Found::Item(_), _) if original.is_same(copy) => Outcome::Equal,
        (Found::Item(_) | Found::Skipped, Found::Item(_)) | (Found::Item(_), Found::Skipped) => Outcome::Different,
        (Found::Item(item), Found::Absent) | (Found::Absent, Found::Item(item)) if ends_soon(item) => Outcome::Skipped,
        (Found::Item(_), Found::Absent) => Outcome::Missing,
        (Found::Absent, Found::Item(_) | Found::Skipped) => Outcome::Extra,
        (Found::Absent, Found::Absent) | (Found::Skipped, _) => Outcome::Skipped,
    }
}

fn digest(found: &Found) -> Option<(Token, u32)> {
    if let Found::Item(item) = found { Some((Token::of(&item.bytes), item.flags)) } else { None }
}

impl Comparison {
    /// Whether the target has what a mirror copies of the source, and nothing else.
    pub fn is_equal(&self) -> bool {
        self.different + self.missing + self.extra + self.unreadable == 0
    }

    fn count(&mut self, outcome: Outcome) {
        match outcome {
            Outcome::Equal => self.equal += 1,
            Outcome::Different => self.different += 1,
            Outcome::Missing => self.missing += 1,
            Outcome::Extra => self.extra += 1,
            Outcome::Skipped => self.skipped += 1,
            Outcome::Unreadable => self.unreadable += 1,
        }
    }
}
