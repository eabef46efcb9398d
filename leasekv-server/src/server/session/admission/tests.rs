use std::sync::Arc;

use super::*;
use crate::redis::Protocol;
use crate::redis::rights::Users;
use crate::server::session::client::PendingRequest;
use crate::server::session::client::transaction::Transaction;

const NOW: Time = Time::ZERO;
const BUFFER_BYTES: usize = 1_000_000;
const IDLE: Load = Load { own_bytes: 0, others_bytes: 0, stuck_since: None, has_paused_reads: false };
/// Other clients use all memory for replies.
const FULL: Load = Load { others_bytes: BUFFER_BYTES, ..IDLE };

/// By default a healthy follower. It has ten clients.
#[derive(Default)]
struct Server {
    is_starting: bool,
    is_leader: bool,
    is_cut_off: bool,
    is_catching_up: bool,
    is_crowded: bool,
    /// Whether it is crowded only with writes.
    holds_writes: bool,
    ceiling_bytes: Option<usize>,
    lacks_memory: bool,
    reply_bytes: usize,
}

impl Facts for Server {
    fn is_starting(&self) -> bool {
        self.is_starting
    }

    fn is_leader(&self) -> bool {
        self.is_leader
    }

    fn serves_standalone(&self) -> bool {
        !self.is_cut_off
    }

    fn is_catching_up(&self, _: Time) -> bool {
        self.is_catching_up
    }

    fn can_catch_up(&self, _: &Client, _: Time) -> bool {
        !self.is_cut_off
    }

    fn has_room(&self) -> bool {
        !self.is_crowded
    }

    fn has_room_for_read(&self) -> bool {
        !self.is_crowded || self.holds_writes
    }

    fn max_buffer_bytes(&self) -> usize {
        BUFFER_BYTES
    }

    fn ceiling_bytes(&self) -> usize {
        self.ceiling_bytes.unwrap_or(usize::MAX)
    }

    fn client_count(&self) -> usize {
        10
    }

    fn lack_of_room(&self, _: Threshold, _: usize) -> Option<Error> {
        self.lacks_memory.then_some(Error::constant("OOM"))
    }

    fn room_for_waiters(&self) -> usize {
        if self.lacks_memory { 0 } else { usize::MAX }
    }

    fn reply_bytes(&self, _: &Spec, _: &[&[u8]]) -> usize {
        self.reply_bytes
    }
}

/// A client that has logged in, after `change`.
fn client(change: impl FnOnce(&mut Client)) -> Client {
    let mut client = Client::new(true, NOW);
    change(&mut client);
    client
}

fn add_reads(client: &mut Client, count: usize) {
    let read = PendingRequest { at: NOW, is_write: false, blocking_bytes: None, reply_bytes: 0 };
    (0..count).for_each(|_| client.add_pending(read, 0));
}

/// Admits and decides a request, as `serve` does. Returns the outcome as text: the first word of an error, or the
/// name of a variant.
fn outcome_under(load: Load, client: &Client, line: &str, server: &Server) -> String {
    let admission = admit(client, load, server, NOW);
    if admission == Admission::Wait {
        return "Wait".to_owned();
    }
    let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
    let request = Request { sent: &words, args: &words, spec: redis::look_up(&words), has_caught_up: false };
    match decide(client, &request, admission, load, server, NOW) {
        Decision::Run(_) => "Run".to_owned(),
        Decision::Hold(hold) => format!("{hold:?}"),
        Decision::Refuse(Refusal::Invalid(error)) => format!("Invalid {}", first_word(&error)),
        Decision::Refuse(Refusal::NotNow(error)) => format!("NotNow {}", first_word(&error)),
        Decision::Refuse(Refusal::Denied(_, error)) => format!("Denied {}", first_word(&error)),
        Decision::Refuse(refusal) => format!("{refusal:?}"),
    }
}

fn first_word(error: &Error) -> String {
    error.to_string().split(' ').next().unwrap_or_default().to_owned()
}

fn outcome(client: &Client, line: &str, server: &Server) -> String {
    outcome_under(IDLE, client, line, server)
}

#[test]
fn a_healthy_server_runs_valid_requests() {
    let (client, server) = (client(|_| {}), Server::default());
    for line in ["get a", "set a 1", "ping"] {
        assert_eq!(outcome(&client, line, &server), "Run", "{line}");
    }
    for line in ["get", "nonsense"] {
        assert_eq!(outcome(&client, line, &server), "Invalid ERR", "{line}");
    }
}

