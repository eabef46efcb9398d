//! Compares replies and the parsing of requests with a real Redis, byte by byte.
//!
//! Each test starts its own `redis-server`, the oldest of the [`releases`] that has its commands. If that is not
//! installed, the test is ignored. The parser is also compared with the crate redis-protocol.
//!
//! The seed also chooses a [`setting`]: the protocol, the database, the port, and a plain request, a transaction or a
//! script.
//!
//! These differences are intended:
//!
//! | case | Redis | this project |
//! | --- | --- | --- |
//! | queuing `HELLO` or a subscription after `MULTI` | supported | an error |
//! | `SELECT` of a missing database in a transaction | an error in the reply to `EXEC` | no command is run |
//! | `SET … IFEQ`, `ONCE` | unknown to version 7.0 | supported |
//! | `SET … IFDEQ x GET`, with a digest of the wrong length | two replies: the value and an error | only the error |
//! | a zero byte in an option (`ex\0y`) | ends the option | is a part of the option |
//! | `INCRBYFLOAT` or `INCREX` with hexadecimal numbers, more than 400 characters, or 2^1024 and more | supported | an error |
//! | `SET` with an expiry time in the past | DBSIZE counts the key for a while | counts it too, for a different time |
//! | KEYS, SCAN | keys in the order of Redis' hash table | another order, and other cursors |
//! | SCAN with an empty or negative cursor | accepted | an error |
//! | `PFCOUNT` | stores its estimate in the value | changes nothing |
//! | more than 1,048,576 arguments | waits for them | an error |
//! | an inline `POST` or `Host:` | closes the connection | sends an error, and then closes the connection |

mod answers;
mod blocking;
mod connections;
mod events;
mod field_ttls;
mod functions;
mod options;
mod parsing;
mod ports;
mod redis_8;
mod released_entries;
pub(crate) mod releases;
mod replies;
mod requests;
mod rights;
mod scores;
mod scripts;
mod server;
mod setting;
mod types;
mod values;
mod watches;
mod wide;

use leasekv_server::redis::Protocol;
use libtest_mimic::Trial;

use crate::needs::Need;
use releases::Release;

pub(crate) fn trials() -> Vec<Trial> {
    let redis = Release::REDIS_7_0.need();
    let (redis_7_4, redis_8) = (Release::REDIS_7_4.need(), Release::REDIS_8.need());
    let against_redis = |name: &str, test: fn()| redis.trial(name, test);
    let mut trials = vec![
        Need::NOTHING.trial("requests_are_those_of_redis_protocol", requests::compare_with_crate),
        Need::NOTHING.trial("a_get_allocates_nothing", requests::get_without_allocating),
        against_redis("replies_are_the_same_in_resp2", || answers::compare(Protocol::Resp2)),
        against_redis("replies_are_the_same_in_resp3", || answers::compare(Protocol::Resp3)),
        against_redis("transactions_are_answered_alike", answers::compare_transactions),
        against_redis("types_are_the_same_in_resp2", || types::compare(Protocol::Resp2)),
        against_redis("types_are_the_same_in_resp3", || types::compare(Protocol::Resp3)),
        against_redis("types_are_described_alike", types::compare_command_info),
        redis_7_4.trial("newer_options_are_the_same_in_resp2", || options::compare(Protocol::Resp2)),
        redis_7_4.trial("newer_options_are_the_same_in_resp3", || options::compare(Protocol::Resp3)),
        against_redis("keyspace_notifications_are_the_same", events::compare),
        redis_7_4.trial("field_ttls_are_those_of_redis_7_4", || field_ttls::compare(Release::REDIS_7_4)),
        redis_8.trial("field_ttls_are_those_of_redis_8", || field_ttls::compare(Release::REDIS_8)),
        redis_7_4.and(&redis_8).trial("field_ttls_are_described_alike", field_ttls::compare_command_info),
        against_redis("all_ports_answer_as_redis_7_0", ports::compare_with_7_0),
        redis_7_4.trial("all_ports_answer_as_redis_7_4", ports::compare_with_7_4),
        redis_8.trial("all_ports_answer_as_redis_8", ports::compare_with_8),
        redis_7_4.trial("scores_have_the_same_text_in_each_command_at_each_port", scores::compare),
        Release::VALKEY_9.need().trial("valkey_delivers_the_released_entries_of_a_backup", released_entries::restore),
        redis_7_4.trial("wide_results_and_cursors_are_the_same", wide::compare),
        against_redis("hyperloglogs_have_the_same_bytes", values::compare_sketches),
        against_redis("corrupt_hyperloglogs_are_refused_alike", values::compare_corrupt_sketches),
        against_redis("streams_are_trimmed_alike", values::compare_trimming),
        against_redis("the_same_collections_are_compact", values::compare_encodings),
        against_redis("blocked_clients_are_served_alike_by_one_server", || blocking::compare(1, 0, 200)),
        against_redis("blocked_clients_are_served_alike_by_a_leader", || blocking::compare(3, 0, 200)),
        against_redis("blocked_clients_are_served_alike_with_slow_syncs", || blocking::compare(3, 10, 100)),
        crate::needs::slow(against_redis("blocked_clients_in_1000_rounds_at_one_server", || {
            blocking::compare(1, 0, 1_000)
        })),
        crate::needs::slow(against_redis("blocked_clients_in_1000_rounds_at_a_leader", || {
            blocking::compare(3, 0, 1_000)
        })),
        against_redis("watched_keys_are_compared_alike", watches::compare),
        redis_7_4.trial("scripts_are_answered_alike_in_resp2", || scripts::compare(Protocol::Resp2)),
        redis_7_4.trial("scripts_are_answered_alike_in_resp3", || scripts::compare(Protocol::Resp3)),
        redis_7_4.trial("chosen_scripts_are_answered_alike", scripts::compare_handwritten),
        redis_7_4.trial("scripts_pass_numbers_alike", scripts::compare_numbers_as_arguments),
        Release::REDIS_7_4.need().trial("functions_are_answered_alike", functions::compare),
        redis_7_4.trial("rights_are_those_of_redis_7_4", rights::compare),
        Need::NOTHING.trial("commands_that_redis_7_4_lacks_need_their_rights", rights::check_own_commands),
        redis
            .and(&redis_7_4)
            .and(&redis_8)
            .and(&Release::VALKEY_9.need())
            .trial("the_output_of_acl_list_is_read", rights::read_lists),
        against_redis("statistics_count_alike", connections::compare_statistics),
        against_redis("command_tells_the_same", answers::compare_command_info),
        against_redis("decimal_sums_are_the_same", answers::compare_sums),
        against_redis("values_have_the_same_limit", answers::compare_limits),
        against_redis("streams_are_taken_apart_alike", parsing::compare),
        against_redis("connections_are_told_the_same", connections::compare),
        against_redis("connections_are_told_the_same_with_a_password", connections::compare_with_password),
    ];
    trials.extend(redis_8::trials());
    trials
}
