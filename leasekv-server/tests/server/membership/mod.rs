//! Tests of who belongs to a cluster: starts, changes of members, recoveries and split brains.

mod address_changes;
#[cfg(target_os = "linux")]
mod downtime;
mod first_start;
mod identities;
mod joining;
mod kubernetes;
mod lost_directories;
mod members;
mod new_stores;
mod recoveries;
mod second_clusters;
mod split_brain;
