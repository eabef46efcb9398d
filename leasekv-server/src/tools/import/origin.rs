//! Reads the options of `import` that describe the *source*, the running Redis whose keys are copied: its URL, its
//! password and its TLS files.

use std::os::unix::ffi::OsStringExt;
use std::path::Path;
use std::sync::Arc;

use rustls::ClientConfig;

use super::options::Options;
use super::selection::Selection;
use super::url::Url;
use crate::redaction::{shown, shown_password_file};
use crate::server::config::password::white_space_warning;
use crate::server::process::{logging, tls};
use leasekv::text;

/// The environment variable that may contain the source's password.
pub(super) const PASSWORD_VARIABLE: &str = "LEASEKV_SOURCE_PASSWORD";

/// The source of an import from a running server, and which of its keys are copied.
#[derive(Debug)]
pub(crate) struct Origin {
    pub(super) url: Url,
    /// Present for `rediss://`.
    pub(super) tls: Option<Arc<ClientConfig>>,
    pub(super) selection: Selection,
    /// Whether `--follow` is given, so that clients may write to the source during the import.
    pub(super) is_followed: bool,
}

impl Origin {
    /// Reads the URL, and the files that the options name. Returns `None` if `source` names a file.
    ///
    /// # Errors
    ///
    /// An error message without the URL, which may contain a password.
    pub(crate) fn read(source: &str, options: &Options) -> Result<Option<Origin>, String> {
        if !source.contains("://") && Path::new(source).exists() || source == "-" {
            return match options.first_for_url() {
                Some(name) => Err(format!("--{name} works only with a URL, not with a file")),
                None => Ok(None),
            };
        }
        if !source.contains("://") {
            let source = shown(source);
            return Err(format!("{source}: there is no such file, and a URL must begin with redis:// or rediss://"));
        }
        let [password_file, trusted, chain, key] =
            [&options.source_password_file, &options.source_ca, &options.source_cert, &options.source_key]
                .map(|it| it.as_deref().map(Path::new));
        let password = match password_file {
            Some(file) => {
                let bytes = std::fs::read(file).map_err(|error| error.to_string());
                let line = bytes.and_then(|bytes| Ok(text::decode(&bytes)?.trim_end_matches(['\r', '\n']).into()));
                Some(line.map_err(|error| format!("--source-password-file {}: {error}", shown_password_file(file)))?)
            }
            None => std::env::var_os(PASSWORD_VARIABLE).map(OsStringExt::into_vec).map(|mut bytes| {
                while bytes.pop_if(|last| matches!(last, b'\r' | b'\n')).is_some() {}
                bytes
            }),
        };
        let password = password.filter(|it: &Vec<u8>| !it.is_empty());
        let origin = password_file.map(|file| format!("--source-password-file {}", file.display()));
        let origin = text::printable(origin.as_deref().unwrap_or(PASSWORD_VARIABLE));
        let decoded = password.as_deref().map(String::from_utf8_lossy);
        if let Some(warning) = decoded.and_then(|it| white_space_warning(&origin, 1, &it)) {
            logging::write(format!("leasekv-server: {warning}\n").as_bytes());
        }
        let url = Url::parse(source, password)?;
        let tls = match (url.has_tls, trusted, chain.zip(key)) {
            (false, None, None) => None,
            (false, ..) => {
                return Err("--source-ca, --source-cert and --source-key need a URL with rediss://".to_owned());
            }
            (true, trusted, identity) => Some(tls::foreign_config(trusted, identity)?),
        };
        let selection = options.selection.clone();
        if selection.existing.is_some() {
            return Err("--existing works only with a backup, not with a URL".to_owned());
        }
        Ok(Some(Origin { url, tls, selection, is_followed: options.follow }))
    }

    /// Identifies the source and the selected keys. The cluster stores this text during the import, and an interrupted
    /// import can be continued only with the same text.
    pub(super) fn name(&self) -> String {
        self.selection.import_identity(match self.selection.database {
            Some(database) => format!("database {database} at {}", self.url.address),
            None => self.url.address.clone(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tools::import::test_servers::{assert_has, options};

    #[test]
    fn an_option_needs_its_kind_of_source() {
        for (source, given, expected) in [
            ("-", "database=1 match=a existing=keep", "Ok(false)"),
            ("-", "follow", "--follow works only with a URL"),
            ("-", "exclude=a", "--exclude works only with a URL"),
            ("-", "source-ca=a", "--source-ca works only with a URL"),
            ("u:secret@h", "", "no such file & !secret"),
            ("h:6379,password=secret", "", "no such file & !secret"),
            ("redis://h:6379,password=a@secret", "", "cannot have parameters & !secret"),
            ("redis://h", "source-password-file=secret", "No such file & !secret"),
            ("redis://h", "follow exclude=a", "Ok(true)"),
            ("redis://h", "existing=keep", "works only with a backup"),
            ("redis://h", "source-ca=a", "need a URL with rediss://"),
        ] {
            assert_has(&format!("{:?}", Origin::read(source, &options(given)).map(|it| it.is_some())), expected);
        }
    }

    #[test]
    fn the_name_has_the_database_and_no_password() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(&file, "secret\r\n").expect("it is written");
        let mut given = options("database=3 match=a");
        given.source_password_file = Some(file.path().display().to_string());
        let origin = Origin::read("redis://u@h/5", &given).expect("it is valid").expect("it is a URL");
        assert_eq!(origin.name(), "database 3 at h:6379, with --match \"a\"");
        assert_eq!(origin.url.password, Some(b"secret".to_vec()));
    }
}
