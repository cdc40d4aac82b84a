"""scenario.py BINARY RELEASE SEED: two consumers follow a cluster through faults, and must end with its tables.

`run` starts it in a network namespace of its own, where it may use any loopback address and load nft rules.
"""
# mypy: disable-error-code="import-not-found, import-untyped"

import json
import logging
import random
import shutil
import signal
import sqlite3
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Any, Callable, Optional

from cassandra import ConsistencyLevel
from cassandra.cluster import Cluster, NoHostAvailable, Session
from cassandra.policies import ConstantReconnectionPolicy
from cassandra.query import SimpleStatement
from load import DAY_SECONDS, KINDS, MIRRORED, REPLAYED, Writer, definition
from replay import connect, seconds

ROOT = Path(__file__).resolve().parents[2]
WORK = ROOT / "target/changes"
CASSANDRA = "127.69.0.100"
FOUNDERS = (1, 2, 3)
CONSUMERS = ("mirror", "replay")
MIRROR = [ROOT / "clients/python/examples/mirror.py", MIRRORED, WORK / "mirror.db"]
# Each node runs in a group of its own from here on, by which nft tells its connections apart.
FIRST_GROUP = 61000
# Only a hang reaches this bound.
HANG_SECONDS = 180
# A lost log counts as a hole for 65 s (docs/reference/change-logs.md, "Gaps").
BETWEEN_LOSSES_SECONDS = 70

# Rows by their primary key, and static columns by their partition key, without null columns.
Rows = dict[tuple[Any, ...], dict[str, Any]]


def address(node: int) -> str:
    return f"127.69.0.{node}"


def url(node: int) -> str:
    return f"http://{address(node)}:7080"


def keyed(rows: list[dict[str, Any]]) -> Rows:
    """Parts the static column from the rows of a SELECT."""
    found: Rows = {}
    for row in rows:
        row = {name: value for name, value in row.items() if value is not None}
        statics = {name: row.pop(name) for name in list(row) if name.startswith("city")}
        if statics:
            found[row["id"],] = statics
        if "day" in row:
            found[row["id"], row["day"], row["item"]] = row
    return found


def select(session: Session, table: str) -> Rows:
    """All rows at ALL. Those of the replayed table have the timestamps of single cells, and their TTLs in days."""
    columns = "*"
    if table == REPLAYED:
        times = [f"writetime({name}) AS {name}_at, ttl({name}) AS {name}_ttl" for name in ("city", "note", "amount")]
        columns = ", ".join(["id, day, item, city, note, amount, tags, prices", *times])
    query = SimpleStatement(f"SELECT JSON {columns} FROM {table}", consistency_level=ConsistencyLevel.ALL)
    rows = [json.loads(row[0]) for row in session.execute(query, timeout=60)]
    for row in rows:
        row |= {name: round(ttl / DAY_SECONDS) for name, ttl in row.items() if name.endswith("_ttl") and ttl}
    return keyed(rows)


def ask_mirror(query: str) -> list[Any]:
    with closing(sqlite3.connect(f"file:{WORK}/mirror.db?mode=ro", uri=True)) as db:
        return [row[0] for row in db.execute(query)]


def complete_until(consumer: str) -> float:
    """The time of the last mark that a consumer has stored, or 0."""
    try:
        if consumer == "mirror":
            moment = next(iter(ask_mirror("SELECT complete_until FROM feed")), None)
        else:
            moment = json.loads((WORK / "replay.json").read_text())["complete_until"]
    except (sqlite3.OperationalError, FileNotFoundError):
        return 0
    return seconds(moment) if moment else 0


def is_equal(name: str, table: Rows, copy: Rows) -> bool:
    different = sorted(key for key in table.keys() | copy.keys() if table.get(key) != copy.get(key))
    for key in different[:10]:
        print(f"{key}\n  Kula: {table.get(key)}\n  {name}: {copy.get(key)}")
    statics = sum(len(key) == 1 for key in table)
    print(f"{name}: of {len(table) - statics} rows and {statics} static rows, {len(different)} differ")
    return bool(table) and not different


