"""A test that was written for Cassandra, with only the image's name changed."""

import sys

from cassandra.cluster import Cluster, DCAwareRoundRobinPolicy
from testcontainers.community.cassandra import CassandraContainer

for dc in ("datacenter1", "east"):
    container = CassandraContainer(sys.argv[1]).with_env("CASSANDRA_DC", dc)
    with container as cassandra:
        policy = DCAwareRoundRobinPolicy(cassandra.get_local_datacenter())
        with Cluster(cassandra.get_contact_points(), load_balancing_policy=policy, protocol_version=5) as cluster:
            row = cluster.connect().execute("SELECT data_center, cluster_name FROM system.local").one()
            assert tuple(row) == (dc, "Test Cluster"), row
print("ok: Python")
