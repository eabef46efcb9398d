//! Tests of `leasekv-server import` with real servers on both sides.
//!
//! The source is Debian's `redis-server`. Some tests use a later [`Release`].

mod contents;
mod costs;
mod evidence;
mod failures;
mod fields;
pub(crate) mod follower;
mod following;
mod hazards;
mod libraries;
mod memory;
pub(crate) mod programs;
mod protection;
mod random;
mod sources;

use libtest_mimic::Trial;

use crate::needs::{Need, slow, trials};
use crate::redis::releases::Release;
use costs::*;
use evidence::*;
use failures::*;
use following::*;
use libraries::*;
use memory::*;
use protection::*;
use random::*;
use sources::*;

pub(crate) fn trials() -> Vec<Trial> {
    let redis = Need::program("redis-server");
    let mut all = vec![redis.trial("redis_7_is_followed", || random_writes_are_followed("redis-server"))];
    all.extend(trials!(
        redis,
        [
            a_small_key_takes_few_commands,
            rare_types_and_ttls_among_many_like_keys_are_copied,
            mixed_types_cause_no_errors_at_the_source,
            an_import_that_is_cut_off_does_not_fill_the_source,
            a_lost_connection_is_closed_by_the_import_or_by_its_advice,
            missing_room_rights_and_limits_are_named_before_the_copy,
            the_warning_on_room_comes_although_many_keys_are_too_large,
            several_keys_that_make_a_large_round_are_explained,
            tools_end_on_signals_as_the_first_process_of_a_container,
            the_last_line_names_libraries_that_are_left_out,
            a_pass_notices_a_scan_that_ends_early,
            keys_that_come_and_go_may_be_unlisted,
            a_replica_that_leaves_puts_off_the_finish_once,
            after_a_failover_the_new_master_is_imported_into_an_emptied_target,
            expiries_that_count_as_writes_do_not_put_off_the_finish,
            keys_that_are_written_for_ever_can_be_excluded,
            append_only_files_are_imported_through_a_redis,
            changes_are_followed_until_the_signal,
            the_signal_may_come_before_the_copy,
            libraries_come_along_with_all_keys,
            changes_of_libraries_are_followed,
            a_continued_import_removes_only_its_own_outdated_libraries,
            libraries_that_the_source_may_have_lost_are_kept,
            a_collection_with_many_elements_is_only_sampled,
            reserves_within_maxmemory_are_no_room,
            settings_and_commands_that_the_target_lacks_are_named_before_the_copy,
            rights_are_advised_only_where_they_can_help,
            an_active_writer_puts_off_the_finish,
            writes_to_other_keys_do_not_put_off_the_finish,
            a_database_is_followed_into_another,
            expiring_keys_do_not_put_off_the_finish,
            changes_of_consumer_groups_alone_are_copied,
            a_large_key_that_changes_is_named,
            the_marker_does_not_grow_while_the_same_keys_change,
            everything_is_compared_again_when_changes_may_be_missed,
            a_swap_just_before_the_signal_is_noticed,
            the_copies_are_kept_when_the_source_loses_keys,
            a_flush_of_another_database_ends_the_import_and_another_run_continues_it,
            a_source_that_cannot_be_followed_is_refused_first,
            only_keys_that_are_too_large_at_the_end_count,
            a_foreign_key_in_the_target_fails_the_finish
        ]
    ));
    all.extend(trials!(
        redis.and(&Need::probe("openssl", crate::child::command("openssl").arg("version"))),
        [a_certificate_of_version_1_is_named_with_a_step_that_works]
    ));
    all.extend(trials!(redis.and(&Need::program("python3")), [enter_at_a_terminal_finishes]));
    all.extend(trials!(
        redis.and(&Need::program("redis-cli")),
        [
            redis_7_moves_in_and_out,
            a_user_who_may_only_read_is_enough,
            passwords_are_needed_and_never_shown,
            both_sides_may_use_tls,
            sources_that_lack_keys_are_refused,
            a_redis_that_is_starting_with_a_dump_is_awaited,
            a_single_database_joins_others,
            a_source_with_another_clock_keeps_its_ttls,
            keys_beyond_the_limits_are_named,
            a_target_with_other_data_is_refused,
            a_full_target_ends_the_import,
            broken_connections_and_a_failover_change_nothing,
            a_killed_import_is_continued,
            an_import_is_not_continued_among_the_keys_of_others,
            writes_during_the_import_are_noticed,
            keys_that_expire_are_no_difference,
            a_source_near_its_limit_evicts_nothing,
            a_source_that_hides_its_sizes_evicts_nothing,
            a_source_without_room_is_left_alone,
            the_groups_of_a_stream_are_not_taken_for_large_entries,
            a_limit_on_output_buffers_is_no_obstacle,
            the_copies_of_evicted_keys_are_kept,
            evictions_between_two_runs_are_noticed,
            a_scan_that_ends_early_is_noticed,
            expired_keys_of_a_paused_source_are_not_missed,
        ]
    ));
    let newer = [("redis_7_4", Release::REDIS_7_4), ("redis_8", Release::REDIS_8), ("valkey_9", Release::VALKEY_9)];
    for (name, release) in newer {
        let (need, program) = (release.need(), release.program);
        all.extend(fields::trials(name, release));
        all.push(slow(need.trial(&format!("{name}_is_followed"), move || random_writes_are_followed(program))));
        let test = move || a_newer_server_moves_in_and_out(program);
        all.push(slow(need.and(&Need::program("redis-cli")).trial(&format!("{name}_moves_in_and_out"), test)));
    }
    let sources = [
        ("redis_7", Release::REDIS_7_0, "0..3"),
        ("redis_8", Release::REDIS_8, "3..6"),
        ("valkey_9", Release::VALKEY_9, "6..9"),
    ];
    for (name, release, seeds) in sources {
        let (need, program) = (release.need(), release.program);
        let hazards = move |seeds| move || for_seeds(seeds, |seed| hazards::play(program, seed));
        all.insert(0, need.trial(&format!("{name}_meets_hazards"), hazards(seeds)));
        all.push(slow(need.trial(&format!("{name}_meets_many_hazards"), hazards("100..130"))));
        let ample = move || for_seeds(seeds, |seed| hazards::play_with_ample_room(program, seed));
        all.push(need.trial(&format!("{name}_with_ample_room_gets_no_warning"), ample));
        let test = move || large_elements_after_many_small_ones_evict_nothing(program);
        all.push(need.trial(&format!("{name}_evicts_nothing_for_large_elements"), test));
    }
    all
}
