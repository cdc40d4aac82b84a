"""Random types of CQL, and values of them both as literals and as bytes."""

import struct
from dataclasses import dataclass
from ipaddress import ip_address
from uuid import UUID

from protocol import sized


@dataclass(frozen=True)
class Value:
    literal: str
    bytes: bytes | None
    order: tuple = ()  # sorts as the value does among those of its type: bound sets and maps must be in order


NULL = Value("null", None)


def varint(number):
    return number.to_bytes((number + (number < 0)).bit_length() // 8 + 1, "big", signed=True)


def integers(size):
    top = 1 << 8 * size - 1
    return [(str(number), number.to_bytes(size, "big", signed=True)) for number in (-top, -3, 0, 1, 2, 7, top - 1)]


def floats(form):
    literals = "-Infinity", "-1.5", "-0.0", "0.0", "0.1", "3", "1e10", "NaN"
    return [(literal, struct.pack(form, float(literal))) for literal in literals]


def texts(*texts):
    return [("'" + text.replace("'", "''") + "'", text.encode()) for text in texts]


def uuids(*texts):
    return [(text, UUID(text).bytes) for text in texts]


def packed(form, pairs):
    return [(literal, struct.pack(form, number)) for literal, number in pairs]


TIMEUUIDS = (
    "ffffffff-0000-11e0-8000-000000000001",
    "00000000-29bb-11e5-8000-000000000080",
    "00000000-29bb-11e5-8000-00000000007f",
    "00000001-29bb-11e5-b345-feff819cdc9f",
)
DECIMALS = ("-2.5", 1, -25), ("0", 0, 0), ("0.001", 3, 1), ("1.5", 1, 15), ("7", 0, 7), ("1e3", -3, 1)
DECIMALS += ("1999.90", 2, 199_990), ("2500", 0, 2500)

# Few values a type, so that statements meet each other's rows. Each list is in the type's order.
NATIVES = {
    "ascii": texts("", "A", "a", "a b", "ab", "it's"),
    "bigint": integers(8),
    "blob": [("0x" + digits, bytes.fromhex(digits)) for digits in ("", "00", "0000", "0001", "01", "00000007", "ff")],
    "boolean": [("false", b"\0"), ("true", b"\1")],
    "date": packed(">I", [("'1969-12-31'", 2**31 - 1), ("2147483648", 2**31), ("'2024-02-29'", 2**31 + 19_782)]),
    "decimal": [(literal, struct.pack(">i", scale) + varint(digits)) for literal, scale, digits in DECIMALS],
    "double": floats(">d"),
    "duration": [("-1mo", b"\1\0\0"), ("3ns", b"\0\0\6"), ("P2D", b"\0\4\0"), ("1y1w", b"\x18\x0e\0")],
    "float": floats(">f"),
    "inet": [(f"'{text}'", ip_address(text).packed) for text in ("::1", "10.0.0.1", "2001:db8::7", "200.1.2.3")],
    "int": integers(4),
    "smallint": integers(2),
    "text": texts("", "A", "a", "ab", "it's", "é", "\uffe0", "😀"),
    "time": packed(">q", [("0", 0), ("'00:00:01.5'", 1_500_000_000), ("'23:59:59.999999999'", 86_399_999_999_999)]),
    "timestamp": packed(
        ">q",
        [("-1", -1), ("'1970-01-01 01:00+0100'", 0), ("7", 7), ("'2024-02-29T12:00:00.5Z'", 1_709_208_000_500)]
        + [("'2024-03-01 4:00 PST'", 1_709_294_400_000)],
    ),
    "timeuuid": uuids(*TIMEUUIDS),
    "tinyint": integers(1),
    "uuid": uuids(
        TIMEUUIDS[0], TIMEUUIDS[3], "00000000-0000-4000-8000-000000000000", "f23e4567-e89b-42d3-a456-426614174000"
    ),
    "varint": [(str(number), varint(number)) for number in (-(2**70), -129, -1, 0, 1, 128, 2**64)],
}
NATIVES["blob"].sort(key=lambda pair: pair[1])
NUMBERS = "tinyint", "smallint", "int", "bigint", "varint", "float", "double", "decimal"
COLLECTIONS = "list", "set", "map"


@dataclass(frozen=True)
class Type:
    name: str  # of a native type, or list, set, map, tuple, vector, user
    parts: tuple = ()
    is_frozen: bool = False

    def __str__(self):
        if self.name in NATIVES:
            return self.name
        text = {"user": "pair", "vector": "vector<float, 2>"}.get(self.name)
        text = text or f"{self.name}<{', '.join(map(str, self.parts))}>"
        return f"frozen<{text}>" if self.is_frozen and self.name != "vector" else text

    def value(self, random):
        if self.name in NATIVES:
            index = random.randrange(len(NATIVES[self.name]))
            return Value(*NATIVES[self.name][index], (index,))
        if self.name in COLLECTIONS:
            return self.collection(random)
        if self.name == "vector":
            parts = [Type("float").value(random) for _ in range(2)]
            return Value(f"[{parts[0].literal}, {parts[1].literal}]", parts[0].bytes + parts[1].bytes, order(parts))
        parts = [NULL if random.random() < 0.15 else part.value(random) for part in self.parts]
        if self.name == "tuple":
            literal = f"({', '.join(part.literal for part in parts)})"
        else:
            literal = "{" + ", ".join(f"{name}: {part.literal}" for name, part in zip(FIELDS, parts)) + "}"
        return Value(literal, b"".join(sized(part.bytes) for part in parts), order(parts))

    def collection(self, random):
        entries = [[part.value(random) for part in self.parts] for _ in range(random.choice([0, 1, 1, 2, 3]))]
        if self.name == "map":
            # Which of two equal keys stays is left to chance in Cassandra.
            entries = list({entry[0].order: entry for entry in entries}.values())
        literal = ", ".join(": ".join(part.literal for part in entry) for entry in entries)
        if self.name != "list":
            entries = [entry for _, entry in sorted({entry[0].order: entry for entry in entries}.items())]
        parts = [part for entry in entries for part in entry]
        encoded = struct.pack(">i", len(entries)) + b"".join(sized(part.bytes) for part in parts)
        return Value(f"[{literal}]" if self.name == "list" else f"{{{literal}}}", encoded, order(parts))


def order(parts):
    return tuple(part.order for part in parts)


FIELDS = "x", "y"
USER_TYPE = "CREATE TYPE pair (x int, y text)"
INT, TEXT, BIGINT = Type("int"), Type("text"), Type("bigint")


def random_type(random, is_key=False, depth=0):
    """Keys, and the elements of sets, are frozen and have an order."""
    if random.random() < (0.8 if is_key or depth else 0.5) or depth == 2:
        names = [name for name in NATIVES if name != "duration" or not is_key]
        return Type(random.choice(names + ["int", "text"] * 3))
    name = random.choice(["list", "set", "map"] * 3 + ["tuple", "user", "user"] + ["vector"] * (not is_key))
    is_frozen = is_key or depth > 0 or name in ("tuple", "vector") or random.random() < 0.25
    is_part_a_key = {"list": [is_key], "set": [True], "map": [True, is_key], "tuple": [is_key, is_key]}.get(name, [])
    parts = [random_type(random, is_key, depth + 1) for is_key in is_part_a_key]
    return Type(name, (INT, TEXT) if name == "user" else tuple(parts), is_frozen)
