//! The macro for statistics that each shard or disk keeps for itself, and that are added up for a report.

/// Defines a struct of statistics with a `+=` that adds the fields under `sums`, and keeps the higher of the `maxima`.
macro_rules! stats_struct {
    (
        $(#[$doc:meta])* $name:ident: sums { $($(#[$sum_doc:meta])* $sum:ident,)* }
        $(maxima { $($(#[$max_doc:meta])* $max:ident,)* })?
    ) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
        pub struct $name {
            $($(#[$sum_doc])* pub $sum: u64,)*
            $($($(#[$max_doc])* pub $max: u64,)*)?
        }

        impl std::ops::AddAssign for $name {
            fn add_assign(&mut self, other: Self) {
                $(self.$sum += other.$sum;)*
                $($(self.$max = self.$max.max(other.$max);)*)?
            }
        }
    };
}
pub(crate) use stats_struct;
