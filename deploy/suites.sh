# Sourced by .ci/run. `suite NAME` begins a suite; when the script ends, also by a failure, it prints how many minutes each
# suite took. `beside COMMAND` runs one command on idle cores until `join_beside`, which prints its output and fails with it.

suites_file=$(mktemp)
suite_name=
beside_log=$(mktemp)
beside_pid=

suite() {
    suite_end
    suite_name=$1
    suite_began=$SECONDS
    printf '\n== %s\n' "$1"
}

suite_end() {
    [ -z "$suite_name" ] || printf '%s\t%s\n' "$((SECONDS - suite_began))" "$suite_name" >>"$suites_file"
    suite_name=
}

beside() {
    # Job control gives the command a process group of its own, so that a failure elsewhere can end all of it.
    set -m
    nice -n 19 "$@" </dev/null >"$beside_log" 2>&1 &
    beside_pid=$!
    set +m
}

join_beside() {
    local status=0
    wait "$beside_pid" || status=$?
    beside_pid=
    cat "$beside_log"
    return "$status"
}

suites_end() {
    local status=$?
    [ -z "$beside_pid" ] || kill -- "-$beside_pid" 2>/dev/null || true
    suite_end
    awk -F '\t' -v status="$status" '
        BEGIN { printf "\n%-68s minutes\n", "suite" }
        { printf "%-68s %7.1f\n", $2, $1 / 60; all += $1 }
        END { printf "%-68s %7.1f\n", status == 0 ? "all passed" : "FAILED in the last of these", all / 60 }' "$suites_file"
    rm -f "$suites_file" "$beside_log"
    return "$status"
}
trap suites_end EXIT
trap 'exit 130' INT TERM
