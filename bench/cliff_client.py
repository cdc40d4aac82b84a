"""Sends the requests of bench/cliffs, and counts what they cost the servers."""

from __future__ import annotations

import http.client
import ssl
import struct
import subprocess
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing, suppress
from dataclasses import dataclass
from itertools import count, cycle, groupby, islice, takewhile
from pathlib import Path

from cliff_cases import FLUSH, KEYSPACE, PREPARE, SERIAL
from indexes import EXECUTE, QUERY, QUORUM, Refused, Server, listed, number, sized
from nodes import Node, loopback_bytes

AT_SERIAL = struct.pack(">H", 8)
# The flags of a request with a timestamp, as drivers send it.
TIMESTAMP, VALUES_AND_TIMESTAMP = b"\x20", b"\x21"


@dataclass
class Cost:
    """The cost of one request on all nodes."""

    # Microseconds of CPU, or thousands of instructions.
    work: float
    # Bytes on the loopback interface, which has those of the client and those between the nodes.
    sent: float
    # Reads and writes that replicas have served.
    served: float


@dataclass
class Turns:
    """A turn ends after so many requests or seconds. Many writes would become what lies beside them."""

    requests: int = 40
    seconds: float = 0.1
    count: int = 3


def cpu_micros(pids: Iterable[int]) -> Counter[str]:
    """By thread, so that one which ends takes nothing from a difference."""
    times: Counter[str] = Counter()
    for task in (task for pid in pids for task in Path(f"/proc/{pid}/task").iterdir()):
        with suppress(FileNotFoundError, ProcessLookupError):
            times[task.name] = int((task / "schedstat").read_text().split()[0]) // 1000
    return times


class CountedNode(Node):
    """A node whose instructions Callgrind counts, from `restart_counted` on."""

    thousands: int | None = None

    def wrapper(self) -> list[str]:
        if self.thousands is None:
            return []
        # The reason for strace stands in bench/instructions.
        refusal = ["strace", "-D", "-f", "--seccomp-bpf", "-o/dev/null", "-etrace=prctl", "-einject=prctl:error=EINVAL"]
        options = ["--quiet", "--tool=callgrind", "--fair-sched=yes", "--instr-atstart=no"]
        return [*refusal, "valgrind", *options, f"--callgrind-out-file={self.data}.counts"]

    def control(self, option: str) -> None:
        subprocess.run(["callgrind_control", option, str(self.pid)], check=True, capture_output=True)

    def restart_counted(self) -> None:
        self.kill()
        self.thousands = 0
        self.start()
        self.control("--instr=on")

    def work(self) -> Counter[str]:
        self.control("--dump")
        for dump in self.data.parent.glob(f"{self.data.name}.counts.*"):
            summary = next(line for line in dump.read_text().splitlines() if line.startswith("summary: "))
            self.thousands = (self.thousands or 0) + int(summary.split()[1]) // 1000
            dump.unlink()
        return Counter(node=self.thousands or 0)


class SecuredNode(Node):
    """A node with TLS and roles, on which the role `app` has all permissions."""

    def start(self) -> float:
        for words in ["init", f"issue node {self.name} --host {self.host}", "issue client app"]:
            run = [self.binary, "cert", *words.split(), "--certs", str(self.data / "certs")]
            subprocess.run(run, check=True, capture_output=True)
        self.settings += [f"tls.certs={self.data}/certs/nodes/{self.name}", "auth.roles=true"]
        seconds = super().start()
        operator = Server(self.host, self.pid, tls=self.tls(self.data / "certs"))
        for text in [
            "CREATE ROLE app WITH LOGIN = true",
            "GRANT ALL ON ALL KEYSPACES TO app",
            "GRANT ALL ON ALL ROLES TO app",
        ]:
            operator.query(text)
        return seconds

    def tls(self, holder: Path) -> ssl.SSLContext:
        context = ssl.create_default_context(cafile=holder / "ca.crt")
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        context.load_cert_chain(holder / "client.crt", holder / "client.key")
        return context

    def get(self, path: str) -> str:
        with closing(http.client.HTTPSConnection(self.host, 7080, context=self.tls(self.data / "certs"))) as web:
            web.request("GET", path)
            answer = web.getresponse()
            if answer.status >= 400:
                raise ConnectionError(f"{path}: {answer.status}")
            return answer.read().decode()

    def cql(self) -> Server:
        return Server(self.host, self.pid, tls=self.tls(self.data / "certs/clients/app"))


