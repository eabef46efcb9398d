#!/bin/sh
# Writes a backup into the current directory, checks it, and deletes those older than KEEP_DAYS.
# The arguments are options of --dump. It fails if the number of keys has halved, unless ACCEPT_DROP is yes.
set -eu
leasekv-server --dump "$@" >partial
leasekv-server --check-backup partial
sync partial
keys() { leasekv-server --check-backup "$1" | sed -n '1s/.* with \([0-9]*\) keys*$/\1/p'; }
new=$(keys partial)
# shellcheck disable=SC2010 # A glob cannot sort by time.
old=$(ls -t | grep '\.resp$' | while read -r file; do if keys "./$file" | grep .; then break; fi; done)
if [ $((2 * new)) -lt "${old:-0}" ] && [ "${ACCEPT_DROP:-}" != yes ]; then
    mv partial "$(date -u +%Y-%m-%d).small"
    echo "The keys have dropped from $old to $new. If that is intended, run this job with ACCEPT_DROP=yes" >&2
    exit 1
fi
mv partial "$(date -u +%Y-%m-%dT%H%M%SZ).resp"
find . -maxdepth 1 \( -name '*.resp' -o -name '*.small' \) -mtime +$((KEEP_DAYS - 1)) -delete
