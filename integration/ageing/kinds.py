"""The kinds of history. A step leaves the live data as it was, unless its kind says otherwise."""

from __future__ import annotations

import json
import os
import subprocess
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from threading import Event

from cluster import HANG_SECONDS, Cluster
from figures import KIB, Figure, Figures
from indexes import EXECUTE, QUORUM, Server, listed
from nodes import wait_for

Step = Callable[[Cluster, int], None]
COPIES = "WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3}"
COLUMNS = "k int PRIMARY KEY, v text, " + ", ".join(f"column_{number} text" for number in range(18))
LIVE = f"""
    CREATE KEYSPACE live {COPIES}; CREATE KEYSPACE a {COPIES}; CREATE ROLE app;
    CREATE TABLE live.rows (k int PRIMARY KEY, v text) WITH gc_grace_seconds = 0;
    CREATE TABLE live.altered (k int PRIMARY KEY, v text); INSERT INTO live.altered (k, v) VALUES (0, 'stays');
    CREATE TABLE live.emptied (k int PRIMARY KEY, v text);
    CREATE TABLE a.c (k text PRIMARY KEY, n counter) WITH compression = {{'enabled': false}};
    CREATE TABLE live.windows (day int, at int, PRIMARY KEY (day, at)) WITH compaction =
        {{'class': 'TimeWindowCompactionStrategy', 'compaction_window_unit': 'DAYS', 'compaction_window_size': 1}}
"""
# The sizes of tables in the metrics are up to this many seconds old.
SIZES_KEPT = 3
MERGE_SECONDS = 60


@dataclass
class Kind:
    name: str
    step: Step
    # Steps of the shorter history, in the short and in the long form.
    short: float = 2
    long: float = 20
    # Figures of its own, which are taken right after its steps.
    measure: Callable[[Cluster], Figures] = lambda _: {}
    # Its preparation, before the first step of any kind.
    begin: Callable[[Cluster], None] = lambda _: None


def name_of(number: int) -> str:
    return "reused" if number % 2 else f"fresh{number}"


def script(statements: str) -> Step:
    """`$` stands for a name that is fresh and reused by turns, and `#` for the number of the step."""
    return lambda cluster, number: cluster.cql(statements.replace("$", name_of(number)).replace("#", str(number)))


def drop_at_once(cluster: Cluster, number: int) -> None:
    names = [f"parallel{number}_{node}" for node in range(3)]
    cluster.cql(";".join(f"CREATE KEYSPACE {name} {COPIES}" for name in names))
    with ThreadPoolExecutor() as pool:
        list(pool.map(Server.query, [node.cql() for node in cluster.nodes], [f"DROP KEYSPACE {it}" for it in names]))


def follow_feed(cluster: Cluster, number: int) -> None:
    table = name_of(number)
    cluster.cql(f"CREATE TABLE live.{table} ({COLUMNS}) WITH cdc = true; INSERT INTO live.{table} (k) VALUES (1)")
    if '"upsert"' not in cluster.first.get(f"/changes/live/{table}?snapshot=true&once=true"):
        raise ValueError(f"the feed of {table} lacks its row")
    cluster.cql(f"DROP TABLE live.{table}")


def change_settings(cluster: Cluster, number: int) -> None:
    cluster.kula("config", "set", f"log.slow_statement={number + 1}s", "--node", cluster.nodes[number % 3].name)
    cluster.kula("config", "unset", "log.slow_statement")


def prepare(cluster: Cluster, number: int) -> None:
    session = cluster.first.cql()
    session.ask(EXECUTE, session.prepare(f"SELECT v FROM live.rows WHERE k = {number}") + QUORUM + b"\0")


def prepare_and_drop(cluster: Cluster, number: int) -> None:
    table = f"live.prepared{number}"
    cluster.cql(f"CREATE TABLE {table} (k int PRIMARY KEY)")
    statements = [cluster.session.prepare(f"SELECT k FROM {table} WHERE k = {key}") for key in range(60)]
    cluster.session.ask(EXECUTE, statements[0] + QUORUM + b"\0")
    cluster.cql(f"DROP TABLE {table}")


def measure_prepared(cluster: Cluster) -> Figures:
    return {"statements": Figure(cluster.first.metric("kula_cql_prepared "), 256, "outdated ones go from 256 on")}


