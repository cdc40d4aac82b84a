"""Speaks the words of clients.txt with the Python client: a step a line on standard input, what the program sees on standard output."""

import sys

from kula import Kula, KulaError, NotApplied, Problem

keyspace, *addresses = sys.argv[1:]
kula = Kula(*addresses, table=f"{keyspace}.causal", timeout=15)
context = ""


def step(verb, key="", value="", seen=None):
    global context
    if verb == "get":
        read = kula.get(key)
        context = read.context
        return " + ".join(sorted(value.decode() for value in read.values)) or "nothing"
    if verb == "put":
        kula.put(key, value, context if seen else "")
    elif verb == "delete":
        kula.delete(key, context if value == "seen" else "")
    elif verb == "put_if":
        kula.put_if(key, value, context if seen else None)
    elif verb == "delete_if":
        kula.delete_if(key, context)
    elif verb == "append":
        kula.update(key, lambda read: b"".join(read.values) + value.encode())
    elif verb == "in":
        kula.table = f"{keyspace}.{key}"
    elif verb == "scan":
        return " ".join(sorted(key.decode() for key, read in kula.scan() if read.values))
    return "ok"


for line in sys.stdin:
    try:
        print(step(*line.split()), flush=True)
    except NotApplied as refusal:
        print("found", b" + ".join(sorted(refusal.present.values)).decode() or "nothing", flush=True)
    except KulaError as error:
        what = error.code if isinstance(error, Problem) else type(error).__name__.lower()
        print(f"{what} applied {error.applied}", flush=True)
