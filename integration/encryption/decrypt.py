"""Decrypt a data directory without Kula, as a check that docs/format/encryption.md is enough for it.

Usage: python3 decrypt.py MASTER_KEY_FILE FROM_DIRECTORY TO_DIRECTORY

The key file has 64 hexadecimal digits. FROM_DIRECTORY is a snapshot or the directory of a stopped node, and is only
read. TO_DIRECTORY must not exist, and becomes a data directory on which a node starts without a key.
"""

from __future__ import annotations

import os
import shutil
import struct
import sys
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

KEY_FILE = "encryption.state"
BLOCK = 4096
HEADER = 2 * BLOCK
HEADER_VERSION = 1001
JOURNAL_VERSION = 65536
COPY = struct.Struct("<8sIIQ")
RECORD = struct.Struct("<II")


class Refused(Exception):
    """The key or a directory does not allow the decryption."""


def crc_of_byte(crc: int) -> int:
    for _ in range(8):
        crc = (crc >> 1) ^ (0x82F63B78 if crc & 1 else 0)
    return crc


CRC_TABLE = [crc_of_byte(byte) for byte in range(256)]


def crc32c(data: bytes, previous: int = 0) -> int:
    crc = previous ^ 0xFFFFFFFF
    for byte in data:
        crc = CRC_TABLE[(crc ^ byte) & 0xFF] ^ (crc >> 8)
    return crc ^ 0xFFFFFFFF


def hkdf(secret: bytes, salt: bytes | None, info: bytes) -> bytes:
    return HKDF(SHA256(), 32, salt, info).derive(secret)


