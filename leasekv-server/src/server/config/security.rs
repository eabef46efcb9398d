//! Reads the passwords and the files for TLS, and checks that a server without a password is not exposed.

use std::ffi::OsString;

use super::addresses::other_peers;
use super::fatal::Fatal;
use super::files::Source;
use super::options::GivenOptions;
use super::password::{PASSWORD_VARIABLE, Password, STANDALONE_PASSWORD_VARIABLE, standalone_password};
use super::settings::{NEEDS_AUTHORITIES, Purpose, Settings, TlsFiles};
use super::values::{is_local, read_flag, read_path};

const FILE: &str = "the path of a file";

/// Reads the passwords and the TLS options into `settings`. The addresses must already be in `settings`, because the
/// checks depend on them.
pub(super) fn read(
    given: &mut GivenOptions,
    variable: impl Fn(&str) -> Option<OsString>,
    purpose: Purpose,
    settings: &mut Settings,
) -> Result<(), Fatal> {
    let first = given.take("password-file", FILE, read_path)?;
    let second = given.take("second-password-file", FILE, read_path)?;
    settings.standalone_password_file = given.take("standalone-password-file", FILE, read_path)?;
    let is_insecure = given.take("insecure", "yes or no", read_flag)?.unwrap_or(false);
    let password = Password::read(Source::Disk, first.as_deref(), variable(PASSWORD_VARIABLE));
    settings.tls = read_tls(given, purpose, settings)?;
    // A command-line tool may not need the password. So if the password cannot be read, only save the error. The tool
    // shows it if the server then refuses the tool's requests.
    if purpose != Purpose::Serve {
        // A single server without another password asks for that of its standalone port.
        let password = password.and_then(|password| match password {
            Some(password) => Ok(Some(password)),
            None => {
                let file = settings.standalone_password_file.as_deref();
                let standalone = standalone_password(Source::Disk, file, variable(STANDALONE_PASSWORD_VARIABLE))?;
                Ok(standalone.map(|it| it.shared(file)))
            }
        });
        settings.password_error = password.as_ref().err().map(Fatal::to_string);
        settings.password = password.unwrap_or(None);
        return Ok(());
    }
    // The option is still here only if a program that embeds the server has not called `UsersFile::take`. Ignoring it
    // could give clients more permissions than the operator intended.
    if given.take("users-file", FILE, read_path)?.is_some() {
        return Err("--users-file is not supported by this program".to_owned().into());
    }
    let password = password?.map(Password::for_server).transpose()?;
    settings.password = Password::with_second(password, Source::Disk, second.as_deref(), &variable)?;
    let file = settings.standalone_password_file.as_deref();
    if settings.listen_standalone.is_some() {
        settings.standalone_password = standalone_password(Source::Disk, file, variable(STANDALONE_PASSWORD_VARIABLE))?;
    }
    if settings.password.is_none() && !is_insecure {
        refuse_exposure(settings)?;
    }
    let has_variable = variable(STANDALONE_PASSWORD_VARIABLE).is_some_and(|text| !text.is_empty());
    let has_no_effect = |name| format!("{name} has no effect without --listen-standalone IP:PORT");
    match &mut settings.password {
        _ if settings.listen_standalone.is_some() => {}
        _ if file.is_some() => return Err(has_no_effect("--standalone-password-file").into()),
        _ if !has_variable => {}
        // Servers with and without a standalone port may share an environment, and no port is left open.
        Some(password) => password.add_warning(has_no_effect(STANDALONE_PASSWORD_VARIABLE)),
        None => {
            let problem = has_no_effect(STANDALONE_PASSWORD_VARIABLE);
            return Err(format!("{problem}. Add that option, or set {PASSWORD_VARIABLE} instead").into());
        }
    }
    Ok(())
}

/// Reads the TLS options; `None` if TLS is off. A server with other members needs `--tls-ca` to verify them.
fn read_tls(given: &mut GivenOptions, purpose: Purpose, settings: &Settings) -> Result<Option<TlsFiles>, String> {
    let has_peers = other_peers(settings) > 0 || !settings.join.is_empty() || settings.members.len() > 1;
    let mut file = |name| given.take(name, FILE, read_path);
    match (file("tls-cert")?, file("tls-key")?, file("tls-ca")?) {
        // A client needs no certificate or key of its own, only the CA file to verify the server.
        (None, _, Some(file)) if purpose == Purpose::Client => {
            Ok(Some(TlsFiles { certificates: file.clone(), key: "".into(), authorities: Some(file) }))
        }
        (None, None, None) => Ok(None),
        (Some(_), Some(_), None) if has_peers => Err(NEEDS_AUTHORITIES.to_owned()),
        (Some(certificates), Some(key), authorities) => Ok(Some(TlsFiles { certificates, key, authorities })),
        _ => Err("--tls-cert and --tls-key must be given together".to_owned()),
    }
}

/// Checks that a server without a password uses only local addresses. Otherwise anyone on the network might be able to
/// read and change all keys.
fn refuse_exposure(settings: &Settings) -> Result<(), String> {
    let Settings { listen, peers, members, .. } = settings;
    let listen = (!listen.ip().is_loopback()).then(|| format!("--listen {listen}"));
    let others = peers.values().map(|it| ("--peers", it)).chain(members.iter().map(|it| ("--members", it)));
    let mut others = others.filter(|(_, address)| !is_local(address));
    if let Some(exposed) = listen.or_else(|| others.next().map(|(option, address)| format!("{option} {address}"))) {
        return Err(format!(
            "{exposed}: this address is not local; set a password with --password-file FILE or {PASSWORD_VARIABLE}, \
             or use --insecure"
        ));
    }
    match settings.listen_standalone.filter(|it| !it.ip().is_loopback() && settings.standalone_password.is_none()) {
        None => Ok(()),
        Some(address) => Err(format!(
            "--listen-standalone {address}: this address is not local; set a password with \
             --standalone-password-file FILE or --password-file FILE, or use --insecure"
        )),
    }
}
