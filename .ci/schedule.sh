# Sourced by .ci/run: chooses suites, runs them, and prints how many minutes each took.
#
# Stages run one after another. Within a stage the lanes run at once, and each takes its suites in order. After a failure
# no suite begins, but the running ones finish, because a suite that is killed leaves its nodes behind.

suites=()
declare -A stage_of lane_of needs_of title_of
declare -A is_chosen outcome_of seconds_of log_of
# The running suites, by the ids of their processes.
declare -A running=()
stages=0
logs=target/ci/logs

stage() { stages=$((stages + 1)); }

# suite NAME LANE NEEDS TITLE adds the function suite_NAME to the present stage. NEEDS names suites of earlier stages, or
# earlier ones of its lane. The lane `idle` gets only the CPU that the others leave.
suite() {
    suites+=("$1")
    stage_of[$1]=$stages lane_of[$1]=$2 needs_of[$1]=$3 title_of[$1]=$4
}

list_suites() {
    local name
    for name in "${suites[@]}"; do printf '  %-14s %s\n' "$name" "${title_of[$name]}"; done
}

is_suite() { [ -n "$1" ] && [ -n "${title_of[$1]:-}" ]; }

# Chooses these suites, and all that they need.
choose() {
    local name
    for name in "$@"; do
        is_chosen[$name]=yes
        # shellcheck disable=SC2086 # a list of words
        choose ${needs_of[$name]}
    done
}

choose_from() {
    local name is_reached=
    for name in "${suites[@]}"; do
        [ "$name" != "$1" ] || is_reached=yes
        [ -z "$is_reached" ] || choose "$name"
    done
}

# begin NAME LOG runs a suite in the background. Without a LOG it prints as it goes.
begin() {
    printf '\n== %s: %s%s\n' "$1" "${title_of[$1]}" "${2:+ (into $2)}"
    seconds_of[$1]=$SECONDS outcome_of[$1]=stopped log_of[$1]=$2
    # Job control gives the suite a process group of its own, and leaves SIGINT to the programs that it tests.
    set -m
    (
        # Nodes that outlive the run must not hold its lock.
        exec {lock}<&-
        [ -z "$2" ] || exec >"$2" 2>&1
        [ "${lane_of[$1]}" != idle ] || renice -n 19 -p $BASHPID >/dev/null
        prepare_suite "$1"
        "suite_${1//-/_}"
    ) </dev/null &
    set +m
    running[$!]=$1
}

# Waits until a suite has ended, and sets `ended` to its name.
await_suite() {
    local pid status=0
    while :; do
        for pid in "${!running[@]}"; do kill -0 "$pid" 2>/dev/null || break 2; done
        sleep 0.1
    done
    wait "$pid" || status=$?
    ended=${running[$pid]}
    unset "running[$pid]"
    seconds_of[$ended]=$((SECONDS - ${seconds_of[$ended]})) outcome_of[$ended]=passed
    [ $status = 0 ] || outcome_of[$ended]=FAILED
}

print_log() {
    [ -n "${log_of[$1]}" ] || return 0
    printf '\n== %s: %s, with this output\n' "$1" "${outcome_of[$1]}"
    cat "${log_of[$1]}"
}

# Ends the running suites, and gives their processes half a minute to clean up.
stop_suites() {
    local pid name deadline=$((SECONDS + 30))
    for pid in "${!running[@]}"; do kill -- "-$pid" 2>/dev/null || true; done
    for pid in "${!running[@]}"; do
        while [ $SECONDS -lt $deadline ] && kill -0 -- "-$pid" 2>/dev/null; do sleep 0.1; done
        name=${running[$pid]}
        seconds_of[$name]=$((SECONDS - ${seconds_of[$name]}))
        print_log "$name"
    done
}

run_stage() {
    local name lane ended has_failed='' waiting=()
    local -A is_busy=() lanes=()
    for name in "${suites[@]}"; do
        [ "${stage_of[$name]}" = "$1" ] && [ -n "${is_chosen[$name]:-}" ] || continue
        waiting+=("$name")
        lanes[${lane_of[$name]}]=yes
    done
    while :; do
        for name in "${waiting[@]}"; do
            lane=${lane_of[$name]}
            [ -z "$has_failed${outcome_of[$name]:-}${is_busy[$lane]:-}" ] || continue
            is_busy[$lane]=yes
            if [ ${#lanes[@]} = 1 ]; then begin "$name" ""; else begin "$name" "$logs/$name.log"; fi
        done
        [ ${#running[@]} -gt 0 ] || break
        await_suite
        is_busy[${lane_of[$ended]}]=
        [ "${outcome_of[$ended]}" = passed ] || has_failed=yes
        print_log "$ended"
    done
    [ -z "$has_failed" ] || exit 1
}

# Runs the chosen suites. The arguments are the words that repeat this run's level.
run_suites() {
    local number
    again=(.ci/run "$@")
    mkdir -p $logs
    exec {lock}<$logs
    flock --nonblock $lock || { echo "another .ci/run is using this checkout" >&2; exit 2; }
    trap report EXIT
    trap 'exit 130' INT TERM HUP
    for number in $(seq "$stages"); do run_stage "$number"; done
}

report() {
    local status=$? name chosen=0 unfinished=()
    stop_suites
    printf '\n%-14s %7s\n' suite minutes
    for name in "${suites[@]}"; do
        [ -n "${is_chosen[$name]:-}" ] || continue
        chosen=$((chosen + 1))
        [ "${outcome_of[$name]:-}" = passed ] || unfinished+=("$name")
        print_row "$name" "${seconds_of[$name]:-0}" "${outcome_of[$name]:-not begun}"
    done
    print_row all $SECONDS "$((chosen - ${#unfinished[@]})) of ${#suites[@]} suites passed, and $((${#suites[@]} - chosen)) were not chosen"
    [ ${#unfinished[@]} = 0 ] || echo "to go on: ${again[*]} --only $(IFS=, && echo "${unfinished[*]}")"
    return "$status"
}

print_row() { printf '%-14s %5d.%d  %s\n' "$1" $((($2 + 3) / 60)) $((($2 + 3) % 60 / 6)) "$3"; }
