//! The commands `AUTH` and `ACL`. Users are defined in `--users-file`, so `ACL` has only subcommands that read them.
//!
//! Terms, besides those in the glossary of `docs/code/server.md`:
//!
//! - The *members' password* is the password of `--listen`, which members also use with each other.

use super::caller::Caller;
use super::latency;
use crate::redis::rights::{CATEGORIES, DEFAULT_USER, User};
use crate::redis::table;
use crate::redis::{Error, find, look_up};
use crate::server::session::shared::Shared;

pub(super) fn auth(caller: &mut Caller<'_>, args: &[&[u8]], shared: &Shared) -> Result<(), Error> {
    let (user, password) = match args {
        [_, _] if shared.settings.client_passwords(caller.client.is_standalone).is_empty() => {
            return Err(Error::constant(
                "ERR AUTH <password> called without any password configured for the default user. \
                 Are you sure your configuration is correct?",
            ));
        }
        [_, password] => (DEFAULT_USER.as_bytes(), *password),
        [_, user, password] => (*user, *password),
        _ => return Err(Error::SYNTAX),
    };
    log_in(caller, user, password, shared)?;
    caller.reply(|reply| reply.ok());
    Ok(())
}

/// Logs a client in, for `AUTH` and `HELLO`. After an error, the client keeps its previous login.
///
/// Without `--users-file`, the only login is the user `default` with the port's password. With that file:
///
/// - At `--listen`, `default` with the members' password logs in as an *operator*, to whom no rules of the file apply.
/// - At the standalone port, `default` with the port's password logs in as the file's user `default`, which must be
///   enabled.
/// - Every other login needs an enabled user from the file, and that user's password.
pub(super) fn log_in(caller: &mut Caller<'_>, name: &[u8], password: &[u8], shared: &Shared) -> Result<(), Error> {
    let client = &*caller.client;
    let port_passwords = shared.settings.client_passwords(client.is_standalone);
    let has_port_password = name == DEFAULT_USER.as_bytes()
        && (port_passwords.is_empty() || port_passwords.iter().any(|known| known.matches(password)));
    let fail = || {
        // Log the name only if such a user exists. An unknown name could be a password that was sent by mistake.
        let shown = str::from_utf8(name).ok().filter(|_| exists(name, shared));
        shared.statistics().audit().note_failed_login(caller.from, shown);
        Error::constant("WRONGPASS invalid username-password pair or user is disabled.")
    };
    let user = match &shared.connections.users {
        Some(users) if client.is_standalone || !has_port_password => {
            let found = if has_port_password { users.get(name) } else { users.with_password(name, password) };
            Some(found.filter(|user| user.is_enabled).ok_or_else(fail)?)
        }
        _ if has_port_password => None,
        _ => return Err(fail()),
    };
    if client.is_authenticated && client.user().map(User::name) != user.map(|new| new.name()) {
        if client.subscriptions.count() > 0 || client.is_monitor || client.tracking.is_some() {
            return Err(Error::constant(
                "ERR a client cannot change its user while it is subscribed, monitors or tracks keys",
            ));
        }
        // New slow log entries have only a connection ID, and who may see them depends on the client's user. So
        // complete them before the user changes.
        latency::add_clients_to_slow_log(shared, Some(caller));
    }
    let members_password = shared.settings.password.as_ref().filter(|_| has_port_password && !client.is_standalone);
    caller.client.login_password = members_password.and_then(|passwords| passwords.position_of(password));
    caller.client.is_authenticated = true;
    caller.client.set_user(user.cloned());
    Ok(())
}

/// Whether a user with this name exists. The user `default` always does.
pub(super) fn exists(name: &[u8], shared: &Shared) -> bool {
    name == DEFAULT_USER.as_bytes() || shared.connections.users.as_ref().is_some_and(|users| users.get(name).is_some())
}

/// Replies to `ACL WHOAMI`.
pub(super) fn who_am_i(caller: &mut Caller<'_>) {
    let name = caller.client.user_name().to_owned();
    caller.reply(|reply| reply.bulk(name.as_bytes()));
}

/// Replies to `ACL USERS`.
pub(super) fn list(caller: &mut Caller<'_>, shared: &Shared) {
    reply_names(caller, shared.connections.users.as_ref().map_or(vec![DEFAULT_USER], |users| users.names().collect()));
}

/// Replies to `ACL CAT [category]`.
pub(super) fn categories(caller: &mut Caller<'_>, args: &[&[u8]]) -> Result<(), Error> {
    let names = match &args[2..] {
        [] => CATEGORIES.into(),
        [category] => {
            let position = CATEGORIES.iter().position(|name| category.eq_ignore_ascii_case(name.as_bytes()));
            let position = position.ok_or_else(|| Error::from_template("ERR Unknown category '%'", &[category]))?;
            table::all().iter().filter(|spec| spec.properties.has_category(position)).map(|spec| spec.name).collect()
        }
        _ => return Err(Error::wrong_subcommand(args)),
    };
    reply_names(caller, names);
    Ok(())
}

fn reply_names(caller: &mut Caller<'_>, names: Vec<&str>) {
    caller.reply(|reply| {
        reply.array(names.len());
        names.iter().for_each(|name| reply.bulk(name.as_bytes()));
    });
}

/// Replies to `ACL DRYRUN name request…`.
pub(super) fn dry_run(caller: &mut Caller<'_>, name: &[u8], request: &[&[u8]], shared: &Shared) -> Result<(), Error> {
    if !exists(name, shared) {
        return Err(Error::from_template("ERR User '%' not found", &[name]));
    }
    find(request[0]).ok_or_else(|| Error::from_template("ERR Command '%' not found", &request[..1]))?;
    let spec = look_up(request)?;
    let user = shared.connections.users.as_ref().and_then(|users| users.get(name));
    match user.and_then(|user| Some(user.rights.check(spec, request).err()?.explanation(&user.rights))) {
        Some(explanation) => caller.reply(|reply| reply.bulk(&explanation)),
        None => caller.reply(|reply| reply.ok()),
    }
    Ok(())
}
