# Sourced by .ci/run: the suites of every run, in the order of their stages (.ci/schedule.sh).

if is_all; then
    binary=$PWD/target/static/kula
    crash=(--full) fuzz=(--full) histories=(-rounds 10 -seed "$seed") stories=(--first "$seed" --seeds 300) secure=()
    backlogs=(--first "$seed" --seeds 20) mutants=()
else
    binary=$PWD/target/ci/kula
    crash=(--images 1000) fuzz=(--inputs 2000) histories=(-rounds 1) stories=(--seeds 2) secure=(python cqlsh java)
    backlogs=(--seeds 1) mutants=(--fifth 0)
fi
# `cargo xtask` would wait for the lock that another lane's cargo holds.
xtask=target/ci/xtask

prepare_suite() { [[ " ${needs_of[$1]} " != *" binary "* ]] || export KULA_BINARY=$binary; }

stage
suite format main "" "the formatting of Rust"
suite_format() { cargo fmt --all --check; }

stage
suite lints main "" "clippy"
# Clippy takes the place of the workspace's wrapper, which keeps the incremental state.
suite_lints() { RUSTC_WRAPPER=$PWD/.cargo/rustc-wrapper cargo clippy --workspace --all-targets --locked -- -D warnings; }

suite programs beside "" "the programs that the tests need"
suite_programs() { .ci/install; }

suite python beside programs "ruff, mypy, and the installation of the Python package"
suite_python() { deploy/check-python; }

stage
suite build main "" "the build of the tests"
suite_build() {
    cargo build --workspace --tests --locked
    install -D target/debug/xtask $xtask
}

stage
suite previous main build "the last release, for the upgrade tests"
suite_previous() { deploy/previous; }

stage
suite tests main "build programs previous" "deploy/test, with its slow tests"
suite_tests() { deploy/test; }

stage
suite binary main "build programs" "the binaries of the later suites; with --all, the optimised builds"
suite_binary() {
    cargo build -p kula-drill --locked
    is_all || { install -Ds target/debug/kula "$binary"; return; }
    deploy/up --clean --sample
    deploy/up --down
    rustup component add llvm-tools
    deploy/static
    if grep -q "kula-fault: a thread is armed" "$binary"; then
        echo "the release binary contains mutants" >&2
        return 1
    fi
}

# The suites of the lanes `main` and `beside` wait about half of their time. Those of one lane may share addresses and folders.
stage
suite drivers main binary "Cassandra's drivers and cqlsh against three nodes"
suite_drivers() {
    $xtask drivers
    $xtask drivers --secure "${secure[@]}"
}

suite page main binary "the operations page in Chromium"
suite_page() { $xtask page; }

suite conditions main binary "conditional writes under faults, checked by Porcupine"
suite_conditions() {
    integration/linearizable/run "$binary" "${histories[@]}"
    integration/linearizable/run target/debug/kula -mutant OneVoteSuffices
}

suite tools main programs "the Kafka connector's unit tests, and the Go programs of migrations and benchmarks"
suite_tools() {
    integration/migration/run --lint
    bench/gocql/build --test
    mvn --batch-mode --quiet --file clients/kafka-connect/pom.xml test
}

suite drill beside binary "the drill of backups and restores"
suite_drill() {
    # A story waits minutes for the replay of a batch, and the mutants mostly wait too.
    target/debug/kula-drill --kula "$binary" "${stories[@]}" >target/ci/stories.log 2>&1 &
    local played=$!
    target/debug/kula-drill --kula "$binary" --backlog "${backlogs[@]}" >target/ci/backlog.log 2>&1 &
    local backlog=$! status=0
    for mutant in KeysByPosition DamageStopsRestore PruneIgnoresClusters AdditionFollowsTruncate RestoreNeedsAllMembers \
        OneSourceProvesDelete; do
        target/debug/kula-drill --kula target/debug/kula --mutant $mutant || status=1
    done
    target/debug/kula-drill --kula "$binary" --short --seed 39 || status=1
    wait $played || status=1
    wait $backlog || status=1
    cat target/ci/stories.log target/ci/backlog.log
    return $status
}

suite tutorials beside binary "the main job, and the tutorials as they are written"
suite_tutorials() {
    deploy/up --clean --sample
    deploy/up --sample
    for page in start/{first-steps,what-do-i-lose,classroom} develop/tutorial-{versions,carts,cql,one-winner,mirror} operate/grow-a-cluster; do
        $xtask walkthrough "docs/$page.md"
    done
}

suite packages beside "binary python" "the package, the unit, the chart, the manifest and the alerts; the pytest fixtures"
suite_packages() {
    deploy/check "$binary"
    target/python/tools/bin/pytest --quiet -p no:cacheprovider clients/python/tests
}

suite ageing beside binary "the ageing run"
suite_ageing() { integration/ageing/run "$binary"; }

# A node under Valgrind misses its deadlines in the lane `idle`.
suite cliffs main "binary programs" "requests beside large rows and partitions, by counts of instructions"
suite_cliffs() { bench/cliffs "$binary" --short --address 127.83.0.1; }

suite manual idle programs "the manual as a site, with each link and anchor"
suite_manual() { deploy/manual --install; }

suite licences idle "build programs" "licences, bans and sources of the dependencies"
suite_licences() { $xtask dependencies; }

suite released idle build "the programs of the last release"
suite_released() { $xtask released; }

suite mutants idle build "the simulator's mutants"
suite_mutants() { $xtask sim --mutants "${mutants[@]}"; }

suite crashes idle build "a power loss at every disk call"
suite_crashes() { $xtask crash "${crash[@]}"; }

suite fuzzing idle build "any bytes into every decoder"
suite_fuzzing() { $xtask fuzz "${fuzz[@]}"; }
