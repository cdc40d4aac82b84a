"""A client of Kula in one file, without any library. Copy it beside your program.

    from kula import Kula

    kula = Kula("http://127.0.0.1:7080", "http://127.0.0.2:7080")
    kula.put("greeting", b"hello")
    print(kula.get("greeting").value)                        # b'hello'

Programs that change the same key read first, and pass on the context of what they read:

    seen = kula.get("cart:42")                               # seen.values: nothing, one value, or siblings
    kula.put("cart:42", merge(seen.values), seen.context)    # replaces exactly what was seen

A cluster with TLS and roles needs a directory of `kula cert`, and a certificate in it or a password:

    kula = Kula("https://db1.example:7080", certs="kula-certs/clients/alice")
    kula = Kula("https://db1.example:7080", certs="only-ca", user="alice", password="..")

If somebody else wrote in between, both values stay, as *siblings*, and the next read shows them all.
Counters, sets and carts merge by themselves:

    kula.cart("42", "shop.carts").add("milk", 2)

A table with `cdc = true` has a change feed:

    for event in kula.changes("shop.orders", snapshot=True):
        print(event["op"])

The pages docs/develop/clients.md and docs/reference/http.md tell more. Any Python from 3.9 on; one `Kula` may serve many threads.
"""

import base64
import http.client
import itertools
import json
import logging
import os
import random
import socket
import ssl
import threading
import time
import urllib.parse
import uuid
from collections.abc import Generator
from contextlib import closing
from dataclasses import dataclass, field
from typing import Any, Callable, Optional, Union

Text = Union[str, bytes]
Event = dict[str, Any]  # of a change feed, as in docs/reference/change-events.md

ATTEMPTS = 3  # of one request, each through another node where there are several
SILENT_S = 5  # how long a node that did not answer is asked last
FEED_SILENT_S = 10  # a mark comes every second, so a feed that is silent for this long is broken
FEED_STALLED_MARKS = 10  # in a row, after which another node is asked
FEED_FRUITLESS = 4  # failures without progress, after which a feed warns each time that their number doubles
FEED_RETRY_S = 0.5  # the mean pause before a feed resumes


class KulaError(Exception):
    """A request failed. `applied` is "no", or, for a write that may have happened or may still happen, "unknown"."""

    def __init__(self, message, applied="no"):
        super().__init__(message)
        self.applied = applied


class Unanswered(KulaError):
    """No node answered."""


class Foreign(KulaError):
    """The server that answered is not Kula."""


class Problem(KulaError):
    """A node refused, or could not do it. `code` says why: `kula explain K0301`. `details` has everything it told."""

    def __init__(self, details):
        message = f"{details['code']} {details.get('title')}: {details.get('detail')}"
        if details.get("hint"):
            message += f" (next: {details['hint']})"
        super().__init__(message, details.get("applied", "unknown"))
        self.code = details["code"]
        self.status = details.get("status")
        self.context = details.get("context")
        self.details = details


class NotApplied(Problem):
    """The condition of a write does not hold. `present` is what the key has."""

    @property
    def present(self) -> "Read":
        return _read_of(self.details | {"siblings": self.details["values"]})


class Gap(Problem):
    """Changes after the cursor may be lost (K0431). Begin again without a cursor, and with a snapshot."""


class Siblings(KulaError):
    """`Read.value` was asked for, and there are several: merge `Read.values`."""


@dataclass(frozen=True)
class Read:
    """What a key shows."""

    values: list = field(default_factory=list)  # bytes; empty if there is nothing, several if there are siblings
    context: str = ""  # goes with the write that follows, or with a read that must show no less
    content_types: list = field(default_factory=list)  # of each value
    more: int = 0  # siblings that the answer had no room for

    @property
    def value(self):
        """The value, or None if there is nothing."""
        if len(self.values) > 1:
            raise Siblings(f"{len(self.values)} values were written at once: merge them, write with the context")
        return self.values[0] if self.values else None


