//! Decides when a prefix flush, which invalidates the older entries under a key prefix, may leave the table of flushes.
//!
//! A node that has a flush neither sends nor accepts an entry that it covers, and removes its own copies before it
//! forgets the flush. So the flush may be removed once every member has it, and no message from before that time can
//! still arrive. This takes three rounds in which this node compares its table with every member's:
//!
//! 1. After the first, every member has seen the [`Stamp`] of the newest flush, and issues only higher ones. So no
//!    further flush up to that stamp can be made, and this node has all that exist.
//! 2. After the second, every member has them too.
//! 3. The third begins after the retention time. It covers members that have joined or restarted meanwhile.
//!
//! An absent member blocks all of this until it returns or is removed.

use std::time::Duration;

use memring_protocol::version::Stamp;

use crate::now::Mono;

/// How long a flush is kept after every member has it: far longer than any message is under way.
pub const PREFIX_RETENTION: Duration = Duration::from_secs(10 * 60);

/// Tracks the prefix flushes that are about to be removed from the table.
#[derive(Debug, Default)]
pub struct PrefixRetention(Option<RetiringFlushes>);

/// The flushes up to `newest`, which go through the rounds together.
#[derive(Debug)]
struct RetiringFlushes {
    newest: Stamp,
    round: ComparisonRound,
    /// Only comparisons that began after this count for the round.
    begins: Mono,
}

#[derive(Clone, Copy, Debug)]
enum ComparisonRound {
    Collect,
    Distribute,
    Verify,
}

impl PrefixRetention {
    /// Returns the stamp up to which flushes end now, if any do.
    ///
    /// `newest` is the newest flush in the table. `compared_at` is when the oldest of the members' last comparisons
    /// began, and `None` if a member has had none.
    pub fn on_tick(
        &mut self,
        now: Mono,
        newest: Option<Stamp>,
        compared_at: Option<Mono>,
        retention: Duration,
    ) -> Option<Stamp> {
        let Some(newest) = newest else {
            self.0 = None;
            return None;
        };

        let retiring = self.0.get_or_insert(RetiringFlushes { newest, round: ComparisonRound::Collect, begins: now });
        if compared_at.is_none_or(|at| at <= retiring.begins) {
            return None;
        }

        match retiring.round {
            ComparisonRound::Collect => {
                retiring.round = ComparisonRound::Distribute;
                retiring.begins = now;
            }
            ComparisonRound::Distribute => {
                retiring.round = ComparisonRound::Verify;
                retiring.begins = now.after(retention);
            }
            ComparisonRound::Verify => return self.0.take().map(|retiring| retiring.newest),
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RETENTION: Duration = Duration::from_micros(100);

    #[test]
    fn flushes_end_after_three_rounds_and_the_retention_time() {
        let mut retention = PrefixRetention::default();
        for (now, newest, compared, ended) in [
            (10, 5, Some(9), None),
            (20, 5, None, None),
            (30, 7, Some(11), None),
            // The comparisons of the first round do not count for the second.
            (500, 7, Some(29), None),
            (510, 7, Some(505), None),
            (900, 7, Some(609), None),
            (910, 7, None, None),
            // The later flush has not had its rounds.
            (920, 7, Some(611), Some(Stamp(5))),
            (930, 7, Some(925), None),
        ] {
            assert_eq!(
                retention.on_tick(Mono(now), Some(Stamp(newest)), compared.map(Mono), RETENTION),
                ended,
                "{now}"
            );
        }
    }
}
