//! Whole clusters, simulated and real, and the rules of the repository.
//!
//! All files of this folder are modules of one executable, because each executable is linked and run on its own.

mod client;
mod clocks;
mod cold_replicas;
mod collisions;
mod comparing;
mod connection_order;
mod detection;
mod entry_points;
mod estimate;
mod events;
mod evictions;
mod faults;
mod flush;
mod hint_disk;
mod idle;
mod invalidations;
mod large_partitions;
mod levels;
mod merged_writes;
mod node_lists;
mod overload;
mod own_writes;
mod partial_entries;
mod planned_stops;
mod prefix_flush;
mod reconfiguration;
mod releases;
mod removals;
mod repair;
mod restarts;
mod ring;
mod rules;
mod scenarios;
mod short_writes;
mod sim;
mod single_copy;
mod slowness;
mod statistics;
mod tidy;
mod uses;
mod value_disks;
mod waits;
mod witness_records;
mod zones;