#[test]
fn without_memory_a_write_of_a_mebibyte_waits_for_earlier_replies_and_is_then_refused() {
    let (server, filler) = (Server { lacks_memory: true, ..Server::default() }, "x".repeat((1 << 20) - 68));
    let outcome = |client: &Client, start| outcome(client, &format!("{start}{filler}"), &server);
    let mut standalone = client(|it| it.is_standalone = true);
    for (start, expected) in [
        ("set  ", "Run"),
        ("set a ", "Invalid OOM"),
        ("eval return 0 ", "Invalid OOM"),
        ("del a ", "Run"),
        ("once token set a ", "Run"),
    ] {
        assert_eq!(outcome(&standalone, start), expected, "{start}");
    }
    assert_eq!(outcome(&client(|_| {}), "set a "), "Run");
    add_reads(&mut standalone, 1);
    assert_eq!(outcome(&standalone, "set a "), "EarlierReplies");
}

#[test]
fn one_short_read_passes_the_writes_of_other_clients() {
    let server = Server { is_crowded: true, holds_writes: true, ..Server::default() };
    let [short, long] = [4_093, 4_094].map(|length| format!("get {}", "k".repeat(length)));
    for (line, expected) in [(&*short, "Run"), ("ping", "Run"), (&long, "Room"), ("set a 1", "Room"), ("exec", "Room")]
    {
        assert_eq!(outcome(&client(|_| {}), line, &server), expected, "{line:.20}");
    }
    assert_eq!(outcome(&client(|it| it.awaits_room = true), "set a 1", &server), "Wait");
    assert_eq!(outcome(&client(|it| add_reads(it, 1)), "get a", &server), "Wait");
}

#[test]
fn slow_readers_stop_below_the_ceiling_and_do_not_hold_up_a_client_that_has_read_its_replies() {
    let server = Server { ceiling_bytes: Some(1_500_000), ..Server::default() };
    for (own_bytes, wanted_bytes, total, expected) in [
        (0, 99_999, 1_400_000, Admission::Run),
        (0, 99_999, 2_000_000, Admission::Run),
        (0, 100_000, 1_400_000, Admission::Wait),
        (4_096, 50_000, 1_450_000, Admission::Wait),
        (9_999, 0, 1_400_000, Admission::Run),
        (10_000, 0, 1_400_000, Admission::Wait),
        (4_095, 0, 2_000_000, Admission::Run),
    ] {
        let load = Load { own_bytes, others_bytes: total - own_bytes, ..IDLE };
        let client = client(|it| it.wanted_bytes = wanted_bytes);
        assert_eq!(admit(&client, load, &server, NOW), expected, "{load:?}, {wanted_bytes} wanted");
    }
}

#[test]
fn noauth_spares_only_the_commands_of_a_login() {
    let (client, server) = (Client::new(false, NOW), Server::default());
    for line in ["get a", "ping"] {
        assert_eq!(outcome(&client, line, &server), "NotNow NOAUTH", "{line}");
    }
    for line in ["auth secret", "hello 3", "quit", "reset"] {
        assert_eq!(outcome(&client, line, &server), "Run", "{line}");
    }
}

#[test]
fn noperm_is_for_a_request_beyond_the_users_rights() {
    let (users, _) = Users::parse("user default off\nuser app on >secret ~app:* +get +once").expect("valid rules");
    let (client, server) = (client(|it| it.set_user(users.get(b"app").cloned())), Server::default());
    assert_eq!(outcome(&client, "get app:a", &server), "Run");
    for line in ["get other", "set app:a 1", "once token set app:a 1"] {
        assert_eq!(outcome(&client, line, &server), "Denied NOPERM", "{line}");
    }
    assert_eq!(outcome(&client, "once token nonsense", &server), "Invalid ERR");
}

#[test]
fn an_operators_slot_serves_no_application() {
    let (client, server) = (client(|it| it.has_client_slot = false), Server::default());
    assert_eq!(outcome(&client, "get a", &server), "NoSlot");
    for line in ["info", "client list", "slowlog get", "slowlog len", "dbsize"] {
        assert_eq!(outcome(&client, line, &server), "Run", "{line}");
    }
}

#[test]
fn a_starting_server_holds_keys_and_the_standalone_port() {
    let starting = Server { is_starting: true, ..Server::default() };
    assert_eq!(outcome(&client(|_| {}), "ping", &starting), "Run");
    assert_eq!(outcome(&client(|_| {}), "get a", &starting), "Start");
    assert_eq!(outcome(&client(|it| it.is_standalone = true), "ping", &starting), "Start");
    let held = client(|it| it.awaits_start = true);
    assert_eq!(outcome(&held, "get a", &starting), "Wait");
    assert_eq!(outcome(&held, "get a", &Server::default()), "Run");
}

