//! The store's replication.

mod popularity;
mod ranks;
mod watermarks;

pub use self::popularity::Heat;
pub(crate) use self::popularity::{PopularityReports, heat_of, popularity_of, raise_popularity};
pub(crate) use self::ranks::{KeeperRanks, Rank, Spares, WANTED_MAX};
pub(crate) use self::watermarks::WatermarkTable;