def is_http(request: str) -> bool:
    return request.partition(" ")[2].startswith("/")


@dataclass
class Client:
    """The connections to the first node of a cluster, or to a peer."""

    host: str
    server: Server
    flush: Callable[[], object]
    work: Callable[[], Counter[str]]
    served: Callable[[], float]

    def __post_init__(self) -> None:
        self.web, self.numbers = http.client.HTTPConnection(self.host, 7080, timeout=120), count(-1, -1)

    def ask_by_http(self, request: str) -> None:
        method, path, *body = request.split(" ", 2)
        self.web.request(method, path, "".join(body).encode(), {"Content-Type": "application/json"})
        answer = self.web.getresponse()
        text = answer.read()
        if answer.status >= 400:
            raise Refused(f"{method} {path}: {text.decode(errors='replace')}")

    def run(self, requests: list[str]) -> None:
        """Sends requests that are not measured."""

        def kind_of(request: str) -> str:
            if request == FLUSH or is_http(request) or request.startswith(PREPARE):
                return "other"
            return "schema" if request.startswith(("CREATE", "ALTER")) else "data"

        for kind, alike in groupby(requests, kind_of):
            if kind != "other":
                # Cassandra runs a connection's requests at once, so only timestamps keep a delete after its insert.
                began = time.time_ns() // 1000
                stamped = ((text.encode(), struct.pack(">q", began + at)) for at, text in enumerate(alike))
                bodies = (sized(text) + QUORUM + TIMESTAMP + stamp for text, stamp in stamped)
                for _ in self.server.answers(QUERY, bodies, 1 if kind == "schema" else 32):
                    pass
                continue
            for request in alike:
                if request == FLUSH:
                    self.flush()
                elif is_http(request):
                    self.ask_by_http(request)
                else:
                    self.server.prepare(request.removeprefix(PREPARE))

    def sender(self, requests: list[str], under_way: int) -> Callable[[Iterable[object]], int]:
        """A function that sends the requests in turn, one for each item that it is given, and returns their number."""

        def by_http(items: Iterable[object]) -> int:
            sent = 0
            for _, request in zip(items, cycle(requests)):
                method, path, *body = request.split(" ", 2)
                # In a path a question mark begins the query, unless it is last.
                path, new = (path[:-1], next(self.numbers)) if path.endswith("?") else (path, None)
                body_text = "".join(body).replace("?", str(next(self.numbers)))
                self.ask_by_http(f"{method} {path}{new or ''} {body_text}")
                sent += 1
            return sent

        if is_http(requests[0]):
            return by_http
        prepared = [(text, self.server.prepare(text.removeprefix(SERIAL))) for text in requests]

        def bodies(items: Iterable[object]) -> Iterator[bytes]:
            for _, (text, statement) in zip(items, cycle(prepared)):
                level = AT_SERIAL if text.startswith(SERIAL) else QUORUM
                values = listed([number(next(self.numbers))] * text.count("?"))
                yield statement + level + VALUES_AND_TIMESTAMP + values + struct.pack(">q", time.time_ns() // 1000)

        return lambda items: sum(1 for _ in self.server.answers(EXECUTE, bodies(items), under_way))

    def cost(self, requests: list[str], turns: Turns, under_way: int = 4) -> Cost:
        """The cheapest of some turns, because background work only adds to a turn."""
        send = self.sender(requests, under_way)

        def turn() -> Cost:
            served, work = self.served(), self.work()
            sent, until = loopback_bytes(), time.monotonic() + turns.seconds
            most = turns.requests if under_way == 1 else max(turns.requests, 10 * under_way)
            items = takewhile(lambda n: n < under_way or time.monotonic() < until, islice(count(), most))
            answered = send(items)
            sent, used = loopback_bytes() - sent, (self.work() - work).total()
            return Cost(used / answered, sent / answered, (self.served() - served) / answered)

        return min((turn() for _ in range(turns.count)), key=lambda cost: cost.work)


def for_table(requests: Iterable[str], name: str) -> list[str]:
    return [request.replace("{t}", f"{KEYSPACE}.{name}").replace("{name}", name) for request in requests]
