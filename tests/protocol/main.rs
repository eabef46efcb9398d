//! Tests of the protocol without I/O: scripted scenarios, random tests and a model check.
//!
//! Each file in `scripts/` contains commands and their expected output. `script.rs` describes the commands. The scripts
//! in `consensus` test only the modules `consensus` and `routes`. The scripts in `kv` test whole replicas.
//!
//! To update the expected output, run `UPDATE_GOLDENFILES=1 cargo test --test protocol`. Before you commit, check that
//! each script still shows what its comments claim.

mod bounded;
mod busy;
mod chaos;
mod cluster;
mod consensus_script;
mod disk;
mod forge;
mod harness;
mod info_log;
mod kv_script;
mod machine;
mod model;
mod new_leader;
mod pinned;
mod script;
mod slices;

use std::path::PathBuf;

fn directory(layer: &str) -> PathBuf {
    let root = PathBuf::from(env!("CARGO_MANIFEST_DIR"));
    root.join("tests/protocol/scripts").join(layer)
}

/// Creates a test for each listed file in `scripts/$layer`, and one more test that checks that the list is complete.
macro_rules! scripts {
    ($layer:ident, $runner:path: $($name:ident),* $(,)?) => {
        mod $layer {
            $(
                #[test]
                fn $name() {
                    let path = crate::directory(stringify!($layer)).join(stringify!($name));
                    goldenscript::run(&mut <$runner>::default(), path).expect("the script can be run");
                }
            )*

            #[test]
            fn every_script_is_run() {
                let files = crate::directory(stringify!($layer)).read_dir().expect("the scripts are there");
                let mut files: Vec<String> = files
                    .map(|entry| entry.expect("readable").file_name().to_string_lossy().into_owned())
                    .collect();
                files.sort();
                let mut named = vec![$(stringify!($name).to_owned()),*];
                named.sort();
                assert_eq!(files, named);
            }
        }
    };
}

scripts! { consensus, crate::consensus_script::ConsensusScript:
    amnesia,
    amnesia_needs_storage,
    bad_content,
    bad_messages,
    behind_on_its_route,
    burst,
    campaign_reasons,
    catch_up,
    commit_deferred,
    commit_learned_from_followers,
    commit_own_term_only,
    copies,
    death_or_bad_luck,
    disk_commit,
    disk_receipt,
    disk_restart,
    disk_vote,
    doubt,
    doubt_ends_in_election,
    election,
    figure_7,
    figure_8,
    founding,
    forged_commit,
    forged_receipts,
    fuller_log_wins,
    hand_over,
    hand_over_counts_once,
    late_messages,
    lease,
    lost_first_entry,
    lost_quorum,
    message_price,
    one_vote_a_term,
    pre_vote_idle_cluster,
    pre_vote_refused,
    pre_vote_repeated,
    pre_vote_ends_back_off,
    pre_vote_yields,
    repair,
    route,
    route_overtaken,
    route_refused,
    routes_take_turns,
    split_vote,
    stale_candidate,
    star,
    suspicion,
}

scripts! { kv, crate::kv_script::KvScript:
    answer_on_route,
    answered_before_the_crash,
    answered_by_its_answerer,
    answerer_away,
    answerer_doubt,
    bad_content,
    bad_notes,
    compaction,
    dead_followers_leave_routes,
    delivered_twice,
    deposed_reads,
    deposed_seeks_leader,
    disk_answers,
    disk_snapshots,
    double_crash,
    doubt_lasts,
    early_polls,
    first_put,
    held_bytes,
    late_snapshot,
    lease_reads,
    left_and_inherited,
    left_to_the_absent,
    limbo,
    limits,
    long_waits,
    lost_take_over,
    no_route_works,
    overwritten,
    passed_on_in_order,
    paused,
    polls,
    quiet_without_quorum,
    read_waits_for_answerer,
    read_wakes_a_retry,
    redirect_and_hold,
    redirect_in_doubt,
    restarted_leader_answers,
    same_key_same_answerer,
    settled_too_early,
    slow_network,
    snapshot_in_parts,
    star_leader_answers,
    star_successor_answers,
    superseded,
    suspicion,
    suspicion_of_a_cut_off_leader,
    take_over,
    take_over_avoids_answerer,
    take_over_in_turn,
    take_over_returns,
    take_over_undecided,
    take_over_waits_for_response,
    two_absent_answerers,
}
