"""Sends what Ansible's modules cassandra_keyspace, cassandra_table and cassandra_role send, and checks what they read.

The modules use this driver. Each asks for the present state first, and reports a change unless it finds what it wrote.
Cassandra 5.0 passes too, with its authenticator and both authorizers, and CONTACT, ADMIN and PASSWORD set for it.
"""

import ast
import os
import re
import ssl

from cassandra import InvalidRequest
from cassandra.auth import PlainTextAuthProvider
from cassandra.cluster import Cluster
from cassandra.query import dict_factory

ON_KEYSPACE = {"ALTER", "AUTHORIZE", "CREATE", "DROP", "MODIFY", "SELECT"}


def connect(role, password):
    options = {"auth_provider": PlainTextAuthProvider(role, password)} if role else {}
    if "CA" in os.environ:
        options["ssl_context"] = ssl.create_default_context(cafile=os.environ["CA"])
    cluster = Cluster([os.environ["CONTACT"]], connect_timeout=30, control_connection_timeout=30, **options)
    session = cluster.connect()
    session.row_factory, session.default_timeout = dict_factory, 30
    return session


def column(session, name, query):
    return [row[name] for row in session.execute(query)]


def set_replication(session, keyspace, replication, is_durable=True):
    exists = keyspace in column(session, "keyspace_name", "SELECT keyspace_name FROM system_schema.keyspaces")
    verb = "ALTER" if exists else "CREATE"
    session.execute(f"{verb} KEYSPACE {keyspace} WITH REPLICATION = {replication} AND DURABLE_WRITES = {is_durable}")


def replication_of(session, keyspace):
    exported = session.cluster.metadata.keyspaces[keyspace].export_as_string()
    return ast.literal_eval(re.search("{.*}", exported).group())


def keyspaces(session):
    datacentre = session.execute("SELECT data_center FROM system.local").one()["data_center"]
    set_replication(session, "played", {"class": "SimpleStrategy", "replication_factor": 1}, is_durable=False)
    assert replication_of(session, "played") == {"class": "SimpleStrategy", "replication_factor": "1"}
    for keyspace in "played", "system_auth", "system_traces", "system_distributed":
        for _ in range(2):
            set_replication(session, keyspace, {"class": "NetworkTopologyStrategy", datacentre: 1})
    assert replication_of(session, "played") == {"class": "NetworkTopologyStrategy", datacentre: "1"}


def tables(session):
    version = session.execute("SELECT release_version FROM system.local WHERE key='local'").one()["release_version"]
    assert int(version[0]) >= 3, version
    find = "SELECT table_name FROM system_schema.tables WHERE keyspace_name = 'played' AND table_name = 'visits'"
    assert column(session, "table_name", find) == []
    # The module leaves a comma after the last field of a type.
    session.execute("CREATE TYPE played.place ( street varchar, floors set<int>, )")
    session.execute(
        "CREATE TABLE played.visits ( site text, day date, at timestamp, places set<frozen<place>>, "
        "PRIMARY KEY ((site, day), at)) WITH CLUSTERING ORDER BY (at DESC) AND gc_grace_seconds = 3600 "
        "AND compaction = {'class': 'LeveledCompactionStrategy'} AND comment = 'of a playbook'"
    )
    assert column(session, "table_name", find) == ["visits"]
    session.execute("DROP TABLE played.visits")
    assert column(session, "table_name", find) == []


def properties(session, role):
    query = f"SELECT role, can_login, is_superuser, member_of, salted_hash FROM system_auth.roles WHERE role = '{role}'"
    return [(row["can_login"], row["is_superuser"]) for row in session.execute(query)]


def permissions(session, role):
    return {(row["role"], row["resource"], row["permission"]) for row in session.execute(f"LIST ALL OF '{role}'")}


def roles(session):
    assert properties(session, "web-shop") == []
    try:
        permissions(session, "web-shop")
        raise AssertionError("the permissions of an absent role are listed")
    except InvalidRequest:
        pass
    session.execute("CREATE ROLE 'Readers'")
    session.execute("CREATE ROLE 'web-shop' WITH SUPERUSER = True AND LOGIN = True AND PASSWORD = 'dummy-1' ")
    assert properties(session, "Readers") == [(False, False)]
    assert properties(session, "web-shop") == [(True, True)]
    session.execute("ALTER ROLE 'web-shop' WITH SUPERUSER = False AND LOGIN = True  AND ACCESS TO ALL DATACENTERS")
    assert properties(session, "web-shop") == [(True, False)]

    assert permissions(session, "web-shop") == set()
    session.execute("GRANT SELECT ON ALL KEYSPACES TO 'Readers'")
    session.execute("GRANT ALL PERMISSIONS ON KEYSPACE played TO 'web-shop'")
    session.execute("GRANT 'Readers' TO 'web-shop'")
    own = {("web-shop", "<keyspace played>", permission) for permission in ON_KEYSPACE}
    # The module counts these six, and takes the other names in the list for the role's memberships.
    listed = {row for row in permissions(session, "web-shop") if row[2] in ON_KEYSPACE}
    assert listed == own | {("Readers", "<all keyspaces>", "SELECT")}, listed
    connect("web-shop", "dummy-1").cluster.shutdown()

    session.execute("REVOKE 'Readers' FROM 'web-shop'")
    session.execute("REVOKE ALL PERMISSIONS ON ALL KEYSPACES FROM 'Readers'")
    for _, _, permission in permissions(session, "web-shop"):
        session.execute(f"REVOKE {permission} ON KEYSPACE played FROM 'web-shop'")
    for role in "web-shop", "Readers":
        assert permissions(session, role) == set()
        session.execute(f"DROP ROLE '{role}'")
        assert properties(session, role) == []


def main():
    admin = os.environ.get("ADMIN")
    session = connect(admin, os.environ.get("PASSWORD"))
    for step in [keyspaces, tables, roles] if admin else [keyspaces, tables]:
        step(session)
        print("ok", step.__name__, "as Ansible makes them", flush=True)
    session.execute("DROP KEYSPACE played")
    session.cluster.shutdown()


main()