def add_to_counters(cluster: Cluster, _: int, times: int = 50) -> None:
    """These two keys of this table share a slot of the minter of release 0.3.0."""
    statement = cluster.session.prepare("UPDATE a.c SET n = n + 1 WHERE k = ?") + QUORUM + b"\1"
    list(cluster.session.answers(EXECUTE, [statement + listed([key]) for key in [b"page82", b"page818"] * times]))


def measure_counters(cluster: Cluster) -> Figures:
    """Chance decides when additions are folded, so a large size counts only if further additions leave it large."""
    slack, sizes = 6 * KIB, [busy_counter_bytes(cluster)]
    while sizes[-1] > slack and len(sizes) < 5:
        add_to_counters(cluster, 0, times=150)
        sizes.append(busy_counter_bytes(cluster))
    return {"bytes of two busy ones": Figure(min(sizes), slack, "the latest additions are not folded yet")}


def busy_counter_bytes(cluster: Cluster) -> float:
    """The counters stay busy meanwhile, because a seal round cleans up an idle one."""
    is_measured = Event()

    def keep_busy() -> None:
        while not is_measured.wait(0.2):
            add_to_counters(cluster, 0, times=1)

    with ThreadPoolExecutor() as pool:
        busy = pool.submit(keep_busy)
        try:
            wait_for_seal(cluster, 0)
            cluster.task("flush", "a.c")
            cluster.task("compact", "a.c")
            time.sleep(SIZES_KEPT)
            size = cluster.of_table("disk_bytes", "a.c")
        finally:
            is_measured.set()
        busy.result()
    return size


def write_window(cluster: Cluster, day: int) -> None:
    """Adds a row, because a window without one has no SSTable."""
    cluster.cql(f"INSERT INTO live.windows (day, at) VALUES ({day}, 0) USING TIMESTAMP {(day + 1) * 86_400_000_000}")
    cluster.task("flush", "live.windows")


def measure_windows(cluster: Cluster) -> Figures:
    """A busy machine merges late, so a large number counts only if it stays for `MERGE_SECONDS`."""
    slack, end = 32, time.monotonic() + MERGE_SECONDS
    time.sleep(SIZES_KEPT)
    while (sstables := cluster.of_table("sstables", "live.windows")) > slack and time.monotonic() < end:
        time.sleep(0.5)
    return {"SSTables": Figure(sstables, slack, "small ones are merged above 28")}


def wait_for_seal(cluster: Cluster, _: int) -> None:
    before = cluster.seal_rounds()
    wait_for("a seal round", lambda: cluster.seal_rounds() > before, HANG_SECONDS, every=0.5)


def stop(cluster: Cluster, index: int, number: int) -> None:
    """The node misses a write, so that the first one keeps a hint for it, and drops."""
    script("CREATE TABLE live.$ (k int PRIMARY KEY); CREATE ROLE $")(cluster, number)
    cluster.nodes[index].stop()
    script("INSERT INTO live.rows (k, v) VALUES (-1, 'missed'); DROP TABLE live.$; DROP ROLE $")(cluster, number)


def restart(cluster: Cluster, number: int) -> None:
    stop(cluster, 1, number)
    cluster.nodes[1].start()
    cluster.wait_linked()


def create_held(cluster: Cluster) -> None:
    cluster.cql("""CREATE KEYSPACE held WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 2};
        CREATE TABLE held.t (k int PRIMARY KEY) WITH gc_grace_seconds = 20""")


def hold_ranges(cluster: Cluster, _: int) -> None:
    """The other ranges are sealed while a node is away, so the schema keeps several seals for one table."""
    seen: set[str] = set()

    def has_sealed_twice() -> bool:
        seen.add(str(json.loads(cluster.first.get("/v1/tombstone/held/t/0"))["newest_sealed_until"]))
        return len(seen) > 2

    cluster.nodes[1].stop()
    wait_for("seals beside an absent node", has_sealed_twice, HANG_SECONDS, every=0.5)
    cluster.nodes[1].start()
    cluster.wait_linked()


def replace(cluster: Cluster, number: int) -> None:
    stop(cluster, 2, number)
    old, network = cluster.nodes[2], cluster.hosts[0].rpartition(".")[0]
    new = cluster.nodes[2] = cluster.spawn(f"n{number + 4}", f"{network}.{number + 4}")
    plan = cluster.command("plan", "replace", old.name, new.name)
    wait_for("the new node", lambda: subprocess.run(plan, capture_output=True).returncode == 0, HANG_SECONDS, every=0.5)
    cluster.kula("plan", "commit", "--wait", f"--version={json.loads(cluster.first.get('/v1/ring'))['version']}")
    cluster.wait_linked()


