"""A client of protocols 3 and 4 that leaves values as bytes, so that no driver's conversion hides a difference."""

import socket
import struct
from dataclasses import dataclass, field

ERROR, STARTUP, QUERY, PREPARE, EXECUTE = 0x00, 0x01, 0x07, 0x09, 0x0A
QUORUM = 4
UNPREPARED = 0x2500
OVERFULL = 0xFFFF  # no code of the protocol: a page with more rows than were asked for
ROWS, PREPARED, SCHEMA_CHANGE = 2, 4, 5
UNSET = "unset"
PAGES_MAX = 10_000
PREPARE_ATTEMPTS = 20


@dataclass
class Answer:
    """Everything of a server's answer that is compared, with all pages joined."""

    error: int | None = None
    message: str = field(default="", compare=False)
    warnings: list = field(default_factory=list, compare=False)
    kind: int | None = None
    change: list = field(default_factory=list)
    markers: list = field(default_factory=list)
    key_markers: list = field(default_factory=list)
    columns: list = field(default_factory=list)
    rows: list = field(default_factory=list)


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
    def __init__(self, address, version=4):
        self.version = version
        host, port = address.rsplit(":", 1)
        self.socket = socket.create_connection((host, int(port)), timeout=120)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.input = self.socket.makefile("rb")
        self.request(STARTUP, b"\0\1\0\x0bCQL_VERSION\0\0053.4.7")

    def request(self, opcode, body):
        self.socket.sendall(struct.pack(">BBhBi", self.version, 0, 0, opcode, len(body)) + body)
        header = self.input.read(9)
        if len(header) < 9:
            raise ConnectionError(f"{self.socket.getpeername()} closed the connection")
        version, flags, _, opcode, length = struct.unpack(">BBhBi", header)
        assert version == 0x80 | self.version, f"an answer of version {version:#x} in protocol {self.version}"
        reader = Reader(self.input.read(length))
        self.warnings = [reader.string() for _ in range(reader.short() if flags & 8 else 0)]
        if opcode == ERROR:
            raise Refused(reader.int(), reader.string())
        return reader

    def run(self, text, values=(), timestamp=None, page_rows=None):
        """Runs a statement to its last page. A statement with values is prepared first."""
        answer = Answer()
        try:
            if values:
                self.execute(answer, text, values, timestamp, page_rows)
            else:
                self.pages(answer, QUERY, sized(text.encode()), values, timestamp, page_rows)
            answer.warnings = self.warnings
            return answer
        except Refused as refusal:
            return Answer(*refusal.args)

    def execute(self, answer, text, *parameters):
        # A full cache in Cassandra may evict a statement as soon as it is prepared.
        for attempt in range(1, PREPARE_ATTEMPTS + 1):
            answer.rows = []
            try:
                return self.pages(answer, EXECUTE, self.prepare(answer, text), *parameters)
            except Refused as refusal:
                if refusal.args[0] != UNPREPARED or attempt == PREPARE_ATTEMPTS:
                    raise

    def prepare(self, answer, text):
        reader = self.request(PREPARE, sized(text.encode()))
        assert reader.int() == PREPARED
        id = reader.take(reader.short())
        flags, count = reader.int(), reader.int()
        answer.key_markers = [reader.short() for _ in range(reader.int() if self.version > 3 else 0)]
        answer.markers = reader.columns(flags, count)
        return struct.pack(">H", len(id)) + id

    def pages(self, answer, opcode, statement, values, timestamp, page_rows):
        state = None
        for _ in range(PAGES_MAX):
            flags, body = 0, b""
            if values:
                flags, body = 1, struct.pack(">H", len(values)) + b"".join(map(sized, values))
            if page_rows:
                flags, body = flags | 4, body + struct.pack(">i", page_rows)
            if state:
                flags, body = flags | 8, body + sized(state)
            if timestamp:
                flags, body = flags | 0x20, body + struct.pack(">q", timestamp)
            reader = self.request(opcode, statement + struct.pack(">HB", QUORUM, flags) + body)
            answer.kind = reader.int()
            if answer.kind == SCHEMA_CHANGE:
                answer.change = [reader.string(), reader.string(), reader.string()]
                answer.change += [reader.string()] if answer.change[1] != "KEYSPACE" else []
            if answer.kind != ROWS:
                return
            flags, count = reader.int(), reader.int()
            state = reader.value() if flags & 2 else None
            answer.columns = reader.columns(flags, count)
            rows = [[reader.value() for _ in range(count)] for _ in range(reader.int())]
            is_paged = page_rows and answer.columns[0][0] != "[applied]"
            if is_paged and len(rows) > page_rows:
                raise Refused(OVERFULL, f"{len(rows)} rows in a page of {page_rows}")
            answer.rows += rows
            if not state:
                return
        raise AssertionError("the pages do not end")
