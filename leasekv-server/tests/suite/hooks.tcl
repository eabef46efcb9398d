# Loaded into Redis' test suite by run.py. Records the results, and keeps a failed test from disturbing the next ones.
# Requests, replies and assertions are unchanged.

namespace eval hooks {
    # The longest wait for a reply, in milliseconds.
    variable patience 20000
    # The current test's first error reply about an unsupported command or setting.
    variable missing ""
    # The patterns of such replies.
    variable refusals {^ERR (unknown command|unknown subcommand|Unknown option or number of arguments for CONFIG SET)}
    # The number of failed tests.
    variable failures 0
}

# Appends a line of tab-separated fields to the file `results`.
proc hooks::record {args} {
    set file [open results a]
    puts $file [join [lmap field $args {regsub -all {[^ -~]} [string range $field 0 400] " "}] "\t"]
    close $file
}

# Records a message from the suite's worker to its main process.
proc hooks::on_packet {call _} {
    lassign $call _ _ status text
    if {$status eq "err"} {
        incr ::hooks::failures
    } elseif {$status eq "testing"} {
        # Before each test, the suite sends DEBUG LOG and ignores the reply.
        set ::hooks::missing ""
    }
    record $status $text $::hooks::missing
}

# Raises an error if no reply arrives in time.
proc hooks::await_reply {socket} {
    if {[chan pending input $socket] > 0} {
        return
    }
    set timer [after $::hooks::patience [list set ::hooks::is_readable 0]]
    fileevent $socket readable {set ::hooks::is_readable 1}
    vwait ::hooks::is_readable
    fileevent $socket readable {}
    after cancel $timer
    if {!$::hooks::is_readable} {
        error "assertion:no reply"
    }
}

rename redis::redis_read_reply redis::original_read_reply
proc redis::redis_read_reply {id socket} {
    hooks::await_reply $socket
    set status [catch {original_read_reply $id $socket} reply]
    if {($status || $::redis::readraw($id)) && $::hooks::missing eq ""} {
        if {[regexp $::hooks::refusals [string trimleft $reply -]]} {
            set ::hooks::missing $reply
        }
    }
    return -code $status $reply
}

# A failed test may leave clients that are blocked, subscribed or in a transaction. They are closed or replaced.
rename test original_test
proc test {args} {
    set failures $::hooks::failures
    set last_client $::redis::id
    uplevel 1 [list original_test {*}$args]
    set ::hooks::missing ""
    if {$::hooks::failures > $failures && [llength $::servers] > 0} {
        foreach id [array names ::redis::fd] {
            if {$id > $last_client} {
                ::redis::redisHandle$id close
            }
        }
        catch {r close}
        lset ::servers end [dict remove [lindex $::servers end] client]
        reconnect
    }
}

# The suite defines `send_data_packet` after it has loaded this file, but before it connects its worker.
trace add variable ::test_server_fd write {apply {args {
    trace add execution send_data_packet enter hooks::on_packet
}}}
