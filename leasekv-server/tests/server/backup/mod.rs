//! Tests of backups, restores and the history.

#[path = "../../import"]
#[allow(dead_code, reason = "the program `server_tools` uses the rest")]
mod import {
    pub(super) mod contents;
    pub(super) mod programs;
}

mod dump_and_restore;
pub(crate) mod dump_at;
mod every_write;
mod field_ttls;
mod flush_entries;
mod history;
mod import_of_backups;
mod import_while_in_use;
mod manual;
mod mistakes_page;
mod plain_restores;
mod point_in_time;
mod released_entries;
mod removed_files;
mod requests_of_an_entry;
mod round_trip;
mod stopped_member;