#[test]
fn a_member_that_is_behind_delays_only_the_clients_that_it_would_answer_itself() {
    let (cut_off, behind) =
        (Server { is_cut_off: true, ..Server::default() }, Server { is_catching_up: true, ..Server::default() });
    assert_eq!(outcome(&client(|it| it.is_standalone = true), "get a", &cut_off), "Wait");
    assert_eq!(outcome(&client(|it| it.is_readonly = true), "get a", &behind), "Wait");
    for server in [cut_off, behind] {
        assert_eq!(outcome(&client(|_| {}), "get a", &server), "Run");
    }
}

#[test]
fn the_standalone_port_catches_up_before_a_subscription_or_a_write_behind_many_reads() {
    let (follower, leader) = (Server::default(), Server { is_leader: true, ..Server::default() });
    let mut standalone = client(|it| it.is_standalone = true);
    assert_eq!(outcome(&standalone, "subscribe news", &follower), "CatchUp");
    assert_eq!(outcome(&client(|_| {}), "subscribe news", &follower), "Run");
    assert_eq!(outcome(&standalone, "set a 1", &follower), "Run");
    add_reads(&mut standalone, 32);
    assert_eq!(outcome(&standalone, "set a 1", &follower), "CatchUp");
    assert_eq!(outcome(&standalone, "set a 1", &leader), "Run");
    assert_eq!(outcome(&standalone, "get a", &follower), "Run");
}

#[test]
fn full_buffers_leave_each_client_its_share() {
    let share = BUFFER_BYTES / 10;
    let (plain, long) = (client(|_| {}), Server { reply_bytes: share, ..Server::default() });
    // One client may use nearly all memory, as long as some is left.
    assert_eq!(outcome_under(Load { own_bytes: BUFFER_BYTES - 1, ..IDLE }, &plain, "get a", &long), "Run");
    assert_eq!(outcome_under(FULL, &plain, "get a", &Server::default()), "Run");
    assert_eq!(outcome_under(FULL, &plain, "set a 1", &long), "Run");
    assert_eq!(outcome_under(FULL, &plain, "get a", &long), format!("Memory {{ reply_bytes: {share} }}"));
    assert_eq!(outcome_under(FULL, &client(|it| it.wanted_bytes = share), "get a", &long), "Wait");
    assert_eq!(outcome_under(FULL, &client(|it| it.wanted_bytes = share - 1), "get a", &long), "Run");
}

#[test]
fn a_stalled_client_is_refused_after_a_second_without_memory() {
    let (plain, server) = (client(|_| {}), Server::default());
    let stalled = Load { own_bytes: BUFFER_BYTES, stuck_since: Some(NOW), ..IDLE };
    let after = |load, ms| admit(&plain, load, &server, NOW + Duration::from_millis(ms));
    assert_eq!(after(stalled, 999), Admission::Wait);
    assert_eq!(after(stalled, 1_000), Admission::Refuse);
    assert_eq!(after(Load { stuck_since: None, ..stalled }, 1_000), Admission::Wait);
    assert_eq!(outcome(&client(Client::refuse), "ping", &server), "NoRoom");
}

#[test]
fn too_many_unanswered_requests_pause_a_client() {
    let (mut busy, server) = (client(|it| add_reads(it, 8_191)), Server::default());
    assert_eq!(outcome(&busy, "get a", &server), "Run");
    assert_eq!(outcome(&busy, "get a", &Server { is_crowded: true, ..Server::default() }), "Wait");
    assert_eq!(outcome_under(Load { has_paused_reads: true, ..IDLE }, &busy, "get a", &server), "Wait");
    add_reads(&mut busy, 1);
    assert_eq!(outcome(&busy, "get a", &server), "Wait");
}

#[test]
fn some_commands_follow_the_earlier_requests_of_their_pipeline() {
    let (mut busy, server) = (client(|it| add_reads(it, 1)), Server::default());
    let lines = "auth a,client kill a,client tracking on,config resetstat,config set a b,hello,info,latency latest,\
                 monitor,reset,shutdown,slowlog get,slowlog len,slowlog reset,subscribe a,psubscribe a,ssubscribe a,\
                 unsubscribe,punsubscribe,sunsubscribe";
    for line in lines.split(',') {
        assert_eq!(outcome(&busy, line, &server), "EarlierReplies", "{line}");
        assert_eq!(outcome(&client(|_| {}), line, &server), "Run", "{line}");
    }
    assert_eq!(outcome(&busy, "ping", &server), "Run");
    busy.subscriptions.channels.insert(Arc::from(&b"news"[..]));
    assert_eq!(outcome(&busy, "ping", &server), "EarlierReplies");
    busy.transaction = Some(Box::new(Transaction::new(0)));
    assert_eq!(outcome(&busy, "info", &server), "Run", "it is only queued");
}

