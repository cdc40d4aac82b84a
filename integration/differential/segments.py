"""The segments with checksums in which protocol 5 carries its messages, without compression."""

from __future__ import annotations

import zlib
from collections.abc import Callable
from typing import BinaryIO

PAYLOAD_BYTES_MAX = 2**17 - 1
PAYLOAD_CRC_START = zlib.crc32(b"\xfa\x2d\x55\xca")


def header_crc(header: bytes) -> bytes:
    crc = 0x875060
    for byte in header:
        crc ^= byte << 16
        for _ in range(8):
            crc = crc << 1 ^ (0x1974F0B if crc & 0x800000 else 0)
    return crc.to_bytes(3, "little")


def payload_crc(payload: bytes) -> bytes:
    return zlib.crc32(payload, PAYLOAD_CRC_START).to_bytes(4, "little")


class Segments:
    def __init__(self, source: BinaryIO, send: Callable[[bytes], None]) -> None:
        self.source, self.send_bytes, self.unread = source, send, b""

    def send(self, message: bytes) -> None:
        is_whole = len(message) <= PAYLOAD_BYTES_MAX
        for start in range(0, len(message), PAYLOAD_BYTES_MAX):
            payload = message[start : start + PAYLOAD_BYTES_MAX]
            header = (len(payload) | is_whole << 17).to_bytes(3, "little")
            self.send_bytes(header + header_crc(header) + payload + payload_crc(payload))

    def read(self, count: int) -> bytes:
        """Fewer bytes mean that the connection has ended."""
        while len(self.unread) < count and (header := self.source.read(6)):
            payload = self.source.read(int.from_bytes(header[:3], "little") & PAYLOAD_BYTES_MAX)
            if (header[3:], self.source.read(4)) != (header_crc(header[:3]), payload_crc(payload)):
                raise ConnectionError("a segment has a wrong checksum")
            self.unread += payload
        taken, self.unread = self.unread[:count], self.unread[count:]
        return taken