class Kula:
    """A client of one cluster, by the addresses of some nodes, or of a load balancer before them."""

    def __init__(self, *addresses, table="kv.default", consistency="quorum", timeout=5.0,
                 certs=None, user=None, password="", local_serial: bool = False):
        """`timeout` is in seconds, for a request and all its attempts; `consistency` is one, quorum, all, ..

        `certs` is a directory with ca.crt, for https. Without a `user`, its client.crt and client.key are the login.
        With `local_serial` one data centre decides conditional writes, so all addresses must be in the same one.
        """
        scheme = "https://" if certs else "http://"
        if not certs and any(address.startswith("https://") for address in addresses):
            raise ValueError("https needs `certs`, a directory with the cluster's ca.crt; also with a password")
        if not addresses or not all(address.startswith(scheme) for address in addresses):
            raise ValueError(f"{'with' if certs else 'without'} `certs`, addresses look like {scheme}127.0.0.1:7080")
        if password and not user:
            raise ValueError("a `password` needs its `user`")
        if certs and not os.path.isfile(os.path.join(certs, "ca.crt")):
            raise ValueError(f"`certs` is a directory with ca.crt, and {certs} has none (K0618)")
        self.nodes = [address[len(scheme):].rstrip("/") for address in addresses]
        self._certs = certs
        self._local_serial = "local_serial" if local_serial else None
        self._login = {"Authorization": "Basic " + base64.b64encode(f"{user}:{password}".encode()).decode()} if user else {}
        self._tls = self._load_tls() if certs else None
        self.table, self.consistency, self.timeout = table, consistency, timeout
        self._silent_until = dict.fromkeys(self.nodes, 0.0)
        self._connections = threading.local()  # a connection is for one thread

    def get(self, key, context="", *, table=None, serial: bool = False):
        """Reads a key. One without a value is no error: its `Read` is empty.

        With the context of an earlier `get`, `put` or `delete` of the key it shows no less than that. At levels below
        quorum a program needs this to be sure to see its own writes; at quorum it sees them anyway.
        With `serial` the read is ordered with conditional writes, and settles one whose outcome was unknown.
        """
        headers = {"Kula-Context": context, "Kula-Consistency": self._local_serial or "serial" if serial else None}
        status, headers, body = self._ask("GET", self._path(key, table), headers)
        context = headers.get("Kula-Context", "")
        if status == 404:
            return Read(context=context)
        if status == 300:
            return _read_of(json.loads(body))
        return Read([body], context, [headers.get("Content-Type", "")])

    def put(self, key, value, context="", *, table=None, content_type=None, ttl=None, timestamp=None):
        """Stores bytes, or text as UTF-8. Returns the context of this value, for your next write or read.

        `ttl`: seconds until it expires. `timestamp`: microseconds since 1970, only where the last writer wins.
        """
        headers = {"Kula-Context": context, "Content-Type": content_type, "Kula-TTL": ttl, "Kula-Timestamp": timestamp}
        return self._write("PUT", key, table, headers, _bytes(value))

    def delete(self, key, context="", *, table=None):
        """Deletes what the context shows; without one, what is there now. Returns the context of the delete."""
        return self._write("DELETE", key, table, {"Kula-Context": context}, None)

    def put_if(self, key: Text, value: Text, context: Optional[str], *, table: Optional[str] = None,
               content_type: Optional[str] = None, ttl: Optional[int] = None) -> str:
        """Stores a value if the key still has the value of this context, or with None if it has no value.

        Raises `NotApplied` otherwise. An error whose `applied` is "unknown" is never followed by another attempt.
        """
        return self._write_if("PUT", key, table, context, {"Content-Type": content_type, "Kula-TTL": ttl}, _bytes(value))

    def delete_if(self, key: Text, context: str, *, table: Optional[str] = None) -> str:
        """Deletes the key if it still has the value of this context; raises as `put_if` does."""
        return self._write_if("DELETE", key, table, context, {}, None)

    def update(self, key: Text, change: Callable[[Read], Optional[Text]], *, table: Optional[str] = None,
               content_type: Optional[str] = None, ttl: Optional[int] = None) -> Optional[Text]:
        """Stores and returns what `change` makes of the key's `Read`; None from it leaves the key as it is.

        `change` is called again while other writers are faster, and `NotApplied` is raised after the timeout.
        """
        until, read = time.monotonic() + self.timeout, self.get(key, table=table, serial=True)
        while (value := change(read)) is not None:
            try:
                context = read.context if read.values else None
                self.put_if(key, value, context, table=table, content_type=content_type, ttl=ttl)
                break
            except NotApplied as refusal:
                # No context covers the siblings that a read leaves out.
                if time.monotonic() >= until or refusal.present.more:
                    raise
                read = refusal.present
        return value

    def scan(self, table=None):
        """All keys (bytes) and what each shows, in the order of the ring: `for key, read in kula.scan():`"""
        path, after, more = self._path(None, table), "", True
        while more:
            _, headers, body = self._ask("GET", f"{path}&limit=1000&after={after}")
            for line in body.splitlines():
                entry = json.loads(line)
                yield _unbase64url(entry["key_base64url"]), _read_of(entry)
            more, after = headers.get("Kula-More") == "true", headers.get("Kula-Next")

    def changes(self, table: Optional[str] = None, *, cursor: Optional[str] = None, snapshot: bool = False,
                writes: bool = False, part: Optional[tuple[int, int]] = None, local: bool = False, once: bool = False,
                patience: Optional[float] = None, skip_unreadable: bool = False) -> Generator[Event, None, None]:
        """The events of a table's change feed. Store the cursor of each mark together with the events before it.

        The options are those of `kula changes`; `part=(2, 4)` is the second quarter of the tokens.
        Once a node has answered, a broken feed resumes from its last mark at any node, so later events may repeat.
        It keeps trying for `patience` seconds, or with None forever. Raises `Gap` if changes may be missing.
        """
        keyspace, name = (table or self.table).split(".")
        query = {"form": "writes" if writes else "rows"}
        flags = [("snapshot", snapshot), ("local", local), ("once", once), ("skip-unreadable", skip_unreadable)]
        query |= {flag: "true" for flag, is_set in flags if is_set}
        if part is not None:
            number, count = part
            if not 1 <= number <= count:
                raise ValueError(f"`part` is (1, N) to (N, N), not {part}")
            first, after = (-2**63 + (edge << 64) // count for edge in (number - 1, number))
            query |= {"first-token": str(first), "last-token": str(after - 1)}
        path = urllib.parse.quote(f"/changes/{keyspace}/{name}") + "?" + urllib.parse.urlencode(query)
        return _Feed(self, path, cursor, patience).events()

    def counter(self, key, table=None):
        """The value of a key in a table of counters. `set`, `flag`, `map` and `cart` are the same for the other types."""
        return Counter(self, key, table)

    def set(self, key, table=None):
        return Set(self, key, table)

    def flag(self, key, table=None):
        return Flag(self, key, table)

    def map(self, key, table=None):
        return Map(self, key, table)

    def cart(self, key, table=None):
        return Cart(self, key, table)

    def _path(self, key, table, route="kv"):
        keyspace, name = (table or self.table).split(".")
        # Base64 leaves nothing in a key that a proxy could read as a path.
        key = "" if key is None else "/" + base64.urlsafe_b64encode(_bytes(key)).decode().rstrip("=")
        return f"/{route}/{keyspace}/{name}{key}?key-encoding=base64url"

    def _write_if(self, method: str, key: Text, table: Optional[str], context: Optional[str], headers: dict,
                  body: Optional[bytes]) -> str:
        headers |= {"If-Match": "*", "Kula-Context": context} if context else {"If-None-Match": "*"}
        headers |= {"Kula-Consistency": self._local_serial}
        return self._ask(method, self._path(key, table), headers, body, once=True)[1].get("Kula-Context", "")

    def _write(self, method, key, table, headers, body, route="kv"):
        # All attempts have one key, so that however many arrive, they are one write. Lower levels refuse it: two attempts
        # there may meet no common replica.
        if self.consistency in ("quorum", "all"):
            headers["Idempotency-Key"] = uuid.uuid4().hex
        # Without a key a second attempt at an addition would be a second addition.
        once = route == "crdt" and "Idempotency-Key" not in headers
        _, answered, _ = self._ask(method, self._path(key, table, route), headers, body, once)
        return answered.get("Kula-Context", "")

    def _ask(self, method, path, headers=None, body=None, once=False):
        """Sends a request until a node has done it, the attempts are used up, or the time is."""
        until, error, applied = time.monotonic() + self.timeout, None, "no"
        for attempt, node in enumerate(self._order()):
            if once and applied == "unknown":
                break
            if attempt >= len(self.nodes):  # this one was asked before: give it time
                time.sleep(0.05 * 2**attempt * random.uniform(1, 1.5))
            left = until - time.monotonic()
            if error and left <= 0:
                break
            try:
                # A node that hangs takes its share of the time, not all of it.
                share = left if once else left / (ATTEMPTS - attempt)
                status, answered, text = self._exchange(node, method, path, headers or {}, body, share)
            except (OSError, http.client.HTTPException) as failure:
                self._silent_until[node] = time.monotonic() + SILENT_S
                is_plain = getattr(failure, "reason", None) in ("WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE")
                is_unsent = isinstance(failure, (ConnectionRefusedError, socket.gaierror, ssl.SSLCertVerificationError))
                if method != "GET" and not is_unsent:
                    applied = "unknown"
                if is_plain:
                    failure = f"{failure}; if this node has no TLS, use http://{node} without `certs` (K1012)"
                error = Unanswered(f"{node}: {failure or type(failure).__name__}", applied)
                continue
            self._silent_until[node] = 0.0
            # Another server that answers 200 has done nothing, and has no such header.
            if status <= 300 and ("Kula-Replicas" in answered or "Kula-More" in answered):
                return status, answered, text
            error = _error_of(node, status, text)
            if method != "GET" and error.applied == "unknown":
                applied = "unknown"
            error.applied = applied  # what is known of all attempts
            if isinstance(error, Problem) and error.code == "K0404":
                return status, answered, text
            if status not in (408, 429, 500, 502, 503, 504):
                break
        raise error

    def _order(self):
        """The nodes to ask, one after the other: in random order, silent ones last."""
        now = time.monotonic()
        nodes = sorted(self.nodes, key=lambda node: (self._silent_until[node] > now, random.random()))
        return [nodes[attempt % len(nodes)] for attempt in range(ATTEMPTS)]

    def _load_tls(self):
        tls = ssl.create_default_context(cafile=os.path.join(self._certs, "ca.crt"))
        # The cluster's CA may be an intermediate. The flag has a name only since Python 3.10.
        tls.verify_flags |= getattr(ssl, "VERIFY_X509_PARTIAL_CHAIN", 0x80000)
        own = os.path.join(self._certs, "client")
        if not self._login and os.path.exists(own + ".crt"):
            tls.load_cert_chain(own + ".crt", own + ".key")
        return tls

    def _connection(self, node: str) -> http.client.HTTPConnection:
        if not self._certs:
            return http.client.HTTPConnection(node)
        try:  # each connection reads the files again, and so follows a rotation
            self._tls = self._load_tls()
        except OSError:
            pass  # while they are being replaced, the last good ones serve
        return http.client.HTTPSConnection(node, context=self._tls)

    def _exchange(self, node, method, path, headers, body, left):
        headers = {name: str(value) for name, value in headers.items() if value not in (None, "")}
        headers |= self._login
        headers.setdefault("Kula-Consistency", self.consistency)
        headers |= {"Kula-Deadline-Ms": str(max(int(left * 1000), 1))}
        kept = self._connections.__dict__.setdefault("by_node", {})
        connection, idle_since = kept.pop(node, (None, 0.0))
        # A node closes a connection that was idle for 75 s.
        if connection is None or time.monotonic() - idle_since > 60:
            connection = self._connection(node)
        # The node's own answer to a timeout knows more, so it may come first.
        connection.timeout = left + 0.5
        if connection.sock:
            connection.sock.settimeout(connection.timeout)
        try:
            connection.request(method, path, body, headers)
            answer = connection.getresponse()
            text = answer.read()
        except BaseException:
            connection.close()
            raise
        kept[node] = connection, time.monotonic()
        return answer.status, answer.headers, text


class _Feed:
    """A change feed across its connections. The cursor moves only at marks, so a resumed stream leaves nothing out."""

    def __init__(self, kula: Kula, path: str, cursor: Optional[str], patience: Optional[float]) -> None:
        self._kula, self._path, self._cursor, self._patience = kula, path, cursor, patience
        self._has_begun = False
        self._complete_until: Optional[str] = None
        self._failing_since: Optional[float] = None  # the first failure after the last progress

    def events(self) -> Generator[Event, None, None]:
        nodes, now = self._kula.nodes, time.monotonic()
        nodes = sorted(nodes, key=lambda node: (self._kula._silent_until[node] > now, random.random()))
        failures, warn_at, log = 0, FEED_FRUITLESS, logging.getLogger("kula")
        for attempt, node in enumerate(itertools.cycle(nodes), 1):
            error = yield from self._follow(node)
            if error is None:
                return
            error.applied = "no"
            if self._failing_since is None:
                self._failing_since, failures, warn_at = time.monotonic(), 0, FEED_FRUITLESS
                if self._has_begun:
                    log.warning("%s; the feed resumes from its last mark", error)
            failures += 1
            if self._has_begun and failures >= warn_at:
                warn_at *= 2
                log.warning("the feed makes no progress: %d attempts have ended at one mark; %s", failures, error)
            # A feed that never began may have wrong addresses, which no waiting mends.
            if not self._has_begun and attempt >= max(ATTEMPTS, len(nodes)):
                raise error
            if self._patience is not None and time.monotonic() - self._failing_since >= self._patience:
                raise error
            time.sleep(FEED_RETRY_S * random.uniform(0.5, 1.5))

    def _follow(self, node: str) -> Generator[Event, None, Optional[KulaError]]:
        """Yields one stream. Returns None at the feed's end, or an error that may pass; raises any other."""
        cursor = "" if self._cursor is None else "&cursor=" + urllib.parse.quote(self._cursor, safe="")
        try:
            with closing(self._kula._connection(node)) as connection:
                connection.timeout = FEED_SILENT_S
                connection.request("GET", self._path + cursor, headers=self._kula._login)
                with connection.getresponse() as answer:
                    if answer.status != 200 or answer.headers.get_content_type() != "application/x-ndjson":
                        return self._passing(answer.status, _error_of(node, answer.status, answer.read(1 << 20)))
                    self._has_begun = True
                    return (yield from self._read(node, answer))
        except (OSError, http.client.HTTPException) as failure:
            return Unanswered(f"{node}: {str(failure) or type(failure).__name__}")

    def _read(self, node: str, answer: http.client.HTTPResponse) -> Generator[Event, None, Optional[KulaError]]:
        stalled_marks = 0
        while (line := answer.readline()).endswith(b"\n"):
            try:
                event = json.loads(line)
                op = event["op"]
                if op == "mark":
                    self._take_mark(event)
            except (ValueError, TypeError, KeyError):
                raise Foreign(f"{node} sent a line that is no event: {line[:80]!r}") from None
            if op == "error":
                return self._passing(event.get("status"), _error_of(node, event.get("status"), line))
            if op != "end":
                yield event
            if op in ("end", "drop"):
                return None
            # A node that is cut off from its peers still sends marks.
            stalled_marks = stalled_marks + 1 if op == "mark" and event.get("stalled") else 0
            if stalled_marks >= FEED_STALLED_MARKS:
                return Unanswered(f"{node}: the feed stands still: {event.get('reason')}")
        return Unanswered(f"{node}: the stream broke off")

    def _take_mark(self, mark: Event) -> None:
        until = mark["complete_until"] or self._complete_until
        if (mark["cursor"], until) != (self._cursor, self._complete_until):
            self._failing_since = None
        self._cursor, self._complete_until = mark["cursor"], until

    @staticmethod
    def _passing(status: Optional[int], error: KulaError) -> KulaError:
        # 502 is a load balancer's word for a broken connection.
        if status in (429, 502, 503, 504):
            return error
        error.applied = "no"
        raise error


@dataclass(frozen=True)
class Page:
    """A typed value, or a part of a large one."""

    value: object
    context: str  # a removal with it takes what this page shows, and nothing that was added since
    next: str = None  # `after` of the next page; None if this is the last one


class Typed:
    """The value of one key in a typed table. At quorum and all, each change takes effect once."""

    def __init__(self, kula, key, table):
        self._kula, self._key, self._table = kula, key, table

    def get(self):
        """The whole value. That of a key which was never written is empty: 0, False, or no elements."""
        page = self.page()
        value = page.value
        while page.next is not None:
            page = self.page(page.next)
            value = _joined(value, page.value)
        return value

    def page(self, after=None):
        """The first page of the value, or the one after `after`, with its context."""
        query = "&limit=10000" + ("" if after is None else "&after=" + urllib.parse.quote(after, safe=""))
        page = json.loads(self._kula._ask("GET", self._kula._path(self._key, self._table, "crdt") + query)[2])
        return Page(self._shown(page["value"]), page["context"], page.get("next"))

    def apply(self, operation, context=""):
        """Carries out an operation in the form of docs/reference/http.md."""
        headers = {"Kula-Context": context, "Content-Type": "application/json"}
        self._kula._write("POST", self._key, self._table, headers, json.dumps(operation).encode(), "crdt")

    def clear(self, context=""):
        """Removes what the context shows; without one, all that is there now."""
        self._kula._write("DELETE", self._key, self._table, {"Kula-Context": context}, None, "crdt")

    def _shown(self, value):
        return value


class Counter(Typed):
    def add(self, amount=1):
        self.apply({"add": amount})


class Set(Typed):
    def add(self, *elements):
        self.apply({"add": elements})

    def remove(self, *elements, context=""):
        self.apply({"remove": elements}, context)

    def _shown(self, value):
        return set(value)


class Flag(Typed):
    def enable(self):
        self.apply({"set": True})

    def disable(self, context=""):
        self.apply({"set": False}, context)


class Cart(Typed):
    def add(self, item, amount=1):
        self.apply({"add": {item: amount}})

    def remove(self, *items, context=""):
        self.apply({"remove": items}, context)


class Map(Typed):
    def update(self, name, **by_type):
        """Changes a field: `map.update("visits", counter={"add": 1})`."""
        self.apply({"update": {name: by_type}})

    def remove(self, *names, context=""):
        self.apply({"remove": names}, context)


def _joined(value, page):
    """A typed value with its next page."""
    if isinstance(value, dict):
        return value | {name: _joined(value.get(name), part) for name, part in page.items()}
    if isinstance(value, set):
        return value | page
    return value + page if isinstance(value, list) else page


def _error_of(node: str, status: Optional[int], text: bytes) -> KulaError:
    try:
        details = json.loads(text)
        return (NotApplied if status == 412 else Gap if details["code"] == "K0431" else Problem)(details)
    except (ValueError, TypeError, KeyError):
        return Foreign(f"{node} answered {status}, and nothing that Kula says", "unknown")


def _read_of(entry):
    """Siblings, or an entry of a scan, which has one value or siblings."""
    siblings = entry.get("siblings", [entry])
    values = [base64.b64decode(sibling["value"]) for sibling in siblings]
    types = [sibling.get("content_type", "") for sibling in siblings]
    return Read(values, entry.get("context", ""), types, entry.get("more", 0))


def _bytes(text):
    if isinstance(text, (int, float)):
        raise ValueError(f"keys and values are bytes or text, not {type(text).__name__}")
    return text.encode() if isinstance(text, str) else text


def _unbase64url(text):
    return base64.urlsafe_b64decode(text + "=" * (-len(text) % 4))
