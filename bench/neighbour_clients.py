"""The heavy and the light client of bench/neighbours.py. Each is a process that reports once a second."""

from __future__ import annotations

import multiprocessing
import re
import select
import signal
import socket
import ssl
import struct
import time
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from itertools import chain, count, cycle
from multiprocessing.connection import Connection

from indexes import ERROR, EXECUTE, QUORUM, Refused, Server, listed, number

ANSWER = struct.Struct(">2xhBi")
CONTENT_LENGTH = re.compile(rb"content-length: *(\d+)", re.IGNORECASE)
LIGHT_ROWS, LIGHT_PERIOD, DRAIN_SECONDS = 10, 0.01, 60
NOT_READY = (BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError)


@dataclass(frozen=True)
class Client:
    """What a node tells clients apart by: the address, and the certificate of a role."""

    source: str
    tls: ssl.SSLContext | None = None

    def cql(self, host: str) -> Server:
        return Server(host, 0, self.source, self.tls)

    def http(self, host: str) -> socket.socket:
        plain = socket.create_connection((host, 7080), 120, (self.source, 0))
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return self.tls.wrap_socket(plain, server_hostname=host) if self.tls else plain


@dataclass
class Tally:
    """The answers of one second. A client's last tally has those that came after its end."""

    done: int = 0
    errors: int = 0
    reason: str = ""
    # Seconds from the client's start to the last success.
    last: float = 0
    # The kind and the seconds of each request of the light client.
    waits: list[tuple[str, float]] = field(default_factory=list)

    def fail(self, reason: str, requests: int = 1) -> None:
        self.errors, self.reason = self.errors + requests, reason


def frame_tail(opcode: int, body: bytes) -> bytes:
    """A frame without the four bytes that end with its stream."""
    return struct.pack(">Bi", opcode, len(body)) + body


def execution(statement: bytes, values: list[bytes]) -> bytes:
    return statement + QUORUM + b"\1" + listed(values)


class Link:
    """A CQL connection that sends in bulk and only splits its answers, since the nodes need the cores."""

    def __init__(self, client: Client, host: str, most_open: int, requests: Iterator[bytes]) -> None:
        self.client, self.host, self.most_open, self.requests = client, host, most_open, requests
        self.heads = [self.head(stream) for stream in range(most_open)]
        self.connect()

    def head(self, stream: int) -> bytes:
        return struct.pack(">BBh", 4, 0, stream)

    def dial(self) -> socket.socket:
        return self.client.cql(self.host).socket

    def connect(self) -> None:
        self.socket, self.free, self.input = self.dial(), list(self.heads), bytearray()
        self.output: deque[memoryview] = deque()
        self.socket.setblocking(False)

    @property
    def open(self) -> int:
        return self.most_open - len(self.free)

    def ask(self, most: int) -> int:
        heads, self.free = self.free[:most], self.free[most:]
        if heads:
            self.output.append(memoryview(b"".join(chain.from_iterable(zip(heads, self.requests)))))
        return len(heads)

    def flush(self) -> None:
        with suppress(*NOT_READY):
            while self.output:
                self.output[0] = self.output[0][self.socket.send(self.output[0]) :]
                if not self.output[0]:
                    self.output.popleft()

    def receive(self, scratch: memoryview, tally: Tally) -> None:
        with suppress(*NOT_READY):
            if not (size := self.socket.recv_into(scratch)):
                raise ConnectionError("the node has closed a connection")
            self.input += scratch[:size]
            del self.input[: self.split(tally)]

    def split(self, tally: Tally) -> int:
        """Counts the whole answers, and returns their bytes."""
        data, at, size = self.input, 0, len(self.input)
        while at + ANSWER.size <= size:
            stream, opcode, length = ANSWER.unpack_from(data, at)
            if (end := at + ANSWER.size + length) > size:
                break
            if opcode == ERROR:
                text = data[at + ANSWER.size + 4 : end]
                tally.fail(text[2 : 2 + int.from_bytes(text[:2], "big")].decode(errors="replace"))
            else:
                tally.done += 1
            self.free.append(self.heads[stream])
            at = end
        return at


class HttpLink(Link):
    """A keep-alive connection with one request at a time."""

    def head(self, stream: int) -> bytes:
        return b""

    def dial(self) -> socket.socket:
        return self.client.http(self.host)

    def split(self, tally: Tally) -> int:
        head, blank, body = self.input.partition(b"\r\n\r\n")
        length = int(found[1]) if (found := CONTENT_LENGTH.search(head)) else 0
        if not blank or len(body) < length:
            return 0
        if head.startswith(b"HTTP/1.1 2"):
            tally.done += 1
        else:
            tally.fail(body.decode(errors="replace").strip())
        self.free.append(b"")
        return len(self.input)