def start_archive(cluster: Cluster) -> None:
    """The follower runs beside all history."""
    os.environ["KULA_BACKUP_PASSPHRASE"] = "the passphrase of the ageing run"
    cluster.store.mkdir()
    cluster.kula("backup", "archive", "--keyspace", "live")
    follow = cluster.command("backup", "follow", "--to", cluster.store.as_uri())
    cluster.stack.callback(cluster.stack.enter_context(subprocess.Popen(follow, stdout=subprocess.DEVNULL)).kill)


def back_up(cluster: Cluster, _: int) -> None:
    store = cluster.store
    earlier = set(store.glob("chunks/*/*"))
    cluster.kula("backup", "create", "--to", store.as_uri())
    wait_for("a chunk of the archive", lambda: not earlier.issuperset(store.glob("chunks/*/*")), HANG_SECONDS)
    cluster.kula("backup", "prune", "--from", store.as_uri(), "--keep-last", "1")


SCRIPTS = {
    "keyspaces": f"""CREATE KEYSPACE $ {COPIES}; CREATE TYPE $.pair (a int, b int); CREATE TABLE $.t ({COLUMNS});
        CREATE TABLE $.u ({COLUMNS}); INSERT INTO $.t (k) VALUES (#); GRANT ALL ON KEYSPACE $ TO app;
        DROP KEYSPACE $""",
    "tables": f"""CREATE TABLE live.$ ({COLUMNS}); INSERT INTO live.$ (k) VALUES (#) IF NOT EXISTS;
        GRANT ALL ON live.$ TO app; DROP TABLE live.$""",
    "columns": """ALTER TABLE live.altered ADD $ int; UPDATE live.altered SET $ = # WHERE k = 0;
        ALTER TABLE live.altered DROP $""",
    "types": "CREATE TYPE live.$ (a int); ALTER TYPE live.$ ADD b int; DROP TYPE live.$",
    "indexes": "CREATE INDEX $ ON live.altered (v) USING 'sai'; DROP INDEX live.$",
    "views": """CREATE MATERIALIZED VIEW live.$ AS SELECT k, v FROM live.altered
        WHERE k IS NOT NULL AND v IS NOT NULL PRIMARY KEY (v, k); DROP MATERIALIZED VIEW live.$""",
    "masks": """ALTER TABLE live.altered ALTER v MASKED WITH mask_replace('$');
        ALTER TABLE live.altered ALTER v DROP MASKED""",
    "truncates": "INSERT INTO live.emptied (k) VALUES (#); TRUNCATE live.emptied; GRANT SELECT ON live.emptied TO app",
    "roles": "CREATE ROLE $; GRANT ALL ON live.rows TO $; GRANT $ TO app; DROP ROLE $",
    "grants": "GRANT MODIFY ON live.rows TO app; REVOKE MODIFY ON live.rows FROM app",
    "rows": """INSERT INTO live.rows (k, v) VALUES (#, '$') IF NOT EXISTS;
        BEGIN BATCH DELETE FROM live.rows WHERE k = # INSERT INTO live.rows (k, v) VALUES (-1, '$') APPLY BATCH""",
}
KINDS = [
    Kind("replacements", replace, 0.2, 1),
    *(Kind(name, script(statements)) for name, statements in SCRIPTS.items()),
    Kind("parallel-drops", drop_at_once, 1, 10),
    Kind("feeds", follow_feed, 0.2, 4),
    Kind("prepared-drops", prepare_and_drop, 1, 10, measure_prepared),
    Kind("prepared", prepare, 5, 200),
    Kind("settings", change_settings, 0.2, 4),
    Kind("restarts", restart, 0.1, 2),
    Kind("held-ranges", hold_ranges, 0, 1, begin=create_held),
    Kind("seals", wait_for_seal, 0, 3),
    Kind("counters", add_to_counters, 5, 50, measure_counters),
    Kind("windows", write_window, 10, 100, measure_windows),
    # This kind is the last, so that the store is measured with a backup of the whole history, and after a prune.
    Kind("backups", back_up, 0.2, 2, begin=start_archive),
]
