"""A random table and random statements about it. Most are correct; some break a rule, to compare the refusals."""

import time
from dataclasses import dataclass, field

from protocol import BATCH_KINDS, UNSET, sized
from values import BIGINT, COLLECTIONS, FIELDS, INT, NATIVES, NULL, NUMBERS, Type, Value, random_type

SLICES = "<", "<=", ">", ">="
TTL_STEP_SECONDS = 100_000
IN_SHARE = 0.12
# A query with its values, a prepared statement, one whose id is kept as by a driver, or a BATCH message of a kind.
WAYS = "simple", "prepared", "kept", *BATCH_KINDS


@dataclass
class Column:
    name: str
    type: Type
    usual: list  # values that most statements take, so that they meet each other's rows
    has_deleted_elements: bool = False
    last_put: int = 0  # the number of the last statement that appended to this list or set one of its positions


@dataclass
class Statement:
    text: str
    values: list = field(default_factory=list)
    timestamp: int | None = None
    page_rows: int | None = None
    level: str = "QUORUM"
    serial: str | None = None
    way: str | None = None
    names: tuple = ()  # of the values, if they are sent by name
    keyspace: str | None = None  # in place of the connection's, in protocol 5
    shape: str | None = None  # set if the rows describe the server, so that only their columns are compared

    def __str__(self):
        values = [f"0x{value.hex()}" if isinstance(value, bytes) else str(value or "null") for value in self.values]
        given = {name: value for name, value in list(vars(self).items())[2:] if value and value != "QUORUM"}
        details = values + [f"{name}={','.join(value) if name == 'names' else value}" for name, value in given.items()]
        return self.text + clause(" ~ ", " ", details)


def number(type, value):
    return Value(str(value), value.to_bytes(4 if type == INT else 8, "big", signed=True))


