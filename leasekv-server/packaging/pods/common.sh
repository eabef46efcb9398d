# What test-kubernetes and test-pods share. Both set `top` to the repository's root, and define `fail`.
# shellcheck shell=bash

# Repeats a command until it succeeds.
await() {
    local end=$((SECONDS + 300))
    until "$@" >await.log 2>&1; do
        [ $SECONDS -lt $end ] || fail "waited in vain for: $*"
        sleep 1
    done
}

# Prints the first block of code in kubernetes.md that contains a text.
block() {
    awk -v part="$1" '
        BEGIN { RS = "```" }
        NR % 2 == 0 && index($0, part) { sub(/^[a-z]*\n/, ""); print; found = 1; exit }
        END { exit !found }' "${top:?}/docs/server/kubernetes.md" || fail "no block of code has: $1"
}

# Runs such a block in this shell, as a reader who pastes it.
follow() {
    local commands
    commands=$(block "$1")
    eval "$commands"
}

field() { kubectl get "$1" --output "jsonpath={$2}"; }
has() { [ "$(field "$1" "$2")" = "$3" ]; }
