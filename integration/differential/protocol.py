"""A client of protocols 3 to 5 that leaves values as bytes, so that no driver's conversion hides a difference."""

import re
import socket
import ssl
import struct
from dataclasses import dataclass, field, replace
from itertools import zip_longest

from segments import Segments

ERROR, STARTUP, QUERY, PREPARE, EXECUTE = 0x00, 0x01, 0x07, 0x09, 0x0A
AUTHENTICATE, BATCH, AUTH_RESPONSE = 0x03, 0x0D, 0x0F
LEVELS = "ANY ONE TWO THREE QUORUM ALL LOCAL_QUORUM EACH_QUORUM SERIAL LOCAL_SERIAL LOCAL_ONE".split()
BATCH_KINDS = "logged", "unlogged", "counter"
UNPREPARED = 0x2500
OVERFULL = 0xFFFF  # no code of the protocol: a page with more rows than were asked for
OTHER_ID = 0xFFFE  # nor is this: a statement was prepared again and got another id, at which drivers give it up
ROWS, PREPARED, SCHEMA_CHANGE = 2, 4, 5
UNSET = "unset"
FITTING = "fitting"  # the value of `FITTING_VALUES` for the type that the server gives the marker
SIZES = {0x2: 8, 0x5: 8, 0x6: 5, 0x9: 4, 0xE: 1, 0x13: 2, 0x14: 1}
# By the code of the type: 3, a text, a time in January 2024, or two days.
FITTING_VALUES = {
    **{f"{code:#x}": (3).to_bytes(size, "big") for code, size in SIZES.items()},
    **dict.fromkeys(["0x1", "0x3", "0xd"], b"m"),
    **dict.fromkeys(["0xf", "LegacyTimeUUIDType"], bytes.fromhex("00000001b9bb11eeb345feff819cdc9f")),
    **dict.fromkeys(["0x11", "SimpleDateType"], (2**31 + 19_750).to_bytes(4, "big")),
    **dict.fromkeys(["0x15", "DurationType"], b"\0\4\0"),
    "0x7": struct.pack(">d", 3),
    "0x8": struct.pack(">f", 3),
    "0xb": (19_750 * 86_400_000).to_bytes(8, "big"),
}
PAGES_MAX = 10_000
PREPARE_ATTEMPTS = 20


@dataclass
class Answer:
    """Everything of a server's answer that is compared, with all pages joined."""

    error: int | None = None
    message: str = field(default="", compare=False)
    warnings: list = field(default_factory=list, compare=False)
    has_warning: bool = False
    kind: int | None = None
    change: list = field(default_factory=list)
    markers: list = field(default_factory=list)
    key_markers: list = field(default_factory=list)
    columns: list = field(default_factory=list)
    rows: list = field(default_factory=list)
    pages: list = field(default_factory=list, compare=False)  # the number of rows in each
    ends_full: bool = False  # the last page is full, and yet has no paging state
    has_short_page: bool = False  # a page with a paging state has fewer rows than were asked for


@dataclass(frozen=True)
class Server:
    address: str
    login: str | None = None  # ROLE:PASSWORD
    certs: str | None = None  # the folder of `kula cert init`; without a login, its client certificate logs in


@dataclass
class Prepared:
    id: bytes
    columns_id: bytes  # empty before protocol 5
    columns: list = field(default_factory=list)
    markers: list = field(default_factory=list)  # their native types


@dataclass(frozen=True)
class Options:
    version: int
    level: str
    serial: str | None
    timestamp: int | None
    keyspace: str | None
    page_rows: int | None
    has_names: bool

    def encoded(self, flags, body):
        """The end of a request. `flags` and `body` are those of its values and its page."""
        flags |= 0x10 * bool(self.serial) | 0x20 * bool(self.timestamp) | 0x80 * bool(self.keyspace)
        body += struct.pack(">H", LEVELS.index(self.serial)) if self.serial else b""
        body += struct.pack(">q", self.timestamp) if self.timestamp else b""
        body += short_text(self.keyspace) if self.keyspace else b""
        return struct.pack(">Hi" if self.version == 5 else ">HB", LEVELS.index(self.level), flags) + body


