//! Tests that members stay equal and available through crashes, bad links and slow disks.

pub(crate) mod crashes;
mod cut_off;
mod large_items;
mod leader_transfer;
mod links;
mod long_commands;
mod member_verify;
#[cfg(target_os = "linux")]
mod reads;
mod skip_entry;
mod slow_commands;
mod slow_disks;
