"""Families that are small enough to try whole: each literal and type in each column, arithmetic, and table options."""

from collections.abc import Iterator
from itertools import product

LITERALS = """
0 | -0 | 007 | 127 | 128 | -32769 | 2147483648 | 4294967296 | 9223372036854775808 | 86400000000000 | -1
1. | 1.50 | -0.0 | 1e3 | 1E+3 | 1.5e-3 | 1.e2 | 1e39 | 1e-50 | 1e400 | NaN | -NaN | nan | Infinity | -infinity
true | FALSE | null | NULL | 0x | 0X0a | 0xABCDEF01 | 0x0 | [] | {} | (1) | ((1)) | +1 | .5 | - 1
'' | ' ' | '1' | '-1' | '1.5' | 'true' | 'é' | $$it's$$ | $$$$ | '0x01' | '2147483648'
'2024-03-05' | '2024-3-5' | '2024-03-05Z' | '2024-03-05+0100' | '2024-03-05 10:20' | '2024-03-05T10:20:30'
'2024-03-05 10:20:30.1' | '2024-03-05 10:20:30.123456' | '2024-03-05T10:20:30+01' | '2024-03-05 10:20:30-01:30'
'2024-03-05 10:20:30 +0100' | '2024-03-05 10:20:30 UTC' | '2024-07-05 10:20:30 CET' | '2024-03-05 10:20:30 GMT+02:00'
'2024-03-05 10:20:30 Europe/Berlin' | '2024-03-05 10' | '2024-13-01' | '0001-01-01' | '1582-10-10' | '20240305'
'10:20:30' | '1:2:3' | '10:20' | '10:20:30.' | '10:20:30.123456789' | '10:20:30.1234567891' | '24:00:00' | '10:60:00'
'10.0.0.1' | '::ffff:10.0.0.1' | '2001:DB8:0:0:0:0:0:7' | '[::1]'
1y2mo3w4d5h6m7s8ms9us10ns | 1H | 1µs | -1d | 1d1y | 1d1d | 2147483648d | P1Y2M3DT4H5M6S | P2W | PT0S | -P1D
P0001-02-03T04:05:06 | '1d'
00000001-29BB-11E5-B345-FEFF819CDC9F | f23e4567-e89b-42d3-a456-426614174000 | 'f23e4567-e89b-42d3-a456-426614174000'
"""
OPTIONS = """
comment = 'a' | comment = 1 | comment = null | comment = {} | unknown = 1 | comment = 'a' AND comment = 'b'
default_time_to_live = 630720000 | default_time_to_live = 630720001 | default_time_to_live = -1
default_time_to_live = '5' | default_time_to_live = 1.5 | gc_grace_seconds = 0 | gc_grace_seconds = -1
gc_grace_seconds = '60' | gc_grace_seconds = 2147483648 | crc_check_chance = 0.5 | crc_check_chance = 2
bloom_filter_fp_chance = 1 | bloom_filter_fp_chance = 0 | bloom_filter_fp_chance = 1.1 | bloom_filter_fp_chance = '0.1'
min_index_interval = 0 | min_index_interval = 4096 | max_index_interval = 64 | memtable_flush_period_in_ms = -1
speculative_retry = 'ALWAYS' | speculative_retry = '10ms' | speculative_retry = '99PERCENTILE' | speculative_retry = 'x'
additional_write_policy = 'NEVER' | additional_write_policy = 'x' | read_repair = 'NONE' | read_repair = 'x'
cdc = false | cdc = 'false' | memtable = 'default' | memtable = 'x' | allow_auto_snapshot = false
caching = {'keys': 'NONE', 'rows_per_partition': 10} | caching = {'keys': 'ALL'} | caching = {'keys': 'x'}
caching = {'x': 'ALL'} | caching = 'ALL' | compaction = {} | compaction = {'class': 'x'}
compaction = {'class': 'LeveledCompactionStrategy'} | compaction = {'class': 'TimeWindowCompactionStrategy'}
compaction = {'class': 'UnifiedCompactionStrategy', 'scaling_parameters': 'L10'}
compaction = {'class': 'SizeTieredCompactionStrategy', 'min_threshold': 1}
compaction = {'class': 'SizeTieredCompactionStrategy', 'min_threshold': 8, 'max_threshold': 4}
compaction = {'class': 'SizeTieredCompactionStrategy', 'tombstone_threshold': 'x'}
compaction = {'class': 'SizeTieredCompactionStrategy', 'enabled': 'x'}
compaction = {'class': 'TimeWindowCompactionStrategy', 'compaction_window_unit': 'WEEKS'}
compaction = {'class': 'TimeWindowCompactionStrategy', 'compaction_window_size': 0}
compression = {} | compression = {'enabled': false} | compression = {'class': 'ZstdCompressor'}
compression = {'class': 'x'} | compression = {'class': 'LZ4Compressor', 'chunk_length_in_kb': 3}
compression = {'chunk_length_in_kb': 4} | compression = {'class': 'LZ4Compressor', 'x': 1}
"""


def listed(text: str) -> list[str]:
    return [item for line in text.strip().splitlines() for item in line.split(" | ")]


def definition(samples: dict[str, str]) -> str:
    """The table `forms`, with a column of each type. `samples` has a literal of each."""
    return f"CREATE TABLE forms (k int PRIMARY KEY, {', '.join(f'a_{name} {name}' for name in samples)})"


def trials(samples: dict[str, str]) -> Iterator[tuple[str, str]]:
    """Pairs of a change and the query that shows its result, if both servers have taken it."""
    typed = [f"({name}) {literal}" for name, literal in samples.items()]
    for key, (name, term) in enumerate(product(samples, listed(LITERALS) + typed)):
        yield f"UPDATE forms SET a_{name} = {term} WHERE k = {key}", f"SELECT a_{name} FROM forms WHERE k = {key}"
    for left, operator, right in product(samples, "+-*/%", samples):
        values = ", ".join(f"a_{name} = {samples[name]}" for name in sorted({left, right}))
        yield f"UPDATE forms SET {values} WHERE k = -1", f"SELECT a_{left} {operator} a_{right} FROM forms WHERE k = -1"
    for number, option in enumerate(listed(OPTIONS)):
        yield f"CREATE TABLE o{number} (k int PRIMARY KEY) WITH {option}", f"DESCRIBE TABLE o{number}"
