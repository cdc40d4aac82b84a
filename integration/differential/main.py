"""Sends the same random statements to Kula and to Cassandra and compares the answers. See README.md."""

import argparse
import logging
import sys
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import fields, replace
from itertools import chain, count as counting, islice
from math import ceil
from pathlib import Path
from random import Random

import forms
import scripts
import ties
import writers
from indexes import await_build
from intended import BY_INDEX, LINES, intended
from listed import BEFORE_SIX, LISTED, OUTCOME_UNKNOWN, undocumented
from protocol import Connection, Server, elements, list_of
from statements import TTL_STEP_SECONDS, Statement, Table
from topics import FIXED, TOPICS, topic_of
from values import NATIVES, NUMBERS, USER_TYPE

STATEMENTS_PER_TABLE = 250
TABLES_AT_ONCE = 8
# Tables are dropped together, since Cassandra flushes all memtables at each DROP. More of them would overfill
# its cache of prepared statements.
TABLES_PER_KEYSPACE = 32
# Tables of the fixed forms that have an SAI, each with its copy without indexes.
TWINS = {"sai": "plain", "ranged": "ranged_twin"}
FAMILIES = list(dict.fromkeys([*TOPICS, *FIXED, *scripts.NAMES, "ties", "writers"]))
KEYSPACE = "CREATE KEYSPACE differential WITH replication = {'class': 'SimpleStrategy', 'replication_factor': %d}"


def round_ttls(answer):
    """The servers ran the statements at slightly different times; TTLs are multiples of a large step."""
    def rounded(value):
        return value and round(int.from_bytes(value, "big") / TTL_STEP_SECONDS).to_bytes(4, "big")

    for index, (name, type) in enumerate(answer.columns):
        for row in answer.rows if name.startswith("ttl(") else ():
            value = row[index]
            is_list = value and type.startswith("list")
            row[index] = list_of(map(rounded, elements(value))) if is_list else rounded(value)
    return answer


def shown(value):
    if isinstance(value, (list, tuple)):
        return f"[{', '.join(map(shown, value))}]"
    return "0x" + value.hex() if isinstance(value, bytes) else str(value)


def report(kula, cassandra):
    """The parts in which two answers differ."""
    if kula.error != cassandra.error:
        parts = {"error": ["none" if a.error is None else f"{a.error:#06x} {a.message}" for a in (kula, cassandra)]}
    else:
        parts = {f.name: [shown(getattr(a, f.name)) for a in (kula, cassandra)] for f in fields(kula) if f.compare}
    different = [(part, a[:1500], b[:1500]) for part, (a, b) in parts.items() if a != b]
    lines = [f"  {part} of Kula:      {a}\n  {part} of Cassandra: {b}" for part, a, b in different]
    return "\n".join(lines + [f"  warning: {text[:300]}" for text in (kula.warnings + cassandra.warnings)[:2]])


def note_forgiven(reason, statement, kula, cassandra):
    """The log lets a reader check that a rule forgives no more than its line says."""
    logging.info("%s\n  %s\n%s\n", reason, statement, report(kula, cassandra))


