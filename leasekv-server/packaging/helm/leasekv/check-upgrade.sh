#!/bin/bash
# Runs before each upgrade, and fails if the upgrade could stop the cluster.
#
# A StatefulSet with parallel pods replaces the highest pod even while a lower one is not ready, which can cost the
# majority. And with fewer pods than voters, all pods are ready, but the next restart costs it.
#
# The script asks the members' HTTP ports. So it needs no Secret, and works whatever the running pods' TLS and users are.
# It does not use `status`, which also fails for problems that an upgrade may be meant to cure, such as a full memory.
#
# The arguments are HOST:PORT of each pod that the new replicaCount includes. A name resolves only while its pod has an IP.
# STRATEGY is the new updateStrategy, TLS is `on` or `off`, and PATIENCE is the number of seconds to wait for readiness.
set -u

# All members must stay ready for this many seconds. While an earlier upgrade is replacing pods, all look ready from the
# moment when a new one is, through its next readiness probe (2 s), until the following pod's preStop (5 s) has ended.
STEADY=${STEADY:-12}

# Prints the body of a page. Takes the address and the path.
get() {
    # shellcheck disable=SC2016 # The inner shell expands these.
    timeout 5 bash -c 'exec 3<>"/dev/tcp/${1%:*}/${1##*:}" && printf "GET %s HTTP/1.0\r\n\r\n" "$2" >&3 && cat <&3' get "$@" \
        2>/dev/null | sed '1,/^\r$/d'
}
resolves() { getent ahosts "$1" >/dev/null; }
# Prints the integer part of a gauge in $metrics.
gauge() { echo "$metrics" | sed -n "s/^leasekv_$1 \([^.]*\).*/\1/p"; }
refuse() {
    printf '%s\n' "The upgrade is refused, and nothing has changed." "$@" \
        "upgradeCheck.enabled=false skips this check, but the upgrade may then cost the majority." >&2
    exit 1
}

ready_since=
while :; do
    pods=0 voters=0 ready_voters=0 switches_tls=false problems=()
    for address in "$@"; do
        resolves "${address%:*}" || continue
        pods=$((pods + 1))
        metrics=$(get "$address" /metrics)
        if [ "$(gauge ready)" != 1 ]; then
            reason=$(get "$address" /ready)
            problems+=("$address is not ready: ${reason:-it does not answer}")
            # Its list of voters may be outdated.
            continue
        fi
        voters=$(($(gauge voters) > voters ? $(gauge voters) : voters))
        ready_voters=$((ready_voters + $(gauge voter)))
        [ "$(gauge certificate_expiry_seconds)" = inf ] && has_tls=off || has_tls=on
        [ "$has_tls" = "$TLS" ] || switches_tls=true
    done

    if [ $voters -gt $# ]; then
        refuse "The cluster has $voters voters, but replicaCount is $#." \
            'Remove the others first: see "Add or remove members" in docs/server/kubernetes.md.'
    elif [ "$STRATEGY" = OnDelete ]; then
        # No pod is replaced, so the members need not be ready.
        exit 0
    elif $switches_tls && [ $# -gt 1 ]; then
        refuse "Members with and without TLS cannot connect, so all pods must be replaced together." \
            'See "Turn TLS on or off" in docs/server/kubernetes.md.'
    elif [ $ready_voters -lt $voters ]; then
        problems+=("Only $ready_voters of the $voters voters are ready.")
    elif [ $pods = 0 ] && ! resolves kubernetes.default.svc; then
        # Otherwise no pod exists, as when Argo CD runs this before the first installation.
        problems+=("DNS does not answer, so the members cannot be found.")
    fi
    if [ ${#problems[@]} -gt 0 ]; then
        ready_since=
        [ $SECONDS -lt "$PATIENCE" ] || refuse "${problems[@]}" \
            'If an earlier upgrade is still replacing pods, wait for it. Otherwise see "Repair an unready pod" in docs/server/kubernetes.md.'
    elif [ $pods = 0 ]; then
        exit 0
    elif [ -z "$ready_since" ]; then
        ready_since=$SECONDS
        echo "All members are ready. They must stay so for $STEADY s."
    elif [ $((SECONDS - ready_since)) -ge "$STEADY" ]; then
        exit 0
    fi
    sleep 1
done
