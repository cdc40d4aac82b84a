#!/usr/bin/env python3
"""Counts the SSTables of a table with hourly time windows, on one node with one shard (bench/README.md)."""

from __future__ import annotations

import argparse
import json
import os
import subprocess
import time
from contextlib import ExitStack, closing
from http.client import HTTPConnection
from pathlib import Path

from nodes import wait_for
from scale import cluster, run_part

HOUR, HOURS_A_YEAR = 3600, 365 * 24
TABLE = "kula_load.windows"
ROWS = 3
SSTABLES_MAX = 200
TTL_HOURS = 480


class Table:
    """Its partitions are days, so the SSTables of different days do not overlap."""

    def __init__(self, stack: ExitStack, options: argparse.Namespace) -> None:
        (self.node,) = cluster(stack, options, 1, "node.threads=1", "storage.shards=1")
        self.node.cql().query(f"""CREATE TABLE {TABLE} (day int, at int, v blob, PRIMARY KEY (day, at))
            WITH compaction = {{'class': 'TimeWindowCompactionStrategy',
                'compaction_window_unit': 'HOURS', 'compaction_window_size': 1}}""")
        self.writer = self.node.cql()
        self.http = stack.enter_context(closing(HTTPConnection(self.node.host, 7080, timeout=60)))

    def write_window(self, second: int, value_bytes: int, ttl: int = 0) -> None:
        """Writes and flushes rows with the timestamp of that second."""
        rows = (f"({second // (24 * HOUR)}, {second + row}, 0x{os.urandom(value_bytes).hex()})" for row in range(ROWS))
        inserts = " ".join(f"INSERT INTO {TABLE} (day, at, v) VALUES {row} USING TTL {ttl}" for row in rows)
        self.writer.query(f"BEGIN UNLOGGED BATCH USING TIMESTAMP {second}000000 {inserts} APPLY BATCH")
        self.flush()

    def flush(self) -> None:
        """`Node.task` starts a process, which would take most of the time."""
        task = json.dumps({"kind": "flush", "table": TABLE})
        self.http.request("POST", "/v1/tasks", task, {"Content-Type": "application/json"})
        started = json.load(self.http.getresponse())["id"]

        def is_done() -> bool:
            self.http.request("GET", "/v1/tasks")
            tasks = json.load(self.http.getresponse())["tasks"]
            return any(task["id"] == started and task["state"] == "done" for task in tasks)

        wait_for("a flush", is_done, 60, every=0.001)

    def sstables(self) -> int:
        return sum(name.endswith("-Data.db") for name in os.listdir(self.node.data / "shard-000"))

    def settled_sizes(self) -> dict[str, int]:
        self.node.cql().settle()
        return {file.name: file.stat().st_size for file in self.node.data.glob("shard-*/*-Data.db")}

    def total(self, name: str) -> float:
        return self.node.metric(f"kula_storage_{name}_total")

    def check_rows(self, windows: int) -> None:
        rows = int.from_bytes(self.node.cql().query(f"SELECT count(*) FROM {TABLE}")[-8:], "big")
        if rows != windows * ROWS:
            raise SystemExit(f"the table has {rows} rows instead of {windows * ROWS}")


def years(options: argparse.Namespace) -> None:
    """Windows without a TTL, one after the other, with no pause for compaction."""
    with ExitStack() as stack:
        table, first, most = Table(stack, options), int(time.time()) - (options.hours + 1) * HOUR, 0
        for hour in range(1, options.hours + 1):
            table.write_window(first + hour * HOUR, 16)
            most = max(most, table.sstables())
            if hour % HOURS_A_YEAR == 0 or hour == options.hours:
                left, rewrites = len(table.settled_sizes()), table.total("merged_bytes") / table.total("flushed_bytes")
                print(f"{hour} windows, {table.total('flushes'):.0f} flushes: {left} SSTables, at most {most};", end="")
                print(f" compaction wrote {rewrites:.1f} times the flushed bytes", flush=True)
        table.check_rows(options.hours)
        if most > SSTABLES_MAX:
            raise SystemExit(f"the table had more than {SSTABLES_MAX} SSTables")


def expiry(options: argparse.Namespace) -> None:
    """Windows that expire an hour apart, and a restart with the clock half of their TTL ahead."""
    library = next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"), None)
    if not library or b"libc." not in subprocess.run(["ldd", options.binary], capture_output=True).stdout:
        raise SystemExit("this part needs libfaketime, and a binary that is not static")
    with ExitStack() as stack:
        table, first = Table(stack, options), int(time.time()) - TTL_HOURS * HOUR
        for left in range(HOUR // 2, TTL_HOURS * HOUR, HOUR):
            table.write_window(first + left, 1024, ttl=left)
        before = table.settled_sizes()
        table.node.stop()
        os.environ.update(LD_PRELOAD=str(library), FAKETIME=f"+{TTL_HOURS // 2}h", FAKETIME_DONT_FAKE_MONOTONIC="1")
        table.node.start()
        # Some expired rows wait for the rest of their SSTable.
        bytes_max = sum(before.values()) * 3 / 4
        wait_for("the drop", lambda: 0 < table.node.metric("kula_storage_sstable_bytes") < bytes_max, 60, every=1)
        after, written = table.settled_sizes(), table.total("merged_bytes")
        untouched = {name: size for name, size in after.items() if name in before}
        for title, sizes in [("before", before), ("after", after), ("of these untouched", untouched)]:
            print(f"{title}: {len(sizes)} SSTables with {sum(sizes.values()):,} bytes")
        print(f"compaction wrote {written:,.0f} bytes to free the others")
        table.check_rows(TTL_HOURS // 2)
        if written > (sum(before.values()) - sum(after.values())) / 4:
            raise SystemExit("the expired windows were not dropped whole")


def main() -> None:
    parts = {part.__name__: part for part in [years, expiry]}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("part", choices=parts)
    parser.add_argument("--address", default="127.93.0.1", help="on loopback; the node takes the first one of its /24")
    parser.add_argument("--hours", type=int, default=5 * HOURS_A_YEAR, help="windows of the part years")
    run_part(parser, parts)


if __name__ == "__main__":
    main()
