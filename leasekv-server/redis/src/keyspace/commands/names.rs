//! The commands that find, delete and rename keys of any type.

use super::arguments::{integer, is};
use crate::errors::Error;
use crate::keyspace::limits::CommandResult;
use crate::keyspace::storage::events::Class;
use crate::keyspace::storage::items::Items;
use crate::reply::Reply;

pub(crate) fn rename(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    give_name(items, args, reply, false)
}

pub(crate) fn renamenx(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    give_name(items, args, reply, true)
}

/// Runs RENAME or RENAMENX. The key keeps its expiry time. If there is a key with the new name, RENAME replaces it, and
/// RENAMENX changes nothing.
fn give_name(items: &mut Items, args: &[&[u8]], reply: &mut Reply, needs_free_name: bool) -> CommandResult {
    let (old, new) = (args[1], args[2]);
    let position = items.locate_for_write(old);
    if !position.is_occupied() {
        return Err(Error::constant("ERR no such key"));
    }
    let is_free = items.get(new).is_none();
    if old != new && (is_free || !needs_free_name) {
        let item = items.remove(position).expect("the key exists");
        let position = items.locate_for_write(new);
        // Redis also counts a replaced key as new.
        if position.is_occupied() {
            items.notify(Class::New, "new", new);
        }
        items.put(&position, item.renamed(new));
        items.notify(Class::Generic, "rename_from", old);
        items.notify(Class::Generic, "rename_to", new);
    }
    match needs_free_name {
        true => reply.count(is_free.into()),
        false => reply.ok(),
    }
    Ok(())
}

/// Runs DEL or UNLINK.
pub(crate) fn del(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let removed = args[1..].iter().filter(|key| {
        let position = items.locate_for_write(key);
        items.delete(position)
    });
    reply.count(removed.count());
    Ok(())
}

/// Runs EXISTS or TOUCH.
pub(crate) fn exists(items: &Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    reply.count(args[1..].iter().filter_map(|key| items.get(key)).count());
    Ok(())
}

pub(crate) fn type_of(items: &Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    reply.simple(items.get(args[1]).map_or("none", |item| item.value().type_name()));
    Ok(())
}

/// Runs MEMORY USAGE. Ignores the option SAMPLES: each collection tracks its size, so no sampling is needed.
pub(crate) fn usage(items: &Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    match args[3..] {
        [] => {}
        [word, count] if is(word, "samples") && integer(count)? >= 0 => {}
        _ => return Err(Error::SYNTAX),
    }
    match items.get(args[2]) {
        Some(item) => reply.count(item.bytes()),
        None => reply.null(),
    }
    Ok(())
}