def flood(links: list[Link], seconds: int, rate: float | None = None) -> Iterator[Tally]:
    """Keeps all streams busy, or else sends `rate` requests a second as far as streams are free. Then it drains."""
    poll, scratch, tally = select.epoll(), memoryview(bytearray(1 << 20)), Tally()
    live: dict[int, Link] = {}
    broken: list[Link] = []
    writing: set[int] = set()
    began, reported, sent, turn = time.monotonic(), 0, 0, cycle(links)

    def watch(link: Link) -> None:
        live[link.socket.fileno()] = link
        poll.register(link.socket, select.EPOLLIN)

    def serve(descriptor: int, is_readable: bool, refill: bool) -> None:
        link = live[descriptor]
        try:
            if is_readable:
                link.receive(scratch, tally)
            if refill:
                link.ask(link.most_open)
            link.flush()
        except OSError as error:
            tally.fail(str(error), link.open)
            poll.unregister(descriptor)
            writing.discard(descriptor)
            link.socket.close()
            link.free = []
            broken.append(live.pop(descriptor))
            return
        if bool(link.output) != (descriptor in writing):
            writing.symmetric_difference_update([descriptor])
            poll.modify(descriptor, select.EPOLLIN | (select.EPOLLOUT if link.output else 0))

    for link in links:
        watch(link)
        serve(link.socket.fileno(), False, rate is None)
    while (now := time.monotonic() - began) < seconds + DRAIN_SECONDS:
        if reported < min(int(now), seconds):
            yield tally
            tally, reported = Tally(), reported + 1
            for link in list(broken):
                with suppress(OSError, Refused):
                    link.connect()
                    broken.remove(link)
                    watch(link)
                    serve(link.socket.fileno(), False, rate is None and now < seconds)
            continue
        if now >= seconds and not any(link.open for link in live.values()):
            break
        for _ in links if rate is not None and now < seconds else ():
            if (due := int((rate or 0) * now) + 1 - sent) <= 0:
                break
            if asked := (link := next(turn)).ask(due):
                sent += asked
                serve(link.socket.fileno(), False, False)
        if rate is not None and now < seconds:
            # A pause gathers answers and due requests, which would each cost a system call otherwise.
            time.sleep(0.001)
        before = tally.done
        for descriptor, events in poll.poll(0.02 if rate is None or now >= seconds else 0):
            serve(descriptor, events != select.EPOLLOUT, rate is None and now < seconds)
        if tally.done > before:
            tally.last = time.monotonic() - began
    if unanswered := sum(link.open for link in live.values()):
        tally.fail(f"no answer within {DRAIN_SECONDS} s", unanswered)
    yield tally


def trickle(client: Client, hosts: Sequence[str], statements: dict[str, str], seconds: int) -> Iterator[Tally]:
    """Sends each statement one at a time, to the hosts in turn. The connections exist before any load begins."""
    servers = {kind: [client.cql(host) for host in hosts] for kind in statements}
    prepared = {kind: [(it, it.prepare(text)) for it in servers[kind]] for kind, text in statements.items()}
    answers: deque[tuple[str, float, str | None]] = deque()

    def ask(kind: str, due: float, until: float) -> None:
        for key, (server, statement) in zip(count(), cycle(prepared[kind])):
            body = execution(statement, [number(key % LIGHT_ROWS)] * statements[kind].count("?"))
            time.sleep(max(0.0, due - time.monotonic()))
            began, refusal = time.monotonic(), None
            if began >= until:
                return
            try:
                server.ask(EXECUTE, body)
            except Refused as error:
                refusal = str(error)
            answers.append((kind, time.monotonic() - began, refusal))
            due = max(due + LIGHT_PERIOD, time.monotonic())

    def collect() -> Tally:
        tally = Tally()
        while answers:
            kind, took, refusal = answers.popleft()
            tally.waits.append((kind, took))
            if refusal is not None:
                tally.fail(refusal)
        return tally

    def tallies() -> Iterator[Tally]:
        began, apart = time.monotonic(), LIGHT_PERIOD / len(statements)
        with ThreadPoolExecutor(len(statements)) as pool:
            kinds = [pool.submit(ask, kind, began + at * apart, began + seconds) for at, kind in enumerate(statements)]
            for second in range(1, seconds + 1):
                time.sleep(max(0.0, began + second - time.monotonic()))
                yield collect()
            wait(kinds)
        for kind in kinds:
            kind.result()
        yield collect()

    return tallies()


def in_process(stack: ExitStack, tallies: Iterator[Tally]) -> Iterator[Tally]:
    """Starts a client in a process that ends with the stack, so that no client waits for another's interpreter."""

    def report(pipe: Connection) -> None:
        signal.signal(signal.SIGINT, signal.SIG_IGN)
        reader.close()
        for tally in tallies:
            pipe.send(tally)

    def reports(receive: Callable[[], Tally]) -> Iterator[Tally]:
        with suppress(EOFError):
            while True:
                yield receive()
        process.join()
        if process.exitcode:
            raise SystemExit("a client has failed")

    context = multiprocessing.get_context("fork")
    reader, writer = context.Pipe(duplex=False)
    process = context.Process(target=report, args=(writer,))
    process.start()
    writer.close()
    stack.callback(process.join)
    stack.callback(process.kill)
    return reports(reader.recv)
