//! `redis.call` and `redis.pcall`.

use std::rc::Rc;

use smallvec::SmallVec;

use super::library::Context;
use super::meter::MeteredLua;
use super::stack::{self, Item, Stack};
use super::values::{push_reply, push_text_record};
use crate::reply::Reply;
use crate::script::commands::{NO_ARGUMENTS, WRONG_ARGUMENT};
use crate::script::error::ScriptError;
use crate::script::host::Account;
use crate::shortest;
use crate::table::Spec;

/// The largest buffer for replies that is kept for the next command.
const MAX_KEPT_REPLY_BYTES: usize = 64 << 10;

/// The arguments that are numbers, as text. A space follows each.
type Numbers = SmallVec<u8, 128>;

/// Makes `redis.call`, which raises errors, or `redis.pcall`, which returns them.
pub(super) fn function(state: &MeteredLua, context: &Rc<Context>, raises: bool) -> mlua::Result<mlua::Function> {
    let context = Rc::clone(context);
    stack::function(state, move |stack| {
        let Err(error) = call(stack, &context, raises) else { return true };
        match error {
            ScriptError::Text(text) => stack.push_string(&text),
            other => push_text_record(stack, "err", &other.text()),
        }
        false
    })
}

/// Runs the command on the stack, and pushes its reply.
fn call(stack: &mut Stack<'_>, context: &Context, raises: bool) -> Result<(), ScriptError> {
    let (host, meter) = (&context.host, stack.meter());
    meter.spend(stack.items().len())?;
    let mut numbers = Numbers::new();
    if let Err(problem) = format_numbers(stack, &mut numbers) {
        if raises {
            return Err(ScriptError::Reply(problem.into()));
        }
        push_text_record(stack, "err", problem.as_bytes());
        return Ok(());
    }
    let mut bytes = context.reply.take();
    run(stack, &numbers, context, &mut Reply::new(host.protocol.get(), &mut bytes))?;
    meter.hold(bytes.len())?;
    meter.check()?;
    let result = match bytes.strip_prefix(b"-") {
        Some(error) if raises => Err(ScriptError::Reply(error.strip_suffix(b"\r\n").unwrap_or(error).to_vec())),
        _ => push_reply(stack, &mut &bytes[..], host),
    };
    if bytes.capacity() <= MAX_KEPT_REPLY_BYTES {
        bytes.clear();
        context.reply.set(bytes);
    }
    result
}

/// Checks the types of the arguments, and writes those that are numbers.
fn format_numbers(stack: &Stack<'_>, to: &mut Numbers) -> Result<(), &'static str> {
    if stack.items().len() == 0 {
        return Err(NO_ARGUMENTS);
    }
    for item in stack.items() {
        let number = match item {
            Item::String(_) => continue,
            Item::Number(number) => number,
            _ => return Err(WRONG_ARGUMENT),
        };
        shortest::with_text(number, |text| to.extend(text));
        to.push(b' ');
    }
    Ok(())
}

fn run(stack: &Stack<'_>, numbers: &[u8], context: &Context, reply: &mut Reply<'_>) -> Result<(), ScriptError> {
    let (meter, mut numbers) = (stack.meter(), numbers.split(|&byte| byte == b' '));
    let mut words = SmallVec::<&[u8], 32>::new();
    words.extend(stack.items().map(|item| match item {
        Item::String(text) => text,
        _ => numbers.next().expect("each number has its text"),
    }));
    // One string can be many arguments, and the command may copy each of them.
    meter.hold(words.iter().map(|word| word.len()).sum())?;
    // Without a runner, no command runs.
    let authorize = |spec: &Spec| meter.with_runner(|runner| runner.authorize(spec, &words)).unwrap_or(Ok(()));
    if let Some(spec) = context.rules.get().admit_if(&words, &context.host, reply, authorize) {
        meter.with_runner(|runner| runner.call(spec, &words, reply));
    }
    Ok(())
}
