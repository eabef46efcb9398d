//! COPY and MOVE, which can write to another database than the selected one. The key keeps its expiry time.

use super::arguments::{is, next_value};
use crate::database::parse_number;
use crate::errors::Error;
use crate::keyspace::Keyspace;
use crate::keyspace::limits::CommandResult;
use crate::keyspace::storage::databases::Databases;
use crate::keyspace::storage::events::Class;
use crate::reply::Reply;

const SAME_KEY: Error = Error::constant("ERR source and destination objects are the same");

/// The options of COPY.
pub(in crate::keyspace) struct CopyArgs {
    /// The destination's database.
    pub(crate) to: usize,
    pub(crate) replaces: bool,
}

impl CopyArgs {
    /// `from` is the selected database.
    pub(in crate::keyspace) fn parse(from: usize, args: &[&[u8]]) -> Result<CopyArgs, Error> {
        let (mut to, mut replaces, mut options) = (from, false, &args[3..]);
        while let Some(option) = options.split_off_first() {
            match option {
                _ if is(option, "replace") => replaces = true,
                _ if is(option, "db") => to = parse_number(next_value(&mut options)?)?,
                _ => return Err(Error::SYNTAX),
            }
        }
        if (from, args[1]) == (to, args[2]) { Err(SAME_KEY) } else { Ok(CopyArgs { to, replaces }) }
    }
}

pub(in crate::keyspace) fn copy(
    databases: &mut Databases,
    from: usize,
    args: &[&[u8]],
    reply: &mut Reply,
) -> CommandResult {
    let (source, destination, CopyArgs { to, replaces }) = (args[1], args[2], CopyArgs::parse(from, args)?);
    let is_free = replaces || databases.get(to).get(destination).is_none();
    let item = databases.get(from).get(source).filter(|_| is_free).cloned();
    reply.count(item.is_some().into());
    if let Some(item) = item {
        let items = databases.get_mut(to);
        let position = items.locate_for_write(destination);
        // Redis also counts a replaced key as new.
        if position.is_occupied() {
            items.notify(Class::New, "new", destination);
        }
        items.put(&position, item.renamed(destination));
        items.notify(Class::Generic, "copy_to", destination);
    }
    Ok(())
}

pub(in crate::keyspace) fn move_key(
    keyspace: &mut Keyspace,
    from: usize,
    args: &[&[u8]],
    reply: &mut Reply,
) -> CommandResult {
    let (key, to) = (args[1], parse_number(args[2])?);
    if from == to {
        return Err(SAME_KEY);
    }
    let is_free = keyspace.replicated.databases.get(to).get(key).is_none();
    let items = keyspace.replicated.databases.get_mut(from);
    let position = items.locate_for_write(key);
    let item = if is_free { items.remove(position) } else { None };
    reply.count(item.is_some().into());
    if let Some(item) = item {
        let items = keyspace.replicated.databases.get_mut(to);
        let position = items.locate_for_write(key);
        items.put(&position, item);
        for (database, event) in [(from, "move_from"), (to, "move_to")] {
            // Events that wait together would be published in the order of their databases.
            keyspace.publish_events();
            keyspace.replicated.databases.get_mut(database).notify(Class::Generic, event, key);
        }
    }
    Ok(())
}
