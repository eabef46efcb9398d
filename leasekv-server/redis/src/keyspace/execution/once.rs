//! `ONCE token command …`: runs a write, unless a write with the same token has run.

use std::borrow::Cow;

use super::dispatch::run_or_reply_error;
use super::scripts::NO_SCRIPT;
use crate::errors::Error;
use crate::keyspace::Keyspace;
use crate::keyspace::limits::{CommandResult, MAX_TOKEN_BYTES};
use crate::keyspace::storage::tokens::{Coverage, Fingerprint, FirstRequest};
use crate::op::Op;
use crate::reply::{Protocol, Reply};
use crate::script;
use crate::table::{Kind, Spec, look_up};

/// With each new token, up to this many old ones are forgotten, so that cleanup keeps pace with the writes.
const MAX_EXPIRED_PER_TOKEN: usize = 2;

const REUSED: Error =
    Error::constant("ERR this token was used with another command or other arguments, and its first write has run");
const REPLY_GONE: Error = Error::constant("ERR the write with this token has run, but its reply is no longer kept");

/// A valid `ONCE` request.
pub(super) struct Once<'a> {
    pub(super) token: &'a [u8],
    /// The command, and its words.
    pub(super) spec: &'static Spec,
    pub(super) args: &'a [&'a [u8]],
    /// `None` below log version 9.
    pub(super) fingerprint: Option<Fingerprint>,
}

/// The fingerprint from log version 10 on. `args` must fit the command's arity.
fn fingerprint_of_arguments(database: usize, spec: &Spec, args: &[&[u8]]) -> Fingerprint {
    // Clients and followers replace `EVALSHA` by `EVAL` whenever they need to, so the SHA-1 stands for both.
    let (command, rest) = match spec.op {
        Op::Eval => (format!("eval {}", script::sha1(args[1])).into(), &args[2..]),
        Op::Evalsha => (format!("eval {}", script::lower_case(args[1])).into(), &args[2..]),
        _ => (Cow::from(spec.name), &args[1 + usize::from(spec.is_subcommand())..]),
    };
    Fingerprint::new(Coverage::Arguments, database, &command, rest.iter().copied())
}

/// The fingerprint of log version 9.
fn fingerprint_of_keys(database: usize, spec: &Spec, args: &[&[u8]]) -> Fingerprint {
    let command = if spec.op == Op::Evalsha { "eval" } else { spec.name };
    Fingerprint::new(Coverage::Keys, database, command, spec.keys(args))
}

impl Keyspace {
    /// Checks a `ONCE` request, and returns it if its command must run. If it is a retry, repeats the first reply instead.
    pub(super) fn begin_once<'a>(
        &self,
        database: usize,
        args: &'a [&'a [u8]],
        reply: &mut Reply,
    ) -> Result<Option<Once<'a>>, Error> {
        let once = self.parse_once(database, args)?;
        let Some(FirstRequest { fingerprint, reply: first_reply }) = self.replicated.tokens.find(once.token) else {
            return Ok(Some(once));
        };
        // A token does not say in which log version it was stored. One of version 9 has a hash of only the keys.
        let of_keys = || fingerprint_of_keys(database, once.spec, once.args);
        if fingerprint.is_some_and(|first| Some(first) != once.fingerprint && first != of_keys()) {
            return Err(REUSED);
        }
        reply.replay(first_reply.ok_or(REPLY_GONE)?);
        Ok(None)
    }

    fn parse_once<'a>(&self, database: usize, args: &'a [&'a [u8]]) -> Result<Once<'a>, Error> {
        let [_, token, args @ ..] = args else {
            return Err(Error::wrong_arity("once"));
        };
        if args.is_empty() {
            return Err(Error::wrong_arity("once"));
        }
        if token.len() > MAX_TOKEN_BYTES {
            return Err(Error::new(format!("ERR the token has more than {MAX_TOKEN_BYTES} bytes")));
        }
        let (spec, version) = (look_up(args)?, self.clock().log_version());
        // An earlier release may have logged a command that it does not know.
        if !spec.exists_in(version) {
            return Err(spec.too_new_error());
        }
        if spec.kind != Kind::Write || spec.op == Op::Once {
            return Err(Error::new(format!("ERR ONCE runs writes, and '{}' is none", spec.name)));
        }
        let fingerprint = match version.has_whole_fingerprints() {
            true => Some(fingerprint_of_arguments(database, spec, args)),
            false => version.has_lasting_tokens().then(|| fingerprint_of_keys(database, spec, args)),
        };
        Ok(Once { token, spec, args, fingerprint })
    }

    /// Runs a `ONCE` request that is in the log. A trial logs its command and `!token` instead.
    pub(super) fn once(&mut self, database: usize, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
        let Some(Once { token, spec, args, fingerprint }) = self.begin_once(database, args, reply)? else {
            return Ok(());
        };
        // `ONCE token EVALSHA …` fails with `NOSCRIPT`, and the client retries with `ONCE token EVAL …`. Do not record
        // the token, or that retry would be taken for a duplicate.
        if matches!(spec.op, Op::Evalsha | Op::Fcall) {
            return Err(NO_SCRIPT);
        }
        let mut bytes = Vec::new();
        let run = |reply: &mut Reply| self.run_write(database, spec, args, reply);
        let mut first = match spec.needs_types_version() {
            true => Reply::for_storage(&mut bytes),
            false => Reply::new(Protocol::Resp3, &mut bytes),
        };
        run_or_reply_error(run, &mut first);
        self.hide_subscriber_count(spec, 0, &mut first);
        self.keep_token(token, fingerprint, &bytes);
        reply.replay(&bytes);
        Ok(())
    }

    /// Runs `!token TOKEN REPLY [FINGERPRINT]`. Does nothing if the words are malformed, or the token is known.
    pub(super) fn keep_logged_token(&mut self, args: &[&[u8]]) {
        let (token, reply, fingerprint) = match args {
            [_, token, reply] => (token, reply, None),
            [_, token, reply, fingerprint] if self.clock().log_version().has_lasting_tokens() => {
                (token, reply, Fingerprint::decode(fingerprint))
            }
            _ => return,
        };
        if self.replicated.tokens.find(token).is_none() {
            self.keep_token(token, fingerprint, reply);
        }
    }

    /// Remembers a token that is not known.
    pub(super) fn keep_token(&mut self, token: &[u8], fingerprint: Option<Fingerprint>, reply: &[u8]) {
        let clock = self.clock();
        self.replicated.tokens.add(token, fingerprint, reply, clock);
        self.expire_tokens(MAX_EXPIRED_PER_TOKEN);
    }

    /// Forgets up to `max_count` tokens that are due. Frees all that are forgotten, unless a savepoint may need them.
    pub(in crate::keyspace) fn expire_tokens(&mut self, max_count: usize) {
        let now_ms = self.time_ms();
        self.replicated.tokens.expire(now_ms, max_count);
        if !self.has_savepoint() {
            self.replicated.tokens.free();
        }
    }
}