class Reader:
    def __init__(self, body):
        self.body, self.at = body, 0

    def take(self, count):
        self.at += count
        return self.body[self.at - count : self.at]

    def int(self):
        return int.from_bytes(self.take(4), "big", signed=True)

    def short(self):
        return int.from_bytes(self.take(2), "big")

    def string(self):
        return self.take(self.short()).decode()

    def id(self):
        """An id together with its length, as requests repeat it."""
        length = self.take(2)
        return length + self.take(int.from_bytes(length, "big"))

    def value(self):
        length = self.int()
        return None if length < 0 else self.take(length)

    def type(self):
        match self.short():
            case 0:
                return self.string().replace("org.apache.cassandra.db.marshal.", "")
            case 0x20:
                return f"list<{self.type()}>"
            case 0x21:
                return f"map<{self.type()}, {self.type()}>"
            case 0x22:
                return f"set<{self.type()}>"
            case 0x30:
                name = f"{self.string()}.{self.string()}"
                return f"{name}({', '.join(f'{self.string()} {self.type()}' for _ in range(self.short()))})"
            case 0x31:
                return f"tuple<{', '.join(self.type() for _ in range(self.short()))}>"
            case native:
                return f"{native:#x}"

    def columns(self, flags, count):
        """Names and types."""
        if flags & 4:
            return []
        if flags & 1:
            self.string(), self.string()
        columns = []
        for _ in range(count):
            if not flags & 1:
                self.string(), self.string()
            columns.append((self.string(), self.type()))
        return columns


def sized(value):
    """A value behind its length: bytes, None or UNSET."""
    if isinstance(value, bytes):
        return struct.pack(">i", len(value)) + value
    return struct.pack(">i", -1 if value is None else -2)


def elements(value):
    reader = Reader(value)
    return [reader.value() for _ in range(reader.int())]


def list_of(values):
    parts = [sized(value) for value in values]
    return struct.pack(">i", len(parts)) + b"".join(parts)


class Refused(Exception):
    pass