def run_table(addresses, seed, arguments):
    """Runs the statements of one seed, until the tables of the two servers may differ. Returns a count of outcomes."""
    table = Table(Random(seed), f"t{seed}")
    topic = TOPICS[topic_of(seed, arguments.only)](table)
    definitions = topic.definitions()
    definition = "; ".join(definitions) + ";" + f" -- protocol {topic.protocol}" * (topic.protocol != 4)
    tally, transcript = Counter(), [definition]
    servers = [Connection(address, topic.protocol) for address in addresses]
    for server in servers:
        demand(server, "USE differential", *definitions)
    await_build(servers[1], definitions[-1])
    if topic.has_twin:
        demand(servers[1], topic.for_twin(definitions[0]))
    for _ in range(STATEMENTS_PER_TABLE):
        statement = topic.statement()
        kula, cassandra = (round_ttls(server.run(**vars(statement))) for server in servers)
        try:
            await_build(servers[1], statement.text)
        except TimeoutError:
            # Cassandra's build sometimes loses a race with a flush, and its index then never serves.
            return tally + Counter(["tables left because Cassandra failed to build an index"])
        if topic.has_twin and statement.text.startswith(("INSERT", "UPDATE", "DELETE", "BEGIN")):
            servers[1].run(topic.for_twin(statement.text), statement.values, statement.timestamp)
        transcript.append(str(statement))
        if kula == cassandra:
            tally["same" if kula.error is None else "refused by both"] += 1
            continue
        reason = intended(statement, kula, cassandra)
        if not reason and topic.has_twin and statement.text.startswith("SELECT") and kula.error is cassandra.error is None:
            filtered = replace(cassandra, rows=topic.rows_of_twin(servers[1], statement), ends_full=kula.ends_full)
            if filtered.rows is not None and (kula == filtered or intended(statement, kula, filtered)):
                reason = BY_INDEX
        tally[f"intended: {reason}" if reason else "DIFFERENT"] += 1
        if reason:
            note_forgiven(reason, statement, kula, cassandra)
        else:
            print(f"seed {seed}: {definition}\n  {transcript[-1]}\n{report(kula, cassandra)}\n\n", end="", flush=True)
            (arguments.transcripts / f"{seed}.cql").write_text("\n".join(transcript) + "\n", encoding="utf-8")
        is_read = statement.text.startswith(("SELECT", "DESCRIBE"))
        is_run_by_one = (kula.error is None) != (cassandra.error is None) or cassandra.error in OUTCOME_UNKNOWN
        if is_run_by_one and not is_read or not reason and statement.text == f"SELECT * FROM {table.name}":
            break
    return tally


def run_forms(addresses, families):
    """Runs the families of `forms`, the trials of topics, and scripts. Returns a count of outcomes."""
    samples = {name: "7" if name in NUMBERS else values[-1][0] for name, values in NATIVES.items()}

    def run_family(name):
        renew_keyspace(addresses)
        if name == "ties":
            return ties.run(*addresses)
        if name == "writers":
            return writers.run(*addresses)
        if name == "plain":
            return run_trials(addresses, chain([(forms.definition(samples),)], forms.trials(samples)))
        return run_trials(addresses, scripts.trials(name) if name in scripts.NAMES else (TOPICS | FIXED)[name].trials())

    return sum(map(run_family, families), Counter())


def as_by_filtering(server, statement, kula, cassandra):
    """The line that forgives Cassandra's index, if filtering the table's twin on `server` gives Kula's rows."""
    for table, twin in TWINS.items():
        if f" FROM {table} WHERE " in statement.text and kula.error is cassandra.error is None:
            text = statement.text.replace(f" {table} ", f" {twin} ").removesuffix(" ALLOW FILTERING")
            filtered = server.run(f"{text} ALLOW FILTERING")
            return BY_INDEX if filtered.error is None and kula == replace(cassandra, rows=filtered.rows) else None
    return None


def run_trials(addresses, trials):
    def connect(login=None, protocol=4):
        servers = [Connection(replace(address, login=login) if login else address, protocol) for address in addresses]
        for server in servers:
            demand(server, "USE differential")
        return servers

    tally, servers = Counter(), connect()
    for trial in trials:
        for statement in (Statement(step) if isinstance(step, str) else step for step in trial):
            if statement.text.startswith("LOGIN"):
                servers = connect(statement.text.removeprefix("LOGIN").strip())
                continue
            if statement.text.startswith("PROTOCOL"):
                servers = connect(protocol=int(statement.text.split()[1]))
                continue
            kula, cassandra = (round_ttls(server.run(**vars(statement))) for server in servers)
            await_build(servers[1], statement.text)
            if kula == cassandra:
                tally["same" if kula.error is None else "refused by both"] += 1
            elif reason := intended(statement, kula, cassandra) or as_by_filtering(servers[1], statement, kula, cassandra):
                tally[f"intended: {reason}"] += 1
                note_forgiven(reason, statement, kula, cassandra)
            else:
                tally["DIFFERENT"] += 1
                print(f"{' ;; '.join(map(str, trial))}\n  at {statement}\n{report(kula, cassandra)}\n", flush=True)
            # Later trials would find a view that only Kula has created.
            if kula.error is None and cassandra.error is not None and kula.change:
                servers[0].run(f"DROP MATERIALIZED VIEW IF EXISTS {kula.change[-1]}")
            if kula.error is not None or cassandra.error is not None:
                break
    return tally