#[test]
fn only_reads_that_do_not_block_follow_an_expensive_read() {
    let (mut busy, server) = (client(|it| add_reads(it, 1_000)), Server::default());
    busy.note_expensive_read();
    for line in ["keys *", "get a", "xread streams s 0", "multi", "ping"] {
        assert_eq!(outcome(&busy, line, &server), "Run", "{line}");
    }
    for line in ["set a 1", "xread block 0 streams s $", "watch a", "script flush"] {
        assert_eq!(outcome(&busy, line, &server), "EarlierReplies", "{line}");
    }
}

#[test]
fn monitors_and_resp2_subscribers_get_no_keys() {
    let server = Server::default();
    assert_eq!(outcome(&client(|it| it.is_monitor = true), "get a", &server), "Invalid ERR");
    let mut subscriber = client(|it| _ = it.subscriptions.channels.insert(Arc::from(&b"news"[..])));
    assert_eq!(outcome(&subscriber, "get a", &server), "NotNow ERR");
    for line in ["ping", "quit", "reset", "psubscribe a", "sunsubscribe"] {
        assert_eq!(outcome(&subscriber, line, &server), "Run", "{line}");
    }
    subscriber.protocol = Protocol::Resp3;
    assert_eq!(outcome(&subscriber, "get a", &server), "Run");
}

#[test]
fn only_a_reply_of_over_16_kib_waits_for_memory() {
    let waits = |client: &Client, line, reply_bytes| {
        outcome_under(FULL, client, line, &Server { reply_bytes, ..Server::default() }).starts_with("Memory")
    };
    let (plain, queuing) = (client(|_| {}), client(|it| it.transaction = Some(Box::new(Transaction::new(0)))));
    for (client, line) in [(&plain, "get a"), (&plain, "getdel a"), (&queuing, "exec")] {
        assert_eq!([16_384, 16_385].map(|bytes| waits(client, line, bytes)), [false, true], "{line}");
    }
    assert!(!waits(&queuing, "get a", 16_385));
    assert!(!waits(&Client::new(false, NOW), "get a", 16_385));
}

#[test]
fn a_client_waits_behind_its_own_unfinished_requests() {
    let pending = |blocking_bytes, reply_bytes| {
        client(|it| it.add_pending(PendingRequest { at: NOW, is_write: false, blocking_bytes, reply_bytes }, 0))
    };
    for (client, expected) in [
        (pending(Some(0), 0), Some(Awaited::BlockingRequest)),
        (pending(None, (16 << 20) - 1), None),
        (pending(None, 16 << 20), Some(Awaited::RequestCapacity)),
        (client(|it| it.must_drain = true), Some(Awaited::EarlierReplies)),
        (client(|it| it.next_database = Some(1)), Some(Awaited::EarlierReplies)),
        (client(|it| it.killed = [7].into()), Some(Awaited::Kills)),
    ] {
        assert_eq!(awaited(&client, IDLE, &Server::default(), NOW), expected);
    }
}

#[test]
fn a_stalled_client_is_refused_only_for_lack_of_memory() {
    let (stalled, crowded) =
        (Load { stuck_since: Some(NOW), ..IDLE }, Server { is_crowded: true, ..Server::default() });
    assert_eq!(admit(&client(|_| {}), stalled, &crowded, NOW + Duration::from_secs(60)), Admission::Wait);
}

#[test]
fn the_standalone_port_catches_up_for_what_depends_on_other_members() {
    let standalone = |reads, is_subscribed: bool| {
        client(|it| {
            (it.is_standalone, it.protocol) = (true, Protocol::Resp3);
            add_reads(it, reads);
            it.subscriptions.channels.extend(is_subscribed.then(|| Arc::from(&b"news"[..])));
        })
    };
    for (reads, is_subscribed, lines, expected) in [
        (0, false, "psubscribe a,ssubscribe a,pubsub numpat,config get notify-keyspace-events", "CatchUp"),
        (0, false, "ping,unsubscribe,config get maxmemory", "Run"),
        (0, true, "ping,unsubscribe,punsubscribe,sunsubscribe", "CatchUp"),
        (31, false, "set a 1", "Run"),
        (32, false, "multi", "Run"),
    ] {
        for line in lines.split(',') {
            assert_eq!(outcome(&standalone(reads, is_subscribed), line, &Server::default()), expected, "{line}");
        }
    }
}