class Connection:
    def __init__(self, server, version=4):
        self.version, self.kept = version, {}
        host, port = server.address.rsplit(":", 1)
        self.socket = socket.create_connection((host, int(port)), timeout=120)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if server.certs:
            context = ssl.create_default_context(cafile=f"{server.certs}/ca.crt")
            if not server.login:
                context.load_cert_chain(f"{server.certs}/client.crt", f"{server.certs}/client.key")
            self.socket = context.wrap_socket(self.socket, server_hostname=host)
        self.input, self.send = self.socket.makefile("rb"), self.socket.sendall
        self.request(STARTUP, b"\0\1\0\x0bCQL_VERSION\0\0053.4.7")
        if version == 5:
            self.input = Segments(self.input, self.send)
            self.send = self.input.send
        if self.opcode == AUTHENTICATE:
            self.request(AUTH_RESPONSE, sized(b"\0" + (server.login or ":").replace(":", "\0", 1).encode()))

    def request(self, opcode, body):
        self.send(struct.pack(">BBhBi", self.version, 0, 0, opcode, len(body)) + body)
        header = self.input.read(9)
        if len(header) < 9:
            raise ConnectionError(f"{self.socket.getpeername()} closed the connection")
        version, flags, _, self.opcode, length = struct.unpack(">BBhBi", header)
        assert version == 0x80 | self.version, f"an answer of version {version:#x} in protocol {self.version}"
        reader = Reader(self.input.read(length))
        self.warnings = [reader.string() for _ in range(reader.short() if flags & 8 else 0)]
        if self.opcode == ERROR:
            raise Refused(reader.int(), reader.string())
        return reader

    def run(self, text, values=(), timestamp=None, page_rows=None, level="QUORUM", serial=None, way=None, names=(), keyspace=None, shape=None):
        """Runs a statement to its last page. `way` is one of `statements.WAYS`; without it, values mean `prepared`."""
        answer, options = Answer(), Options(self.version, level, serial, timestamp, keyspace, page_rows, bool(names))
        if FITTING in values:
            try:
                self.prepare(prepared := Answer(), text, keyspace)
            except Refused as refusal:
                return Answer(*refusal.args)
            values = [FITTING_VALUES[type] for _, type in prepared.markers]
        values = [short_text(name) * bool(name) + sized(value) for name, value in zip_longest(names, values, fillvalue="")]
        way = way or ("prepared" if values else "simple")
        try:
            if way == "simple":
                self.pages(answer, QUERY, sized(text.encode()), values, options)
            elif way in BATCH_KINDS:
                self.batch(answer, text, way, values, options)
            else:
                self.execute(answer, text, way == "kept", values, options)
            answer.has_warning = bool(answer.warnings)
            return replace(answer, rows=[]) if shape else answer
        except Refused as refusal:
            return Answer(*refusal.args)

    def execute(self, answer, text, is_kept, values, options):
        """A kept statement is prepared again only if the server asks for it, as by a driver."""
        key = text, options.keyspace
        prepared = self.kept.get(key) if is_kept else None
        # A full cache in Cassandra may evict a statement as soon as it is prepared.
        for attempt in range(1, PREPARE_ATTEMPTS + 1):
            answer.rows, answer.pages = [], []
            try:
                if not prepared or attempt > 1:
                    prepared = self.prepare(Answer() if is_kept else answer, text, options.keyspace)
                if is_kept and self.kept.setdefault(key, prepared).id != prepared.id:
                    types = "the same" if self.kept[key].markers == prepared.markers else "other"
                    raise Refused(OTHER_ID, f"the statement has another id now, and its markers have {types} types")
                return self.pages(answer, EXECUTE, prepared, values, replace(options, keyspace=None))
            except Refused as refusal:
                if refusal.args[0] != UNPREPARED or attempt == PREPARE_ATTEMPTS:
                    raise

    def batch(self, answer, text, kind, values, options):
        """A BATCH message with the statements that `; ` separates. Those with markers are prepared."""
        body, texts = b"", text.split("; ") if text else []
        for one in texts:
            count = len(re.findall(r"\?|(?<![\w'\"]):\w", one))
            own, values = values[:count], values[count:]
            body += b"\1" + self.prepare(Answer(), one, options.keyspace).id if own else b"\0" + sized(one.encode())
            body += struct.pack(">H", len(own)) + b"".join(own)
        head = struct.pack(">BH", BATCH_KINDS.index(kind), len(texts))
        self.result(answer, self.request(BATCH, head + body + options.encoded(0, b"")))

    def prepare(self, answer, text, keyspace):
        flags = struct.pack(">i", bool(keyspace)) + (short_text(keyspace) if keyspace else b"")
        reader = self.request(PREPARE, sized(text.encode()) + flags * (self.version == 5))
        assert reader.int() == PREPARED
        prepared = Prepared(reader.id(), reader.id() if self.version == 5 else b"")
        flags, count = reader.int(), reader.int()
        answer.key_markers = [reader.short() for _ in range(reader.int() if self.version > 3 else 0)]
        answer.markers = reader.columns(flags, count)
        prepared.markers = [type for _, type in answer.markers if type.startswith("0x")]
        prepared.columns = reader.columns(reader.int(), reader.int())
        return prepared

    def pages(self, answer, opcode, statement, values, options):
        """`statement` is a text with its length, or `Prepared`."""
        state, page_rows = None, options.page_rows
        # A driver of protocol 5 relies on its own copy of the columns until the server sends others.
        known = statement if opcode == EXECUTE and self.version == 5 else None
        for _ in range(PAGES_MAX):
            flags, body = 2 * bool(known and known.columns), b""
            if values:
                flags, body = flags | 1 | 0x40 * options.has_names, struct.pack(">H", len(values)) + b"".join(values)
            if page_rows:
                flags, body = flags | 4, body + struct.pack(">i", page_rows)
            if state:
                flags, body = flags | 8, body + sized(state)
            head = statement.id + statement.columns_id if opcode == EXECUTE else statement
            state = self.result(answer, self.request(opcode, head + options.encoded(flags, body)), known)
            if page_rows and answer.pages and answer.pages[-1] > page_rows and answer.columns[0][0] != "[applied]":
                raise Refused(OVERFULL, f"{answer.pages[-1]} rows in a page of {page_rows}")
            if not state:
                answer.ends_full = answer.pages[-1:] == [page_rows]
                return
            answer.has_short_page |= answer.pages[-1] < (page_rows or 0)
        raise AssertionError("the pages do not end")

    def result(self, answer, reader, known=None):
        """Adds a result to the answer. Returns its paging state."""
        answer.warnings += self.warnings
        answer.kind = reader.int()
        if answer.kind == SCHEMA_CHANGE:
            answer.change = [reader.string(), reader.string(), reader.string()]
            answer.change += [reader.string()] if answer.change[1] != "KEYSPACE" else []
        if answer.kind != ROWS:
            return None
        flags, count = reader.int(), reader.int()
        state = reader.value() if flags & 2 else None
        columns_id = reader.id() if flags & 8 else None
        answer.columns = known.columns if flags & 4 else reader.columns(flags, count)
        if columns_id:
            known.columns_id, known.columns = columns_id, answer.columns
        answer.pages.append(reader.int())
        answer.rows += [[reader.value() for _ in range(count)] for _ in range(answer.pages[-1])]
        return state


def short_text(text):
    return struct.pack(">H", len(text.encode())) + text.encode()
