"""Cassandra's results for clients' timestamps: test_timestamps.py HOST TABLE..

Each table is (k text PRIMARY KEY, v int), and is truncated.
"""

import sys
import time

from cassandra import ConsistencyLevel
from cassandra.cluster import EXEC_PROFILE_DEFAULT, Cluster, ExecutionProfile
from cassandra.policies import RoundRobinPolicy

YEAR_2023 = 1_700_000_000_000_000


def stored(session, table, key):
    return session.execute(f"SELECT v, writetime(v) FROM {table} WHERE k = %s", [key]).one()


def unawaited_updates_keep_their_order(session, table):
    update = session.prepare(f"UPDATE {table} SET v = ? WHERE k = ?")
    for key in map(str, range(50)):
        for future in [session.execute_async(update, [value, key]) for value in range(1, 11)]:
            future.result()
        assert stored(session, table, key).v == 10, key


def old_request_timestamps_have_no_effect(session, table):
    session.execute(f"UPDATE {table} SET v = 1 WHERE k = 'written'")
    session.execute(f"DELETE FROM {table} WHERE k = 'deleted'")
    clock, session.cluster.timestamp_generator = session.cluster.timestamp_generator, lambda: YEAR_2023
    for key in "written", "deleted":
        session.execute(f"UPDATE {table} SET v = 2 WHERE k = %s", [key])
    session.cluster.timestamp_generator = clock
    assert (stored(session, table, "written").v, stored(session, table, "deleted")) == (1, None)


def any_timestamp_is_taken(session, table):
    now = time.time_ns() // 1000
    for given in 5, now // 1000, now - 365 * 86_400_000_000, now + 86_400_000_000:
        session.execute(f"UPDATE {table} USING TIMESTAMP {given} SET v = 1 WHERE k = 'any'")
        assert stored(session, table, "any") == (1, given)


def old_timestamps_show_after_a_truncate(session, table):
    session.execute(f"TRUNCATE {table}")
    for key in range(100):
        session.execute(f"INSERT INTO {table} (k, v) VALUES ('{key}', 0) USING TIMESTAMP {YEAR_2023}")
    assert [row.v for row in session.execute(f"SELECT v FROM {table}")] == [0] * 100


def main(host, *tables):
    profile = ExecutionProfile(RoundRobinPolicy(), consistency_level=ConsistencyLevel.QUORUM, request_timeout=60)
    timeouts = {"connect_timeout": 60, "control_connection_timeout": 60}
    with Cluster([host], execution_profiles={EXEC_PROFILE_DEFAULT: profile}, **timeouts) as cluster:
        session = cluster.connect(wait_for_all_pools=True)
        for table in tables:
            unawaited_updates_keep_their_order(session, table)
            old_request_timestamps_have_no_effect(session, table)
            any_timestamp_is_taken(session, table)
            old_timestamps_show_after_a_truncate(session, table)


if __name__ == "__main__":
    main(*sys.argv[1:])
