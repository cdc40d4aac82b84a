# Sourced by .ci/run: the suites that only --all has. Each has the machine to itself.

stage
suite static main "binary previous" "the real-process tests with the static binary"
suite_static() { cargo test --workspace --test processes; }

suite rack main binary "twelve nodes that lose a rack"
suite_rack() { target/debug/kula-drill --kula "$binary" --rack-outage --seed "$seed"; }

suite epilogue main binary "the drill's episodes, and their mutants"
suite_epilogue() {
    target/debug/kula-drill --kula "$binary" --epilogue --seed "$seed"
    for mutant in DriversGetShortPages MinorityRemovesData RemovalIgnoresQuorums MinorityChangesSchema FutureTombstoneHides ReplayStaysLocal; do
        target/debug/kula-drill --kula target/debug/kula --mutant $mutant
    done
}

suite long-ageing main binary "the long ageing run, and its mutants"
suite_long_ageing() {
    integration/ageing/run "$binary" --long
    for mutant in WindowsStayApart CountersKeepHistory SchemaKeepsHistory; do
        integration/ageing/run target/debug/kula --mutant $mutant
    done
}

suite release main "binary packages" "a release: its files, Testcontainers, Kubernetes"
suite_release() {
    integration/kubernetes/install
    PATH=$PWD/target/kubernetes/tools/bin:$PATH
    # These files are never published, and the machine may not reach the advisories.
    release=$(deploy/release --unchecked "$binary")
    deploy/check-release "$release"
    integration/testcontainers/run "$release"/kula-testing-image-*.tar
    integration/kubernetes/run "$release"/kula-image-*.tar "$release"/kula-*.tgz
}

suite migration main binary "kula migrate beside Cassandra 3.11, 4.1 and 5.0"
suite_migration() {
    integration/migration/search "$binary" "$seed"
    integration/migration/roles "$binary"
}

suite feed main binary "the change feed into SQLite and Cassandra, under faults"
suite_feed() { integration/changes/run "$binary" "$seed"; }

suite kafka main binary "the Kafka connector with a broker, Flink and a SQL sink"
suite_kafka() { KULA_TEST_SEED=$seed clients/kafka-connect/check; }

suite install main programs "cargo install"
suite_install() {
    cargo install --force --locked --git "file://$PWD" --root "$PWD/target/installed" kula
    deploy/check-installed "$PWD/target/installed/bin/kula"
}

suite benches main binary "the benchmarks, a second each"
suite_benches() { .ci/benches; }

suite series main "" "every series of the simulator, at full size and with fresh seeds"
suite_series() {
    for series in "" --rows --types "--rows --types" --indexes --reads --members --absence --actors "--actors --members" "--actors --secure"; do
        echo "-- ${series:-the main series}"
        read -ra flags <<<"$series"
        cargo xtask sim "${flags[@]}" --full
        cargo xtask sim "${flags[@]}" --first "$seed" --seeds 200
    done
}

suite fleets main "" "the simulator: 30 nodes under rolling failures, and the traffic of up to 100"
suite_fleets() {
    cargo xtask sim --actors --rolling --full --first "$seed"
    cargo xtask sim --actors --traffic --full
}
