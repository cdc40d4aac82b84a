"""Sends the same random statements to Kula and to Cassandra and compares the answers. See README.md."""

import argparse
import sys
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import fields, replace
from itertools import chain, count as counting, islice
from math import ceil
from pathlib import Path
from random import Random

import forms
from indexes import await_build
from intended import OUTCOME_UNKNOWN, intended
from protocol import Connection, elements, list_of
from statements import TTL_STEP_SECONDS, Statement, Table
from topics import TOPICS, topic_of
from values import NATIVES, NUMBERS, USER_TYPE

STATEMENTS_PER_TABLE = 250
TABLES_AT_ONCE = 8
# Tables are dropped together, since Cassandra flushes all memtables at each DROP. More of them would overfill
# its cache of prepared statements.
TABLES_PER_KEYSPACE = 32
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
    return "\n".join(lines)


def run_table(addresses, seed, transcripts):
    """Runs the statements of one seed, until the tables of the two servers may differ. Returns a count of outcomes."""
    table = Table(Random(seed), f"t{seed}")
    topic = TOPICS[topic_of(seed)](table)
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
        details = f"{shown(statement.values)} at {statement.timestamp}, pages of {statement.page_rows}"
        transcript.append(f"{statement.text}; -- {details}")
        if kula == cassandra:
            tally["same" if kula.error is None else "refused by both"] += 1
            continue
        reason = intended(statement, kula, cassandra)
        if not reason and topic.has_twin and statement.text.startswith("SELECT") and kula.error is cassandra.error is None:
            filtered = replace(cassandra, rows=topic.rows_of_twin(servers[1], statement))
            if filtered.rows is not None and (kula == filtered or intended(statement, kula, filtered)):
                reason = "a query by index answers what filtering answers"
        tally[f"intended: {reason}" if reason else "DIFFERENT"] += 1
        if not reason:
            print(f"seed {seed}: {definition}\n  {transcript[-1]}\n{report(kula, cassandra)}\n\n", end="", flush=True)
            (transcripts / f"{seed}.cql").write_text("\n".join(transcript) + "\n", encoding="utf-8")
        is_read = statement.text.startswith(("SELECT", "DESCRIBE"))
        is_run_by_one = (kula.error is None) != (cassandra.error is None) or cassandra.error in OUTCOME_UNKNOWN
        if is_run_by_one and not is_read or not reason and statement.text == f"SELECT * FROM {table.name}":
            break
    return tally


def run_forms(addresses, topics):
    """Runs the families of `forms` and the trials of the topics. Returns a count of outcomes."""
    samples = {name: "7" if name in NUMBERS else values[-1][0] for name, values in NATIVES.items()}
    tally, servers = Counter(), [Connection(address) for address in addresses]
    for server in servers:
        demand(server, "USE differential", forms.definition(samples))
    trials = [forms.trials(samples) if name == "plain" else TOPICS[name].trials() for name in topics]
    for trial in chain(*trials):
        for text in trial:
            kula, cassandra = (server.run(text) for server in servers)
            await_build(servers[1], text)
            if kula == cassandra:
                tally["same" if kula.error is None else "refused by both"] += 1
            elif reason := intended(Statement(text, [], 0, None), kula, cassandra):
                tally[f"intended: {reason}"] += 1
            else:
                tally["DIFFERENT"] += 1
                print(f"{'; '.join(trial)}\n{report(kula, cassandra)}\n")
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
    parser.add_argument("--only", nargs="+", choices=TOPICS, default=list(TOPICS), help="topics, with their seeds")
    parser.add_argument("--no-forms", action="store_true", help="leave out the fixed forms")
    arguments = parser.parse_args()
    arguments.transcripts.mkdir(parents=True, exist_ok=True)
    addresses = arguments.kula, arguments.beside
    renew_keyspace(addresses)
    of_forms = Counter() if arguments.no_forms else run_forms(addresses, arguments.only)
    tally, next_seed = Counter(), arguments.seed
    with ThreadPoolExecutor(TABLES_AT_ONCE) as pool:
        # Some tables end early, so further seeds make up for their statements.
        while tally.total() < arguments.statements:
            missing = ceil((arguments.statements - tally.total()) / STATEMENTS_PER_TABLE)
            wanted = (seed for seed in counting(next_seed) if topic_of(seed) in arguments.only)
            seeds = list(islice(wanted, min(missing, TABLES_PER_KEYSPACE)))
            renew_keyspace(addresses)
            tally = sum(pool.map(lambda seed: run_table(addresses, seed, arguments.transcripts), seeds), tally)
            next_seed = seeds[-1] + 1
    print(f"{tally.total()} statements, seeds {arguments.seed} to {next_seed - 1}, and {of_forms.total()} fixed forms")
    tally += of_forms
    for outcome, count in tally.most_common():
        print(f"{count:8} {outcome}")
    if tally["DIFFERENT"]:
        sys.exit(f"the statements up to each difference are in {arguments.transcripts}")


main()