class Table:
    def __init__(self, random, name):
        self.random, self.name = random, name
        self.column_count = 0
        self.partition = self.new_columns("p", random.choice([1, 1, 2]), is_key=True)
        self.clustering = self.new_columns("c", random.choice([0, 1, 1, 2, 2, 3]), is_key=True)
        self.descending = [random.random() < 0.4 for _ in self.clustering]
        self.statics = self.new_columns("s", random.choice([0, 1, 2]) if self.clustering else 0)
        self.regulars = self.new_columns("v", random.randint(1, 4))
        self.timestamp, self.past = 0, []
        self.values, self.is_prepared = [], False

    def new_columns(self, prefix, count, is_key=False):
        columns = []
        for _ in range(count):
            self.column_count += 1
            type = random_type(self.random, is_key)
            usual = [type.value(self.random) for _ in range(2 if prefix == "p" else 3)]
            while prefix == "p" and not all(value.bytes for value in usual):
                usual = [type.value(self.random) for _ in usual]
            columns.append(Column(f"{prefix}{self.column_count}", type, usual))
        return columns

    @property
    def columns(self):
        return self.partition + self.clustering + self.statics + self.regulars

    def chance(self, share):
        return self.random.random() < share

    def some(self, things, least=1):
        return self.random.sample(things, self.random.randint(min(least, len(things)), len(things)))

    def definition(self):
        columns = [f"{c.name} {c.type}{' static' * (c in self.statics)}" for c in self.columns]
        key = ", ".join([f"({names(self.partition)})"] + [column.name for column in self.clustering])
        options = [f"default_time_to_live = {5 * TTL_STEP_SECONDS}"] * self.chance(0.1)
        if self.clustering:
            order = [f"{c.name} {'DESC' if down else 'ASC'}" for c, down in zip(self.clustering, self.descending)]
            options.append(f"CLUSTERING ORDER BY ({', '.join(order)})")
        text = f"CREATE TABLE {self.name} ({', '.join(columns)}, PRIMARY KEY ({key}))"
        return text + clause(" WITH ", " AND ", options)

    def statement(self, form=None):
        # Whole milliseconds leave room between them for the dates of USING TIMESTAMP.
        self.timestamp = max(self.timestamp + 1000, time.time_ns() // 1_000_000 * 1000)
        self.values, self.is_prepared = [], self.chance(0.4)
        weights = {self.write: 45, self.batch: 4, self.select: 42, self.everything: 8, self.alter: 0.4, self.about: 0.6}
        text = form(self) if form else self.random.choices(list(weights), list(weights.values()))[0]()
        self.past.append(self.timestamp)
        page_rows = self.random.choice([None, 1, 2, 3, 5000])
        # Cassandra refuses the next page of a DESCRIBE after any change of the schema, such as that of another seed.
        return Statement(text, self.values, self.timestamp, None if text.startswith("DESCRIBE") else page_rows)

    # Terms. A statement is built from left to right, since its markers are in that order.

    def show(self, value):
        if self.is_prepared and self.chance(0.7):
            self.values.append(UNSET if self.chance(0.01) else value.bytes)
            return "?"
        return value.literal

    def term(self, type, usual=(), null_share=0.005):
        # Cassandra reads a string as a tuple or user type in a private notation.
        if self.chance(0.003) and type.name not in ("tuple", "user"):
            return random_type(self.random).value(self.random).literal
        if self.chance(null_share):
            return self.show(NULL)
        return self.show(self.random.choice(usual) if usual and self.chance(0.85) else type.value(self.random))

    def of(self, column, null_share=0.005):
        return self.term(column.type, column.usual, null_share)

    def tuple_of(self, columns):
        return f"({', '.join(self.of(column) for column in columns)})"

    # Relations.

    def equal(self, column, in_share=IN_SHARE):
        if not self.chance(in_share):
            return f"{column.name} = {self.of(column)}"
        count = self.random.choice([0, 1, 2, 2, 3, 3])
        if self.is_prepared and self.chance(0.4):
            values = [sized(self.random.choice(column.usual).bytes) for _ in range(count)]
            self.values.append(number(INT, count).bytes + b"".join(values))
            return f"{column.name} IN ?"
        return f"{column.name} IN ({', '.join(self.of(column) for _ in range(count))})"

    def operators(self):
        low, high = self.random.choice(SLICES[2:]), self.random.choice(SLICES[:2])
        return self.random.choice([[low], [high], [low, high]])

    def key(self, clustering_count, is_one_row=False):
        relations = [self.equal(column) for column in self.partition]
        in_share = 0 if is_one_row else IN_SHARE
        return relations + [self.equal(column, in_share) for column in self.clustering[:clustering_count]]

    def rows(self):
        """Relations for a prefix of the clustering key, and perhaps a slice of what follows."""
        count = self.random.randint(0, len(self.clustering))
        relations, rest = [self.equal(column) for column in self.clustering[:count]], self.clustering[count:]
        if not rest or self.chance(0.3):
            return relations
        if self.chance(0.55):
            return relations + [f"{rest[0].name} {operator} {self.of(rest[0])}" for operator in self.operators()]
        for operator in self.operators() if self.chance(0.7) else [self.random.choice(["=", "IN"])]:
            columns = rest[: self.random.randint(1, len(rest))]
            right = self.tuple_of(columns) if operator != "IN" else f"({self.tuple_of(columns)}, {self.tuple_of(columns)})"
            relations.append(f"({names(columns)}) {operator} {right}")
        return relations

    def filter(self):
        column = self.random.choice(self.columns if self.chance(0.5) else self.statics + self.regulars)
        type = column.type
        # Cassandra's filters find the deleted elements of a static collection.
        is_searchable = not (column in self.statics and column.has_deleted_elements)
        if type.name == "map" and is_searchable and self.chance(0.5):
            if self.chance(0.5):
                return f"{column.name} CONTAINS KEY {self.term(type.parts[0])}"
            return f"{column.name}[{self.term(type.parts[0])}] = {self.term(type.parts[1])}"
        if type.name in COLLECTIONS and is_searchable and self.chance(0.8):
            return f"{column.name} CONTAINS {self.term(type.parts[-1])}"
        if self.chance(0.5):
            return self.equal(column, in_share=0.25)
        return f"{column.name} {self.random.choice(SLICES)} {self.of(column)}"

    def token(self, operator):
        bound = self.random.choice([-(2**63), 2**63 - 1, 0, self.random.randrange(-(2**63), 2**63)])
        right = f"token{self.tuple_of(self.partition)}" if self.chance(0.6) else self.show(number(BIGINT, bound))
        return f"token({names(self.partition)}) {operator} {right}"

    def where(self, relations):
        return clause(" WHERE ", " AND ", relations + [self.filter() for _ in range(self.chance(0.02))])

    # Writes.

    def earlier(self, columns):
        """A date among those of the last statements that no other write has, nor the one just before it."""
        index = self.random.randrange(max(0, len(self.past) - 30), len(self.past))
        # A list that is replaced with a date before that of one of its elements has another order in Cassandra.
        index = min(max([index] + [column.last_put for column in columns]), len(self.past) - 1)
        self.past[index] += 2
        return number(BIGINT, self.past[index])

    def using(self, columns=(), has_ttl=True, has_timestamp=True):
        options = []
        if has_ttl and self.chance(0.2):
            if self.is_prepared and self.chance(0.2):
                self.values.append(self.random.choice([None, UNSET]))
                options.append("TTL ?")
            else:
                options.append(f"TTL {self.show(number(INT, self.random.choice([0, 1, 2, 3]) * TTL_STEP_SECONDS))}")
        if has_timestamp and self.past and self.chance(0.2):
            options.append(f"TIMESTAMP {self.show(self.earlier(columns))}")
        return clause(" USING ", " AND ", options)

    def targets(self):
        """Columns to change, and how many clustering columns the statement names."""
        columns = self.some(self.statics + self.regulars)
        has_rows = any(column in self.regulars for column in columns) != self.chance(0.03)
        return columns, len(self.clustering) * has_rows

    def insert(self, **using):
        columns, count = self.targets() if self.chance(0.9) else ([], len(self.clustering))
        key = self.partition + self.clustering[:count]
        values = [self.of(column) for column in key] + [self.of(column, null_share=0.1) for column in columns]
        head = f"INSERT INTO {self.name} ({names(key + columns)}) VALUES ({', '.join(values)})"
        return head + self.using(columns, **using)

    def element(self, column):
        type = column.type
        if type.name == "user":
            index = self.random.randrange(len(FIELDS))
            return f"{column.name}.{FIELDS[index]}", type.parts[index]
        key = self.show(number(INT, self.random.randint(0, 2))) if type.name == "list" else self.term(type.parts[0])
        return f"{column.name}[{key}]", type.parts[-1]

    def has_elements(self, column):
        return column.type.name in (*COLLECTIONS, "user") and (not column.type.is_frozen or self.chance(0.03))

    def assignment(self, column):
        name, type = column.name, column.type
        if not self.has_elements(column) or self.chance(0.2):
            return f"{name} = {self.of(column, null_share=0.1)}"
        if type.name == "user" or type.name != "set" and self.chance(0.25):
            if type.name == "list":
                column.last_put = len(self.past)
            element, type = self.element(column)
            value = self.term(type, null_share=0.15)
            column.has_deleted_elements |= value == "null" or value == "?" and self.values[-1] is None
            return f"{element} = {value}"
        if self.chance(0.3):
            column.has_deleted_elements = True
            return f"{name} = {name} - {self.term(Type('set', type.parts[:1])) if type.name == 'map' else self.of(column)}"
        if type.name == "list" and self.chance(0.4):
            return f"{name} = {self.of(column)} + {name}"
        if type.name == "list":
            column.last_put = len(self.past)
        return f"{name} = {name} + {self.of(column)}" if self.chance(0.8) else f"{name} += {self.of(column)}"

    def repeated(self, columns, using):
        """The columns, with some collections up to three times."""
        # Cassandra's later positions do not see a change that is older than its element, so there is no USING TIMESTAMP.
        share = 0.25 * using.get("has_timestamp", True)
        again = [column for column in columns if column.type.name in COLLECTIONS and self.chance(share)]
        again = [column for column in again if not column.type.is_frozen]
        if again:
            using["has_timestamp"] = False
        return columns + again * self.random.randint(1, 2)

    def update(self, **using):
        columns, count = self.targets()
        columns = self.repeated(columns, using)
        head = f"UPDATE {self.name}{self.using(columns, **using)} SET {', '.join(map(self.assignment, columns))}"
        # Cassandra adds the elements of a static list once for each row that IN names.
        lists = [c for c in columns if c in self.statics and c.type.name == "list" and not c.type.is_frozen]
        return head + self.where(self.key(count, is_one_row=bool(lists)))

    def delete(self, **using):
        if self.chance(0.5):
            head = f"DELETE FROM {self.name}{self.using(has_ttl=False, **using)}"
            return head + self.where(self.key(0) + self.rows())
        columns, count = self.targets()
        columns = self.repeated(columns, using)
        targets = [self.element(c)[0] if self.has_elements(c) and self.chance(0.6) else c.name for c in columns]
        for column, target in zip(columns, targets):
            column.has_deleted_elements |= target != column.name
        head = f"DELETE {', '.join(targets)} FROM {self.name}{self.using(has_ttl=False, **using)}"
        return head + self.where(self.key(count))

    def write(self, **using):
        return self.random.choices([self.insert, self.update, self.delete], [5, 4, 2])[0](**using)

    def batch(self):
        head = f"BEGIN {self.random.choice(['', 'UNLOGGED '])}BATCH"
        using = self.using(self.columns, has_ttl=False)
        writes = [self.write(has_timestamp=not using) for _ in range(self.random.randint(1, 4))]
        return f"{head}{using} {'; '.join(writes)} APPLY BATCH"

    def alter(self):
        choice = self.random.random()
        if choice < 0.5:
            is_static = bool(self.clustering) and self.chance(0.3)
            [column] = self.new_columns("a", 1)
            (self.statics if is_static else self.regulars).append(column)
            return f"ALTER TABLE {self.name} ADD {column.name} {column.type}{' static' * is_static}"
        if choice < 0.8 and len(self.regulars) > 1 and self.regulars[0].type.name != "user":
            return f"ALTER TABLE {self.name} DROP {self.regulars.pop(0).name}"
        column = self.random.choice(self.partition + self.clustering)
        column.name += "r"
        return f"ALTER TABLE {self.name} RENAME {column.name[:-1]} TO {column.name}"

    # Reads.

    def everything(self):
        dates = [f"writetime({c.name}), ttl({c.name})" for c in self.statics + self.regulars if c.type.name in NATIVES]
        return f"SELECT {', '.join([names(self.columns)] + dates) if self.chance(0.5) else '*'} FROM {self.name}"

    def about(self):
        if self.chance(0.5):
            return f"DESCRIBE TABLE {self.name}"
        return f"SELECT * FROM system_schema.columns WHERE keyspace_name = 'differential' AND table_name = '{self.name}'"

    def selector(self):
        column = self.random.choice(self.columns)
        name, type = column.name, column.type
        forms = [lambda: f"{name} AS \"Other\"", lambda: f"token({names(self.partition)})"]
        if column in self.statics + self.regulars:
            forms += [lambda: f"{self.random.choice(['writetime', 'ttl', 'maxwritetime'])}({name})"] * 2
        if type.name in NATIVES:
            others = NUMBERS if type.name in NUMBERS else ("ascii", "blob", "date", "double", "timestamp")
            forms.append(lambda: f"cast({name} AS {self.random.choice(['text', 'text', *others])})")
            forms.append(lambda: f"{type.name}_as_blob({name})" if self.chance(0.5) else f"{type.name}AsBlob({name})")
        if type.name in NUMBERS:
            other = self.random.choice([column for column in self.columns if column.type.name in NUMBERS])
            forms.append(lambda: f"{name} {self.random.choice('+-*/%')} {other.name}")
            forms.append(lambda: f"{self.random.choice(['abs', 'round', '-'])}({name})")
        if type.name in ("date", "timestamp", "timeuuid"):
            functions = "to_date", "toTimestamp", "to_unix_timestamp", "min_timeuuid", "maxTimeuuid"
            forms += [lambda: f"{self.random.choice(functions)}({name})"] * 2
        if type.name in COLLECTIONS:
            functions = "collection_count", "collection_min", "collection_max", "map_keys", "map_values"
            forms.append(lambda: f"{self.random.choice(functions)}({name})")
        if type.name in ("set", "map"):
            forms.append(lambda: f"{name}[{self.term(type.parts[0])}..{self.term(type.parts[0]) if self.chance(0.5) else ''}]")
        if type.name in ("set", "map", "user"):
            forms += [lambda: self.element(column)[0]] * 2
        return name if self.chance(0.5) else self.random.choice(forms)()

    def aggregate(self):
        column = self.random.choice(self.columns)
        functions = ["count", "min", "max"] + ["sum", "avg"] * 2 * (column.type.name in NUMBERS)
        return self.random.choice(["count(*)", column.name] + [f"{function}({column.name})" for function in functions])

    def select(self):
        form = self.random.choices(["*", "DISTINCT", self.selector, self.aggregate], [4, 0.6, 4, 1.5])[0]
        if form == "DISTINCT":
            shown = f"DISTINCT {names(self.partition + self.some(self.statics, least=0))}"
        else:
            shown = "*" if form == "*" else ", ".join(form() for _ in range(self.random.randint(1, 3)))
        has_key = self.chance(0.65)
        relations = self.key(0) if has_key else [self.token(operator) for operator in self.operators() * self.chance(0.4)]
        is_filtered = self.chance(0.25)
        if (has_key or is_filtered) and (form != "DISTINCT" or self.chance(0.1)) and self.chance(0.75):
            relations += self.rows()
        relations += [self.filter() for _ in range(is_filtered * self.random.randint(1, 2))]
        text = f"SELECT {shown} FROM {self.name}{self.where(relations)}"
        if self.clustering and self.chance(0.35 if has_key else 0.02):
            is_reversed, count = self.chance(0.7), self.random.randint(1, len(self.clustering))
            first = self.chance(0.1) * self.random.randrange(count)
            order = zip(self.clustering[first:count], self.descending[first:])
            text += " ORDER BY " + ", ".join(f"{c.name} {'DESC' if down != is_reversed else 'ASC'}" for c, down in order)
        for limit, share in ("PER PARTITION LIMIT", 0.15), ("LIMIT", 0.3):
            if self.chance(share):
                text += f" {limit} {self.show(number(INT, self.random.choice([0] + [1, 2, 3, 5] * 10)))}"
        return text + " ALLOW FILTERING" * self.chance(0.95 if is_filtered else 0.05)


def names(columns):
    return ", ".join(column.name for column in columns)


def clause(keyword, separator, parts):
    return keyword + separator.join(parts) if parts else ""
