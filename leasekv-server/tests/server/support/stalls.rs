//! Makes a running server's syncs slow, lets them or the opening of a file hang, or lets its names resolve late.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use tempfile::TempDir;

use crate::child;

/// A C library that delays calls while certain files, the *markers*, exist.
const SOURCE: &str = r#"
#define _GNU_SOURCE
#include <dlfcn.h>
#include <netdb.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

static int stall(const char *name, int file) {
    if (access(DIRECTORY "/slow", F_OK) == 0) usleep(250000);
    while (access(DIRECTORY "/hang", F_OK) == 0) usleep(10000);
    return ((int (*)(int))dlsym(RTLD_NEXT, name))(file);
}
int fsync(int file) { return stall("fsync", file); }
int fdatasync(int file) { return stall("fdatasync", file); }

int open64(const char *path, int flags, ...) {
    va_list rest;
    va_start(rest, flags);
    int mode = va_arg(rest, int);
    va_end(rest);
    char marker[8192];
    snprintf(marker, sizeof marker, "%s.hang", path);
    if (access(marker, X_OK) != 0)
        while (access(marker, F_OK) == 0) usleep(10000);
    return ((int (*)(const char *, int, ...))dlsym(RTLD_NEXT, "open64"))(path, flags, mode);
}

int getaddrinfo(const char *name, const char *service, const struct addrinfo *hints, struct addrinfo **found) {
    if (name && strstr(name, ".test")) {
        if (access(DIRECTORY "/names", F_OK) != 0) return EAI_NONAME;
        name = "127.0.0.1";
    }
    return ((__typeof__(&getaddrinfo))dlsym(RTLD_NEXT, "getaddrinfo"))(name, service, hints, found);
}
"#;

pub(crate) struct Stalls(TempDir);

impl Stalls {
    /// Compiles the library. The server's build needs `cc`, too.
    pub(crate) fn build() -> Stalls {
        let directory = tempfile::tempdir().expect("a directory");
        fs::write(directory.path().join("stalls.c"), SOURCE).expect("a file");
        let mut cc = child::command("cc");
        cc.args(["-shared", "-fPIC", "-o", "stalls.so", "stalls.c", "-ldl"]).current_dir(&directory);
        let status = cc.arg(format!("-DDIRECTORY={:?}", directory.path())).status().expect("a C compiler");
        assert!(status.success(), "cc: {status}");
        Stalls(directory)
    }

    /// The shell prelude for a server that is to use the library.
    pub(crate) fn prelude(&self) -> String {
        format!("export LD_PRELOAD='{}/stalls.so'; ", self.0.path().display())
    }

    /// Adds 250 ms to each sync.
    #[allow(dead_code, reason = "only `server_tools` uses it")]
    pub(crate) fn slow_syncs(&self) {
        fs::write(self.0.path().join("slow"), "").expect("a file");
    }

    pub(crate) fn hang_syncs(&self) {
        fs::write(self.0.path().join("hang"), "").expect("a file");
    }

    pub(crate) fn release_syncs(&self) {
        fs::remove_file(self.0.path().join("hang")).expect("they hang");
    }

    /// From now on, names in the domain `test` resolve to 127.0.0.1.
    #[allow(dead_code, reason = "only `server` uses it")]
    pub(crate) fn resolve_names(&self) {
        fs::write(self.0.path().join("names"), "").expect("a file");
    }

    /// From now on, each lookup of such a name fails at once.
    #[allow(dead_code, reason = "only `server` uses it")]
    pub(crate) fn fail_names(&self) {
        fs::remove_file(self.0.path().join("names")).expect("they resolve");
    }

    /// Lets the opening of a file hang until the returned marker is removed.
    pub(crate) fn hang_file(path: &str) -> PathBuf {
        let marker = PathBuf::from(format!("{path}.hang"));
        fs::write(&marker, "").expect("a file");
        marker
    }

    /// Lets later openings of a marker's file pass, while earlier ones go on hanging.
    pub(crate) fn spare_later_calls(marker: &Path) {
        fs::set_permissions(marker, fs::Permissions::from_mode(0o700)).expect("a file");
    }
}
