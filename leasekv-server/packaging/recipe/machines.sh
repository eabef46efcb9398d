# shellcheck shell=bash
# The machines of test-setup, by their addresses. Each is a network namespace with its own overlay of /etc, /usr and /var,
# which is kept in memory. /run/machines/ADDRESS has its files.

# The argument is the root of the repository.
make_network() {
    mount -t tmpfs -o mode=755 tmpfs /run
    # The package restarts its service only if the last of these exists.
    mkdir -p /run/machines /run/stand-ins /run/systemd/system
    for name in apt scp ssh systemctl deb-systemd-invoke; do cp "$1/leasekv-server/packaging/recipe/stand-in" /run/stand-ins/$name; done
    ln -s "$1/target/prometheus/usr/bin" /run/prometheus
    ip link add switch up type bridge
}

add_machine() {
    local files name
    files=$(mktemp -d /run/mXXXXXX)
    name=${files##*/}
    chmod 755 "$files"
    install -d -m 700 "$files/root"
    for it in etc usr var; do
        mkdir -p "$files"/{,upper/,work/}$it
        mount -t overlay -o "lowerdir=/$it,upperdir=$files/upper/$it,workdir=$files/work/$it" overlay "$files/$it"
    done
    # A setting such as force-confold would hide a question of dpkg.
    rm -rf "$files"/etc/dpkg/dpkg.cfg{,.d/*} "$files"/etc/apt/{apt.conf,sources.list}{,.d/*}
    # Triggers, such as that for the index of man pages, only take time.
    : >"$files/var/lib/dpkg/triggers/File"
    ip netns add "$name"
    ip link add "$name" up master switch type veth peer name eth0 netns "$name"
    ln -s "/run/netns/$name" "$files/net"
    ln -s "$files" "/run/machines/$1"
    ip -n "$name" -batch - <<<"link set eth0 address 02:00:00:00:00:0${1##*.}
        address add $1/24 dev eth0
        link set eth0 up
        link set lo up"
}

run_on() { timeout 300 /run/stand-ins/ssh -n "root@$1" "$2"; }
server_pid() { cat "/run/machines/$1/pid"; }

change_address() {
    run_on "$1" "ip address flush dev eth0 && ip address add $2/24 dev eth0"
    mv "/run/machines/$1" "/run/machines/$2"
}

lose_machine() {
    run_on "$1" "ip link delete eth0"
    kill -KILL "$(server_pid "$1")"
    rm "/run/machines/$1"
}