def halves(data: bytes) -> list[bytes]:
    return [data[: len(data) // 2], data[len(data) // 2 :]]


def intact_copies(data: bytes) -> Iterator[tuple[bytes, int, int, bytes]]:
    """Yield the magic, version, checksum and payload of each copy of a state file that has a right checksum."""
    for half in halves(data):
        if len(half) >= COPY.size:
            magic, version, crc, length = COPY.unpack_from(half)
            end = COPY.size + length
            if end <= len(half) and crc32c(half[:12] + half[16:end]) == crc:
                yield magic, version, crc, half[COPY.size : end]


def directory_key(master_key_file: Path, source: Path) -> bytes:
    try:
        master = bytes.fromhex(master_key_file.read_text("ascii"))
    except ValueError:
        master = b""
    if len(master) != 32:
        raise Refused(f"{master_key_file} does not hold 64 hexadecimal digits")
    path = source / KEY_FILE
    if not path.is_file():
        raise Refused(f"{source} is no encrypted data directory: it has no {KEY_FILE}")
    copy = next(intact_copies(path.read_bytes()), None)
    if copy is None:
        raise Refused(f"both copies in {path} are damaged")
    magic, version, _, payload = copy
    if (magic, version, len(payload)) != (b"KULAKEYS", 1, 64):
        raise Refused(f"{path} is no key file of version 1")
    try:
        return AESGCM(hkdf(master, None, b"kula wrapping key")).decrypt(payload[4:16], payload[16:], None)
    except InvalidTag:
        given = hkdf(master, None, b"kula master key id")[:4].hex()
        raise Refused(f"wrong master key: its id is {given}, and {source} needs {payload[:4].hex()}") from None


def record_at(half: bytes, start: int, previous: int) -> tuple[int, int] | None:
    """Return the end and the checksum of the valid record that begins at `start`, if there is one."""
    if start + RECORD.size > len(half):
        return None
    length, crc = RECORD.unpack_from(half, start)
    end = start + RECORD.size + length
    if end > len(half) or crc32c(half[start : start + 4] + half[start + RECORD.size : end], previous) != crc:
        return None
    return end, crc


def journal(plain: bytes, stored: bytes) -> bytes | None:
    """Return a journal with its unused bytes as the disk has them, or None for a state file without a journal."""
    sides = halves(plain)
    # The versions come first, because they spare an ordinary state file its checksum.
    if all(int.from_bytes(side[8:12], "little") < JOURNAL_VERSION for side in sides):
        return None
    checkpoint = next(intact_copies(plain), None)
    if checkpoint is None or checkpoint[1] < JOURNAL_VERSION:
        return None
    _, _, crc, payload = checkpoint
    start = COPY.size + len(payload)
    # Each half has an end of its own, because a kill can leave the last record in the first half alone.
    ends = [start, start]
    while record := record_at(sides[0], start, crc) or record_at(sides[1], start, crc):
        end, next_crc = record
        if sides[0][start:end] == sides[1][start:end]:
            ends = [end, end]
        else:
            ends = [end if record_at(side, start, crc) else ends[i] for i, side in enumerate(sides)]
        start, crc = end, next_crc
    return b"".join(sides[i][: ends[i]] + half[ends[i] :] for i, half in enumerate(halves(stored)))


def decrypt_file(key: bytes, source: Path, target: Path) -> str:
    """Write the contents of `source` to `target`, and return the name under which the file is counted."""
    with source.open("rb") as reader, target.open("xb") as writer:
        header = reader.read(HEADER)
        if not header:
            return "empty files"
        copy = next(intact_copies(header.ljust(HEADER, b"\0")), None)
        if copy is None:
            writer.truncate(max(source.stat().st_size - HEADER, 0))
            print(f"{source} has no intact header, and counts as zeros", file=sys.stderr)
            return "files without an intact header"
        magic, version, _, salt = copy
        if (version, len(salt)) != (HEADER_VERSION, 32):
            raise Refused(f"{source} has version {version}, and an encrypted file has {HEADER_VERSION}")
        cipher = Cipher(algorithms.AES(hkdf(key, salt, b"kula file key")), modes.CTR(bytes(16))).decryptor()
        if magic == b"KULACRYP":
            while chunk := reader.read(1 << 20):
                writer.write(cipher.update(chunk))
            return "other decrypted files"
        stored = reader.read()
        plain = cipher.update(stored)
        with_journal = journal(plain, stored)
        writer.write(with_journal or plain)
        return "journals" if with_journal else "state files"


def decrypt_directory(key: bytes, source: Path, target: Path) -> Counter[str]:
    counts = Counter({"files without an intact header": 0})
    # A snapshot shares its SSTables with the node, so copies of them would multiply the directory's size.
    written: dict[tuple[int, int], Path] = {}

    def walk(folder: Path, into: Path) -> None:
        into.mkdir(mode=0o700)
        counts["folders"] += 1
        for path in sorted(folder.iterdir()):
            status, new = path.stat(), into / path.name
            if path == source / "audit":
                shutil.copytree(path, new)
                counts["audit files copied"] += sum(entry.is_file() for entry in new.rglob("*"))
            elif path.is_dir():
                walk(path, new)
            elif path.name.startswith(KEY_FILE):
                counts["key files left out"] += 1
            elif first := written.get((status.st_dev, status.st_ino)):
                os.link(first, new)
                counts["hard links"] += 1
            else:
                counts[decrypt_file(key, path, new)] += 1
                written[status.st_dev, status.st_ino] = new

    walk(source, target)
    return counts


def main() -> int:
    if len(sys.argv) != 4:
        print(__doc__, file=sys.stderr)
        return 2
    master_key_file, source, target = map(Path, sys.argv[1:])
    try:
        if target.resolve().is_relative_to(source.resolve()):
            raise Refused(f"{target} must lie outside {source}")
        counts = decrypt_directory(directory_key(master_key_file, source), source, target)
    except (Refused, OSError) as error:
        print(f"error: {error}", file=sys.stderr)
        return 1
    for name, count in sorted(counts.items()):
        print(f"{name}: {count}")
    return 0


if __name__ == "__main__":
    sys.exit(main())