def demand(server, *texts):
    for text in texts:
        answer = server.run(text)
        if answer.error is not None:
            sys.exit(f"{server.socket.getpeername()} refused {text}: {answer.message}")


def renew_keyspace(addresses):
    for server in map(Connection, addresses):
        copies = 1 + min(2, len(server.run("SELECT peer FROM system.peers").rows))
        demand(server, "DROP KEYSPACE IF EXISTS differential", KEYSPACE % copies, "USE differential", USER_TYPE)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--kula", required=True, metavar="HOST:PORT")
    parser.add_argument("--beside", required=True, metavar="HOST:PORT")
    parser.add_argument("--seed", type=int, required=True)
    parser.add_argument("--statements", type=int, required=True)
    parser.add_argument("--transcripts", type=Path, required=True)
    parser.add_argument("--only", nargs="+", choices=FAMILIES, help="topics with their seeds, and scripts")
    parser.add_argument("--certs", metavar="FOLDER", help="of a Kula with roles")
    parser.add_argument("--login", metavar="ROLE:PASSWORD", help="of a superuser of Cassandra")
    parser.add_argument("--no-forms", action="store_true", help="leave out the fixed forms")
    arguments = parser.parse_args()
    if missing := undocumented(LINES):
        sys.exit(f"rules forgive what docs/reference/cql-differences.md and docs/develop/cql.md do not list: {missing}")
    arguments.transcripts.mkdir(parents=True, exist_ok=True)
    log = arguments.transcripts / "intended.txt"
    logging.basicConfig(filename=log, filemode="w", encoding="utf-8", level=logging.INFO, format="%(message)s")
    addresses = Server(arguments.kula, certs=arguments.certs), Server(arguments.beside, arguments.login)
    if not arguments.only:
        arguments.only = [name for name in FAMILIES if name != "six"]
        if not (arguments.certs and arguments.login):
            arguments.only = [name for name in arguments.only if name not in ("masks", "roles")]
            print("scripts/masks.cql and scripts/roles.cql are left out: they need --certs and --login")
    for rule in BEFORE_SIX if "six" in arguments.only else ():
        LISTED.remove(rule)
    of_forms = Counter() if arguments.no_forms else run_forms(addresses, arguments.only)
    tally, next_seed = Counter(), arguments.seed
    with ThreadPoolExecutor(TABLES_AT_ONCE) as pool:
        # Some tables end early, so further seeds make up for their statements.
        while tally.total() < arguments.statements and TOPICS.keys() & arguments.only:
            missing = ceil((arguments.statements - tally.total()) / STATEMENTS_PER_TABLE)
            wanted = (seed for seed in counting(next_seed) if topic_of(seed, arguments.only) in arguments.only)
            seeds = list(islice(wanted, min(missing, TABLES_PER_KEYSPACE)))
            renew_keyspace(addresses)
            tally = sum(pool.map(lambda seed: run_table(addresses, seed, arguments), seeds), tally)
            next_seed = seeds[-1] + 1
    print(f"{tally.total()} statements, seeds {arguments.seed} to {next_seed - 1}, and {of_forms.total()} fixed forms")
    tally += of_forms
    for outcome, count in tally.most_common():
        print(f"{count:8} {outcome}")
    if tally["DIFFERENT"]:
        sys.exit(f"the statements up to each difference are in {arguments.transcripts}")


main()