@contextmanager
def cut(node: int, ports: str) -> Iterator[None]:
    """Drops the packets to these ports of a node, and those from the node to its peers."""
    chain = "add table ip cut; add chain ip cut out { type filter hook output priority 0; }"
    inward = f"add rule ip cut out ip daddr {address(node)} tcp dport {{ {ports} }} drop"
    outward = f"add rule ip cut out meta skgid {FIRST_GROUP + node} tcp dport 7000 drop"
    subprocess.run(["nft", f"{chain}; {inward}; {outward}"], check=True)
    yield
    subprocess.run(["nft", "delete table ip cut"], check=True)


class Scenario:
    def __init__(self, binary: str, seed: int) -> None:
        self.binary, self.seed, self.dice = binary, seed, random.Random(seed)
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.writers: list[Writer] = []
        self.began = time.monotonic()

    def say(self, step: str) -> None:
        print(f"{time.monotonic() - self.began:4.0f} s  {step}")

    def spawn(self, name: str, *command: object, group: Optional[int] = None) -> None:
        with open(WORK / f"{name}.log", "ab") as log:
            words = [str(word) for word in command]
            self.processes[name] = subprocess.Popen(words, stdout=log, stderr=log, group=group)

    def kill(self, *names: str) -> None:
        self.check()
        self.end(*names)

    def end(self, *names: str) -> None:
        victims = [self.processes.pop(name) for name in names]
        for victim in victims:
            victim.kill()
        for victim in victims:
            victim.wait()

    def start_nodes(self, *nodes: int) -> None:
        seeds = [f"--seed={address(node)}:7000" for node in FOUNDERS]
        settings = ["--set=node.threads=1", "--set=storage.reserve=1073741824"]
        for node in nodes:
            own = [f"--name=n{node}", f"--address={address(node)}", f"--data={WORK}/n{node}", "--expect=3"]
            self.spawn(f"n{node}", self.binary, "node", *own, *seeds, *settings, group=FIRST_GROUP + node)

    def start_consumers(self, *names: str) -> None:
        programs = {
            "mirror": MIRROR,
            "replay": [ROOT / "integration/changes/replay.py", REPLAYED, WORK / "replay.json", CASSANDRA],
        }
        for name in names:
            self.spawn(name, sys.executable, *programs[name], *map(url, range(1, 6)))

    def kill_consumers(self) -> None:
        for name in CONSUMERS:
            time.sleep(self.dice.random())
            self.kill(name)
            self.start_consumers(name)

    def check(self) -> None:
        """Fails if a process has ended by itself, or a consumer has met a gap, which the mirror would survive."""
        for name, process in self.processes.items():
            has_left = name in ("n4", "n5") and process.poll() == 0
            assert process.poll() is None or has_left, f"{name} has ended; see {WORK}/{name}.log"
            assert name not in CONSUMERS or "K0431" not in (WORK / f"{name}.log").read_text(), f"{name} has met a gap"

    def wait_for(self, what: str, is_so: Callable[[], object]) -> None:
        deadline = time.monotonic() + HANG_SECONDS
        while not is_so():
            self.check()
            assert time.monotonic() < deadline, f"waited in vain for {what}"
            time.sleep(0.5)

    def ask(self, node: int, words: str) -> Optional[str]:
        """The output of a command, or None if it fails."""
        command = [self.binary, f"--at={url(node)}", "--output=json", "--timeout=60s", "--yes", *words.split()]
        with open(WORK / "commands.log", "ab") as log:
            done = subprocess.run(command, stdout=subprocess.PIPE, stderr=log, text=True, timeout=HANG_SECONDS)
        return done.stdout if done.returncode == 0 else None

    def insist(self, node: int, words: str) -> None:
        self.wait_for(f"kula {words}", lambda: self.ask(node, words) is not None)

    def change(self, node: int, *steps: str) -> None:
        """Stages the steps as one plan, commits it, and waits for the end of the move."""

        def commit() -> bool:
            plan = self.ask(node, "plan show")
            return bool(plan and self.ask(node, f"plan commit --wait --version {json.loads(plan)['version']}"))

        for step in steps:
            self.insist(node, f"plan {step}")
        self.wait_for("the plan", commit)

    def write(self, count: int) -> None:
        """Waits until each writer has had this many further writes acknowledged."""
        goals = [(writer, writer.sent - writer.failed + count) for writer in self.writers]
        self.wait_for("writes", lambda: all(writer.sent - writer.failed >= goal for writer, goal in goals))

    def catch_up(self, moment: float) -> None:
        self.wait_for("the consumers' marks", lambda: all(complete_until(name) >= moment for name in CONSUMERS))

    def settle(self) -> None:
        for node in FOUNDERS:
            self.insist(node, "status")
        self.write(20)
        self.catch_up(time.time())

    def begin(self, release: str) -> None:
        start = ROOT / "integration/migration/cassandra/start"
        self.spawn("cassandra", start, release, CASSANDRA, "authenticator: PasswordAuthenticator")
        self.start_nodes(*FOUNDERS)
        for node in FOUNDERS:
            self.insist(node, "status")
        retry = ConstantReconnectionPolicy(1, max_attempts=None)
        nodes = [address(node) for node in FOUNDERS]
        cluster = Cluster(nodes, protocol_version=4, reconnection_policy=retry, monitor_reporting_enabled=False)
        self.kula = cluster.connect()
        keyspace = "CREATE KEYSPACE shop WITH replication = {'class': 'SimpleStrategy', 'replication_factor': %s}"
        self.kula.execute(keyspace, [3])
        for table in (MIRRORED, REPLAYED):
            self.kula.execute(definition(table))
            writer = Writer(self.kula, table, self.seed)
            self.writers.append(writer)
            # Only the snapshot can bring these writes.
            for _ in range(500):
                writer.write()
            self.kula.execute(f"ALTER TABLE {table} WITH cdc = true")
        self.kula.default_timeout = 2
        self.wait_for("Cassandra", self.log_in)
        self.cassandra.execute(keyspace, [1])
        self.cassandra.execute(definition(REPLAYED))
        for writer in self.writers:
            writer.start()

    def log_in(self) -> bool:
        try:
            self.cassandra = connect(CASSANDRA)
        except NoHostAvailable:
            return False
        return True

    def faults(self) -> None:
        self.say("snapshots under writes, and killed consumers")
        self.start_consumers(*CONSUMERS)
        for _ in range(3):
            self.kill_consumers()
        self.settle()

        for node in self.dice.sample(FOUNDERS, 3):
            self.say(f"kill n{node}, and the consumers while it is down")
            self.kill(f"n{node}")
            self.write(50)
            self.kill_consumers()
            self.catch_up(time.time())
            self.start_nodes(node)
            self.settle()

        self.say("kill all nodes while the mirror is behind")
        self.kill("mirror")
        self.write(50)
        self.kill("n1", "n2", "n3")
        self.start_nodes(*FOUNDERS)
        self.write(20)
        self.insist(1, "status")
        self.start_consumers("mirror")
        self.settle()

        # Each node has its turn, so each consumer loses the node that serves it.
        for node, ports in zip(self.dice.sample(FOUNDERS, 3), ("7000", "7000, 7080, 9042", "7000")):
            self.say(f"cut off ports {ports} of n{node}")
            with cut(node, ports):
                self.write(20)
                self.catch_up(time.time())
            self.settle()

        node = self.dice.choice(FOUNDERS)
        self.say(f"pause n{node}")
        self.processes[f"n{node}"].send_signal(signal.SIGSTOP)
        self.write(20)
        self.catch_up(time.time())
        self.processes[f"n{node}"].send_signal(signal.SIGCONT)
        self.settle()

    def moves(self) -> None:
        lost, asked = self.dice.sample(FOUNDERS, 2)
        self.say(f"replace n{lost}, with a part of its log unread")
        self.kill(*CONSUMERS)
        self.write(50)
        self.kill(f"n{lost}")
        shutil.rmtree(WORK / f"n{lost}")
        self.start_nodes(lost)
        self.change(asked, f"replace n{lost}")
        self.start_consumers(*CONSUMERS)
        self.settle()
        replaced = time.time()

        self.say("grow to five nodes")
        self.start_nodes(4, 5)
        self.change(asked, "join n4", "join n5")
        self.kill_consumers()
        self.settle()
        # Until then, one absent node would stop the time of marks.
        self.say("wait until the lost log stops counting")
        self.catch_up(replaced + BETWEEN_LOSSES_SECONDS)
        self.resume_at_old_schema(asked, 5)
        self.say("kill n4")
        self.kill("n4")
        self.write(50)
        self.start_nodes(4)
        self.settle()

        self.say("n4 and n5 leave in one plan")
        self.change(asked, "leave n4", "leave n5")
        self.wait_for("their end", lambda: all(self.processes[name].poll() == 0 for name in ("n4", "n5")))
        self.kill_consumers()
        self.settle()

    def resume_at_old_schema(self, asked: int, behind: int) -> None:
        """A node that does not know a new column must not make the mirror take it for dropped."""
        self.say(f"add a column while n{behind} is cut off, and resume the mirror there")

        def cql(statements: str) -> None:
            command = [self.binary, "cql", address(asked), "-e", statements]
            self.wait_for(statements, lambda: subprocess.run(command, timeout=HANG_SECONDS).returncode == 0)

        with cut(behind, "7000"):
            cql(f"ALTER TABLE {MIRRORED} ADD IF NOT EXISTS late int")
            update = f"UPDATE {MIRRORED} SET late = 1 WHERE day = 0 AND item = 'a' AND id ="
            cql("; ".join(f"{update} {key}" for key in range(-20, 0)))
            self.catch_up(time.time())
            self.kill("mirror")
            self.spawn("misled", sys.executable, *MIRROR, url(behind))
            # The node may refuse it, which ends the program, or serve it.
            with suppress(subprocess.TimeoutExpired):
                self.processes["misled"].wait(5)
            self.end("misled")
            self.start_consumers("mirror")
        self.settle()

    def compare(self) -> bool:
        self.say("compare")
        for writer in self.writers:
            writer.stop()
            print(f"{writer.table}: {writer.sent} writes, {writer.failed} failed; {dict(writer.acknowledged)}")
            assert writer.acknowledged.keys() == {*KINDS, "old timestamp"}, "a kind of write was never acknowledged"
        # A write that timed out may still arrive, so the tables must be the same before and after the copies are read.
        for _ in range(5):
            tables = [select(self.kula, table) for table in (MIRRORED, REPLAYED)]
            self.catch_up(time.time())
            stored = ask_mirror("SELECT data FROM live_rows UNION ALL SELECT data FROM live_statics")
            copies = [keyed([json.loads(data) for data in stored]), select(self.cassandra, REPLAYED)]
            if tables == [select(self.kula, table) for table in (MIRRORED, REPLAYED)]:
                self.check()
                return all(list(map(is_equal, ("SQLite", "Cassandra"), tables, copies)))
        raise AssertionError("the tables keep changing without a writer")


def main() -> None:
    binary, release, seed = sys.argv[1:]
    print(f"seed {seed}")
    logging.basicConfig(filename=WORK / "driver.log")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    scenario = Scenario(binary, int(seed))
    try:
        scenario.begin(release)
        scenario.faults()
        scenario.moves()
        sys.exit(0 if scenario.compare() else 1)
    finally:
        scenario.end(*scenario.processes)


if __name__ == "__main__":
    main()
